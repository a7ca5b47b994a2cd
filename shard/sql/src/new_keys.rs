//! Whether a statement may give rows another shard (decision 43). It is only a forecast: the server sees whether one has to leave.

use pg_raw_parse::nodes::{RangeVar, UpdateStmt};

use crate::statements::Router;
use crate::tables::Resolved;
use crate::{Key, Origin};

/// The shard keys that a text gives to rows which have one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum NewKeys {
    /// None that it shows.
    #[default]
    None,
    /// This one. A mapper that saves all columns gives the key that the row has.
    Given(Key),
    /// Any.
    Unknown,
}

pub(crate) fn of_update(router: &mut Router<'_>, update: &UpdateStmt) {
    let Some((relation, Resolved::Sharded(table, _))) = update.relation().map(|it| (it, router.tables.meaning(it)))
    else {
        return;
    };
    let (column, mut targets) = (router.tables.key_column(relation, table), update.target_list().iter());
    let Some(target) = targets.find(|target| target.name() == Some(column)) else {
        return;
    };
    let is_first = router.route.new_keys == NewKeys::None && !table.is_child();
    let key = is_first.then(|| router.values.key(target.val(), table.key_type, Origin::Inserted));
    router.route.new_keys = key
        .flatten()
        .map_or(NewKeys::Unknown, |key| NewKeys::Given(key.or_null(true)));
}

/// A foreign key may set a shard key to NULL.
pub(crate) fn of_delete(router: &mut Router<'_>, relation: Option<&RangeVar>) {
    let is_sharded = relation.is_some_and(|it| matches!(router.tables.meaning(it), Resolved::Sharded(..)));
    if is_sharded && router.tables.has_cascading_keys {
        router.route.new_keys = NewKeys::Unknown;
    }
}
