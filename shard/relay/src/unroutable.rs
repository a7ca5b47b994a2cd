//! The errors of a statement that has no route.

use synapse_engine_identity::CellName;
use synapse_shard_cut::{Obstacle, Route};

use crate::Problem;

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

/// Adds to the error of a text that the grammar has not read, if a server has, and may have taken a key word for a name.
pub(crate) fn with_key_word(problem: Problem, sql: &[u8]) -> Problem {
    let tokens = synapse_shard_cut::tokens(sql).unwrap_or_default();
    let is_there = |word: &&str| {
        tokens
            .iter()
            .any(|it| sql[it.clone()].eq_ignore_ascii_case(word.as_bytes()))
    };
    match NEW_KEY_WORDS.into_iter().find(is_there) {
        Some(word) => problem.hint(&format!(
            "If {word} is a name here, write \"{word}\". The endpoint has the key words of PostgreSQL 18."
        )),
        None => problem,
    }
}

pub(crate) fn cannot_leave(wanted: CellName, home: CellName) -> Problem {
    Problem::new(
        "0A000",
        format!("the statement needs cell {wanted}, and the session is in cell {home}"),
    )
    .detail("The statement or its code changes a setting, or leaves state in its session.")
    .hint("Do that in a statement without tables, or in a transaction of its own.")
}

pub(crate) fn several(route: &Route, obstacle: Option<&Obstacle>, [one, other]: [CellName; 2]) -> Problem {
    if let Some(obstacle) = obstacle {
        if !route.is_lone && *obstacle != Obstacle::Unparsed {
            let problem = Problem::new(
                "0A000",
                "the text has several statements, and one of them needs several cells",
            );
            return problem
                .detail(&format!("In it {}.", obstacle.what()))
                .hint("Send them one by one.");
        }
        let detail =
            format!("The cells {one} and {other} both serve shards, and the endpoint cannot divide this text.");
        return Problem::new("0A000", obstacle.what())
            .detail(&detail)
            .hint(&obstacle.hint());
    }
    let detail = route
        .main
        .as_ref()
        .map(|name| format!("Only cell main can serve {name}."));
    Problem::new("0A000", format!("the statement needs the cells {one} and {other}"))
        .detail(&detail.unwrap_or_default())
        .hint("Send a statement for each shard key, and another for unsharded tables. They can share a transaction.")
}

/// The error of a `REPEATABLE READ` transaction whose first snapshot does not fit that of a further cell.
#[must_use]
pub fn too_late_for_cell(why: &str) -> Problem {
    let what = "could not serialize access, because the transaction needs a further cell";
    let hint = "Run it again. This session now takes the snapshots of all cells with its first query.";
    Problem::new("40001", what).detail(why).hint(hint)
}
