//! Ids that one sequence gives to the rows of several tenants.

use std::collections::BTreeMap;

use super::{Call, Kind, Violation};

/// Each cell's own range would begin far above this.
const ID_MAX: i64 = 1_000_000_000;

/// An acknowledged call, with the tenant and the id of each of its rows, in their order.
pub(crate) type Tickets = (Call, Vec<[i64; 2]>);

pub(crate) fn check(calls: &[Tickets]) -> Vec<Violation> {
    let (mut found, mut by_id) = (Vec::new(), BTreeMap::new());
    for (call, rows) in calls {
        if !rows.is_sorted_by_key(|[_, id]| *id) || rows.iter().any(|[_, id]| *id > ID_MAX) {
            found.push(Kind::WrongId.of(format!("{call:?} has got the tenants and ids {rows:?}")));
        }
        for [tenant, id] in rows {
            if let Some((_, other)) = by_id.insert(*id, (*tenant, call)) {
                found.push(Kind::TwoOwners.of(format!("{id} was given to {other:?} and to {call:?}")));
            }
        }
    }
    // For each tenant, the call that has begun last among those with lower ids.
    let mut latest = BTreeMap::<i64, &Call>::new();
    for (id, (tenant, call)) in by_id {
        let lower = latest.entry(tenant).or_insert(call);
        if call.ended < lower.began {
            found.push(Kind::WrongId.of(format!("{call:?} has got {id}, and then {lower:?} a lower id")));
        } else if call.began > lower.began {
            *lower = call;
        }
    }
    found
}
