//! All nodes hold the same rows: those that the policies define for the full history.

use super::truth::Truth;
use crate::postgres::{Row, Table};
use crate::world::World;

pub(super) fn check(world: &World, truth: &Truth) -> Result<(), String> {
    for table in Table::ALL {
        let Some(mut expected) = expected(truth, table) else {
            continue;
        };
        expected.retain(|row| !is_lost(world, truth, table, row));
        for (node, n) in world.present() {
            let mut rows = n.server.rows(table);
            if table == Table::Displaced {
                let image = Table::Unique.columns().len();
                rows.iter_mut().for_each(|row| row.truncate(image));
            }
            if rows != expected {
                let only = |a: &[Row], b: &[Row]| a.iter().filter(|r| !b.contains(r)).cloned().collect::<Vec<_>>();
                let (extra, lacking) = (only(&rows, &expected), only(&expected, &rows));
                let name = table.name();
                return Err(format!("{name} at n{}: {extra:?} instead of {lacking:?}", node + 1));
            }
        }
    }
    Ok(())
}

/// A row may be gone on all nodes, with a warning, if concurrent writes have replaced values that its update did not send.
fn is_lost(world: &World, truth: &Truth, table: Table, row: &Row) -> bool {
    let is_gone = |key| world.present().all(|(_, n)| n.server.row(table, key).is_none());
    row[0].is_some_and(|key| world.lost.contains(&(table, key)) && !truth.is_serial(table) && is_gone(key))
}

fn expected(truth: &Truth, table: Table) -> Option<Vec<Row>> {
    let mut rows = match table {
        Table::Keyless => truth.keyless()?,
        Table::Displaced => truth.rows(Table::Unique).1,
        // Nodes may forget when a row was last written once that is not needed any more.
        Table::Rivals => return None,
        // This table is local to each node.
        Table::Orphans => return None,
        Table::Plain
        | Table::Toast
        | Table::Unique
        | Table::Full
        | Table::Policies
        | Table::Tree
        | Table::Grown
        | Table::Changes => truth.rows(table).0,
    };
    rows.sort_unstable();
    Some(rows)
}
