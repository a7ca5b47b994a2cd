//! The errors of a statement that has no route.

use synapse_engine_identity::CellName;
use synapse_shard_cut::{Obstacle, Route};

use crate::Problem;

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
