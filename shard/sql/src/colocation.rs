//! When the rows that a join pairs have equal shard keys, and so lie in one cell.
//!
//! An equality is never true for a row with another key, nor for the NULLs that an outer join puts in its place. So it proves
//! something of a relation wherever it removes that relation's rows: in `WHERE`, and on the sides of a join that it restricts.

use pg_raw_parse::nodes::JoinExpr;
use pg_raw_parse::raw::JoinType;

use crate::{KeyType, Tables};

/// What a join does with one of its sides.
#[derive(Clone, Copy, Debug)]
pub struct JoinSide {
    /// Whether the condition removes rows of this side.
    pub is_restricted: bool,
    /// Whether NULLs can stand for a row of this side. A column that `USING` has merged then has not its value.
    pub is_nullable: bool,
}

impl JoinSide {
    /// The left side, and the right one.
    #[must_use]
    pub fn both(join: &JoinExpr) -> [Self; 2] {
        let keeps_left = !matches!(join.jointype, JoinType::JOIN_INNER | JoinType::JOIN_RIGHT);
        let keeps_right = !matches!(join.jointype, JoinType::JOIN_INNER | JoinType::JOIN_LEFT);
        [(keeps_left, keeps_right), (keeps_right, keeps_left)].map(|(keeps_own, keeps_other)| JoinSide {
            is_restricted: !keeps_own,
            is_nullable: keeps_other,
        })
    }
}

/// A relation of a join, as far as the caller's catalogue knows it.
pub trait JoinOperand<'a> {
    /// How the caller names a column.
    type Column: Copy;

    /// The columns whose value says which cell has a row.
    fn shard_keys(&self) -> impl Iterator<Item = (Self::Column, KeyType)>;

    /// The table's schema and name. `None` for any other relation, or if the search path decides.
    fn table(&self) -> Option<(&'a str, &'a str)>;

    /// The column that has this name in the table.
    fn column(&self, name: &'a str) -> Option<Self::Column>;
}

/// Whether two relations are joined by their shard keys, or along a foreign key. `are_equal` says whether the join's conditions
/// are known to equate a column of the first with one of the second.
pub fn are_colocated<'a, O: JoinOperand<'a>>(
    tables: &'a Tables,
    [own, other]: [&O; 2],
    mut are_equal: impl FnMut(O::Column, O::Column) -> bool,
) -> bool {
    let mut keys = own
        .shard_keys()
        .flat_map(|key| other.shard_keys().map(move |other_key| (key, other_key)));
    !tables.has_own_equality
        && (keys.any(|((key, key_type), (other_key, other_type))| key_type == other_type && are_equal(key, other_key))
            || refers(tables, [own, other], &mut are_equal)
            || refers(tables, [other, own], |from, to| are_equal(to, from)))
}

/// Whether all columns of a foreign key are equal to those that they refer to.
fn refers<'a, O: JoinOperand<'a>>(
    tables: &'a Tables,
    [from, to]: [&O; 2],
    mut are_equal: impl FnMut(O::Column, O::Column) -> bool,
) -> bool {
    let Some(((schema, name), referenced)) = from.table().zip(to.table()) else {
        return false;
    };
    let mut is_joined = |(column, its): &'a (String, String)| {
        let pair = from.column(column).zip(to.column(its));
        pair.is_some_and(|(column, its)| are_equal(column, its))
    };
    let named = tables.named(Some(schema), name).into_iter();
    let sharded = named.filter_map(|relation| relation.distribution.sharded());
    let mut keys = sharded.flat_map(|table| &table.foreign_keys);
    keys.any(|key| (&*key.table.0, &*key.table.1) == referenced && key.columns.iter().all(&mut is_joined))
}
