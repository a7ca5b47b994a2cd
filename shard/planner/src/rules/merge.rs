//! `MERGE` into a sharded table. A source that is co-located with the target stays, and any other becomes a fragment.

use pg_raw_parse::Node;
use pg_raw_parse::nodes::MergeStmt;
use pg_raw_parse::raw::CmdType;
use synapse_shard_sql::tree::wants_unmatched_targets;
use synapse_shard_sql::{KeyType, quoted};

use crate::model::{Column, ItemId, STATEMENT};
use crate::place::Meeting;
use crate::plan::Ending;
use crate::planner::Planner;
use crate::planner::strays::is_served;
use crate::planner::writes::{Target, beside_target, in_each_cell};
use crate::refusal::{Refusal, Result};
use crate::sql::Bit;

pub(super) fn apply(planner: &mut Planner<'_, '_>) -> Result<Option<Ending>> {
    let Node::MergeStmt(merge) = planner.model[STATEMENT].node else {
        return Ok(None);
    };
    let target = Target::of(planner)?;
    let mut meeting = target.meeting(planner)?;
    plan_source(planner, merge, target.item, &mut meeting)?;
    in_each_cell(planner, meeting)?;
    Ok(Some(Ending::Write))
}

/// If the `MERGE` inserts, each row of the source goes to the cell of the key that it is compared with, and to no other.
fn plan_source(planner: &mut Planner<'_, '_>, merge: &MergeStmt, target: ItemId, meeting: &mut Meeting) -> Result<()> {
    let (model, query) = (planner.model, &planner.model[STATEMENT]);
    let [_, source] = query.items[..] else {
        return Err(Refusal::new("the MERGE needs several cells, and its source is a join").hint("Make it a subquery."));
    };
    let pairs = planner.placer.pairs(target, query.conjuncts.iter());
    let keyed = pairs
        .into_iter()
        .filter(|_| !planner.placer.tables.has_own_equality)
        .find_map(|[own, other]| {
            let (name, key) = (quoted(&model[source].columns[other.at].0), meeting.colocated.key(own)?);
            let value = format!("{}.{name}", quoted(model[source].name?));
            let value = match key.key_type {
                KeyType::Text => format!("synapse.compared_text({value})"),
                KeyType::Integer | KeyType::Uuid => value,
            };
            Some((other, is_served(&value, key.key_type)))
        });
    let is_key = |(at, _): &(usize, _)| {
        keyed
            .as_ref()
            .is_some_and(|(column, _)| *column == Column { item: source, at: *at })
    };
    let placed = planner.placer.item(source).ok();
    let placed = placed.filter(|placed| !planner.gathers() && placed.keys.iter().any(is_key));
    if let Some(placed) = placed.filter(|placed| {
        planner
            .placer
            .is_joined(source, placed, query.conjuncts.iter(), &meeting.colocated)
    }) {
        planner.placer.add_colocated(source, placed, meeting);
    }
    beside_target(planner, &[source], meeting)?;
    let condition = planner.text.expression(merge.join_condition())?;
    let span = planner.text.item(model[source].node)?;
    let strays = match wants_unmatched_targets(merge) {
        // Strays would be rows without a source.
        true => "(SELECT synapse.refuse_strays())".to_owned(),
        false => planner.key_filter(target)?.unwrap_or_default(),
    };
    planner.edits.wrap(
        condition,
        Bit::Strays(" (".to_owned()),
        Bit::Strays(format!(") AND {strays} ")),
    );
    let clauses = merge.merge_when_clauses();
    if clauses.iter().all(|clause| clause.command_type != CmdType::CMD_INSERT) {
        return Ok(());
    }
    let (_, is_own) = keyed.ok_or_else(|| {
        Refusal::new("the MERGE inserts, and does not compare the shard key")
            .hint("Compare the target's shard key with a column of the source.")
    })?;
    planner.divides_rows = true;
    let name = quoted(model[source].name.unwrap_or_default());
    planner
        .edits
        .wrap(span, " (SELECT * FROM ", format!(" WHERE {is_own}) AS {name} "));
    Ok(())
}
