//! The types of one node.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// `FirstNormalObjectId`: from here on each node numbers its types by itself.
pub const FIRST_USER_OID: u32 = 16_384;
const RECORD: u32 = 2_249;
const RECORD_ARRAY: u32 = 2_287;

/// The types that PostgreSQL does not bring, by their numbers.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Types(pub BTreeMap<u32, Type>);

/// One of them.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Type {
    /// A digest of its schema and name. Each node has the same.
    pub name: i64,
    /// That of its binary values.
    pub form: Form,
}

/// Where a binary value names types.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Form {
    /// Nowhere.
    Plain,
    /// In its head, as `array_send` writes it.
    Array,
    /// Before each field, as `record_send` writes it.
    Row,
}

/// Whether this number, or a binary value of its type, may differ between nodes.
#[must_use]
pub fn may_differ(number: u32) -> bool {
    number >= FIRST_USER_OID || matches!(number, RECORD | RECORD_ARRAY)
}

impl Types {
    pub(crate) fn form(&self, number: u32) -> Form {
        match number {
            RECORD => Form::Row,
            RECORD_ARRAY => Form::Array,
            _ => self.0.get(&number).map_or(Form::Plain, |it| it.form),
        }
    }
}
