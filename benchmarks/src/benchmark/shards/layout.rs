//! What the two systems of each setup consist of.

use std::ops::RangeInclusive;

use super::case::Setup;
use super::tables::{ACCOUNTS, GUESTS, HISTORY, LOADED, ORDERS, TICKETS, Table, USERS};
use crate::options::Options;

const SHARDS: usize = 256;
/// So few pages are all written within the first turn. Later turns then log no whole pages, on either side.
const ACCOUNTS_DEFAULT: u32 = 100_000;

/// A system before it is started.
#[derive(Clone, Copy, Debug)]
pub(super) struct Layout {
    pub(super) shape: Shape,
    /// The accounts have the keys from 1 to this.
    pub(super) accounts: u32,
    /// Further sharded tables, which stay empty.
    pub(super) spare_tables: u32,
}

/// The servers of a system.
#[derive(Clone, Copy, Debug)]
pub(super) enum Shape {
    /// PostgreSQL alone. A commit waits for one of the physical standbys, if there are any.
    Plain { standbys: usize },
    /// One cell without sharded tables.
    Unsharded { nodes: usize },
    /// Cells of one node each. The first `serving` of them share the shards.
    Sharded { cells: usize, serving: usize },
}

impl Setup {
    /// Ours, and its peer.
    pub(super) fn layouts(self, options: &Options) -> [Layout; 2] {
        let layout = |shape| Layout {
            shape,
            accounts: ACCOUNTS_DEFAULT,
            spare_tables: 0,
        };
        let plain = |standbys| layout(Shape::Plain { standbys });
        let unsharded = |nodes| layout(Shape::Unsharded { nodes });
        let spread = |cells| layout(Shape::Sharded { cells, serving: cells });
        // An endpoint neither routes nor checks a route until the cluster has a second cell.
        let all_in_main = layout(Shape::Sharded { cells: 2, serving: 1 });
        match self {
            Setup::OneNode => [unsharded(1), plain(0)],
            Setup::ThreeNodes => [unsharded(3), plain(2)],
            Setup::OneCell => [all_in_main, unsharded(1)],
            Setup::TwoCells => [spread(2), unsharded(1)],
            Setup::ThreeCells => [spread(3), unsharded(1)],
            Setup::Moving => {
                // In a full run, 60 shards have 300,000 rows.
                let accounts = options.full_or_quick(1_280_000, 512_000);
                [
                    Layout {
                        accounts,
                        ..all_in_main
                    },
                    Layout {
                        accounts: 0,
                        ..plain(0)
                    },
                ]
            }
            Setup::EightCells => [spread(8), spread(2)],
            Setup::ManyTables => {
                let spare_tables = options.full_or_quick(2_000, 500);
                [
                    Layout {
                        spare_tables,
                        ..spread(2)
                    },
                    spread(2),
                ]
            }
        }
    }

    /// The tables of both systems.
    pub(super) fn tables(self) -> &'static [Table] {
        match self {
            Setup::ThreeCells => &[ACCOUNTS, HISTORY, LOADED, ORDERS, TICKETS, USERS, GUESTS],
            Setup::ThreeNodes => &[ACCOUNTS, HISTORY, LOADED],
            Setup::OneNode
            | Setup::OneCell
            | Setup::TwoCells
            | Setup::Moving
            | Setup::EightCells
            | Setup::ManyTables => &[ACCOUNTS, HISTORY],
        }
    }
}

/// The shards of one of so many cells, counted from 0.
pub(super) fn share(cell: usize, cells: usize) -> RangeInclusive<usize> {
    SHARDS * cell / cells..=SHARDS * (cell + 1) / cells - 1
}

#[cfg(test)]
mod tests;
