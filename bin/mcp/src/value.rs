//! The values that an agent sends.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::Deserialize;
use serde_json::Value;
use synapse_wal_client::Parameter;

/// A client in JavaScript has rounded a greater integer before it has sent it.
const EXACT_MAX: u64 = (1 << 53) - 1;

/// A value whose digits JSON cannot have changed.
#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "Value")]
pub(crate) struct Exact(pub(crate) Parameter);

impl TryFrom<Value> for Exact {
    type Error = &'static str;

    fn try_from(value: Value) -> Result<Exact, Self::Error> {
        Ok(Exact(match value {
            Value::Null => Parameter::Null,
            Value::String(text) => Parameter::Text(text),
            Value::Bool(it) => Parameter::Text(it.to_string()),
            Value::Number(it) if it.as_i64().is_some_and(|it| it.unsigned_abs() <= EXACT_MAX) => {
                Parameter::Text(it.to_string())
            }
            Value::Number(_) => {
                return Err("JSON can round a fraction or a large integer; hint: send it as a string, like \"9.99\"");
            }
            Value::Array(_) | Value::Object(_) => {
                return Err(
                    "a value cannot be an array or an object; hint: send PostgreSQL's text for it as a string, like \"{1,2}\"",
                );
            }
        }))
    }
}

impl JsonSchema for Exact {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "Value".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "description": "Send fractions, integers beyond 2^53, arrays, JSON and bytea as strings, in PostgreSQL's text form",
            "anyOf": [{ "type": "string" }, { "type": "integer" }, { "type": "boolean" }, { "type": "null" }],
        })
    }
}
