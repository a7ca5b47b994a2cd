//! The size of a sharded table is that of all cells. A fragment has the sizes in each, and a function of the same name as the
//! column or the call gives their sum. `engine/setup/sql/shard/sizes.sql` has these functions.

use pg_raw_parse::Node;
use synapse_shard_sql::tree::{function_name, nodes, offset};
use synapse_shard_sql::{SIZE_COLUMNS, SIZE_FUNCTIONS, literal};

use crate::facts::Storage;
use crate::model::{Column, Model, STATEMENT};
use crate::place::{Needs, Site};
use crate::plan::{Fragment, Strategy};
use crate::planner::{Planner, select_from};
use crate::refusal::{Refusal, Result};
use crate::sql::{Sql, sql};

pub(super) fn apply(planner: &mut Planner<'_, '_>) -> Result<bool> {
    let (model, before) = (planner.model, planner.fragments.len());
    for node in nodes(model[STATEMENT].node, |_| true).filter(|_| model[STATEMENT].select().is_some()) {
        if let Some((name, table)) = model.column(node).and_then(|column| size_column(model, column)) {
            let call = begin_call(planner, name)?;
            planner.replace(node, sql![call, table, ")"])?;
        } else if let Node::FuncCall(call) = node
            && SIZE_FUNCTIONS.contains(&function_name(call))
            && planner.placer.facts.function(function_name(call)).is_standard
            && call.args().len() == 1
        {
            let (start, own) = (offset(call.location), begin_call(planner, function_name(call))?);
            let arguments = planner.text.pieces_at(start).nth(2 * call.funcname().len() - 1);
            let bracket = arguments.ok_or_else(Refusal::spelling)?.start;
            planner.edits.replace(start..bracket + 1, own);
        }
    }
    planner.needs_main |= planner.fragments.len() > before;
    Ok(planner.fragments.len() > before)
}

/// The name of such a column of the catalogue, and the column beside it that has its table.
fn size_column<'m>(model: &'m Model<'_>, Column { item, at }: Column) -> Option<(&'m str, String)> {
    let view = model[item]
        .table()
        .filter(|it| matches!(it.storage, Storage::Catalog))?;
    let name = view
        .columns
        .get(at)
        .map(|it| &*it.name)
        .filter(|it| SIZE_COLUMNS.contains(it))?;
    let at = view
        .columns
        .iter()
        .position(|it| matches!(&*it.name, "oid" | "relid"))?;
    Some((name, model.name_of(Column { item, at })?))
}

/// The call of such a function, up to its argument for the table.
fn begin_call(planner: &mut Planner<'_, '_>, measure: &str) -> Result<Sql> {
    let own = format!("SELECT * FROM synapse.sizes({})", literal(measure));
    let sizes = Fragment {
        needs_all: true,
        ..Fragment::new(own.into(), Site::Split, 2, Strategy::Pushed)
    };
    let sizes = planner.add_fragment(sizes, &Needs::default())?;
    Ok(sql![
        format!("synapse.{measure}((SELECT pg_catalog.jsonb_object_agg(synapse_0, synapse_1) FROM ("),
        select_from("synapse_0, pg_catalog.sum(synapse_1) AS synapse_1", sizes),
        " GROUP BY 1) AS synapse_sums), "
    ])
}
