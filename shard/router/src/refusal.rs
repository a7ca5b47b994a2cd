//! Why a statement that needs several cells cannot run, in words for its client.

use synapse_engine_identity::CellName;
use synapse_shard_sql::{Obstacle, tokens};

/// The endpoint has the grammar of PostgreSQL 18. These are plain names in 15 (`kwlist.h`).
const NEW_KEY_WORDS: [&str; 13] = [
    "system_user",
    "json_array",
    "json_arrayagg",
    "json_exists",
    "json_object",
    "json_objectagg",
    "json_query",
    "json_scalar",
    "json_serialize",
    "json_table",
    "json_value",
    "merge_action",
    "json",
];

/// The fields of an error with the SQLSTATE `0A000`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// What is in the way.
    pub what: String,
    /// More about that. It may be empty.
    pub detail: String,
    /// The way out.
    pub hint: String,
}

impl Refusal {
    pub(crate) fn indivisible(obstacle: &Obstacle) -> Self {
        Refusal {
            what: obstacle.what(),
            detail: String::new(),
            hint: obstacle.hint(),
        }
    }

    pub(crate) fn obstructed(obstacle: &Obstacle, [one, other]: [CellName; 2]) -> Self {
        Refusal {
            detail: format!("The cells {one} and {other} both serve shards, and the endpoint cannot divide this text."),
            ..Refusal::indivisible(obstacle)
        }
    }

    /// A server that has read the text may have taken a key word for a name.
    pub(crate) fn unparsed(sql: &[u8], cells: [CellName; 2]) -> Self {
        let (mut refusal, tokens) = (
            Refusal::obstructed(&Obstacle::Unparsed, cells),
            tokens(sql).unwrap_or_default(),
        );
        let is_there = |word: &&str| {
            tokens
                .iter()
                .any(|token| sql[token.clone()].eq_ignore_ascii_case(word.as_bytes()))
        };
        if let Some(word) = NEW_KEY_WORDS.into_iter().find(is_there) {
            refusal.hint =
                format!("If {word} is a name here, write \"{word}\". The endpoint has the key words of PostgreSQL 18.");
        }
        refusal
    }

    pub(crate) fn several_statements(obstacle: &Obstacle) -> Self {
        Refusal {
            what: "the text has several statements, and one of them needs several cells".to_owned(),
            detail: format!("In it {}.", obstacle.what()),
            hint: "Send them one by one.".to_owned(),
        }
    }

    /// `of_main` is a name because of which the statement needs `main`.
    pub(crate) fn several_keys(of_main: Option<&str>, [one, other]: [CellName; 2]) -> Self {
        let detail = of_main.map(|name| format!("Only cell main can serve {name}."));
        let hint =
            "Send a statement for each shard key, and another for unsharded tables. They can share a transaction.";
        Refusal {
            what: format!("the statement needs the cells {one} and {other}"),
            detail: detail.unwrap_or_default(),
            hint: hint.to_owned(),
        }
    }
}
