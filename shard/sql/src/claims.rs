//! Whether a statement may give a value to a unique key that lacks the shard key. The other cells then have to search for it.

use std::collections::HashMap;

use pg_raw_parse::Node;
use pg_raw_parse::list::CastNodeList;
use pg_raw_parse::nodes::{CopyStmt, FuncCall, InsertStmt, RangeVar, ResTarget};
use pg_raw_parse::raw::OnConflictAction;
use serde::{Deserialize, Serialize};

use crate::inserted::column;
use crate::statements::Router;
use crate::tables::Resolved;
use crate::tree::{function_name, inserted_position};

/// No two calls of these give the same value.
const DRAWING: [&str; 5] = ["nextval", "gen_random_uuid", "uuid_generate_v4", "uuidv4", "uuidv7"];

/// Such keys, by the bare names of their tables.
pub type CheckedKeys = HashMap<String, Vec<CheckedKey>>;

/// A unique index that is checked in all cells.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckedKey {
    /// The columns that it reads.
    pub columns: Vec<String>,
    /// One that the server fills.
    pub drawn: Option<Generated>,
    /// Whether a trigger or a generated column may give it a value that the statement does not show.
    pub is_computed: bool,
}

/// A column of such a key whose default is a new `uuid`, or calls `nextval`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Generated {
    /// Its name.
    pub column: String,
    /// Its place in an `INSERT` that names no columns, from 0.
    pub position: usize,
    /// The bare name of the sequence whose numbers it gets.
    pub sequence: Option<String>,
    /// Whether the default may give a value that a row has. Each one needs a search then.
    pub may_repeat: bool,
}

impl Generated {
    fn is_given_by(&self, insert: &InsertStmt) -> bool {
        let is_default = |call: &FuncCall| match (function_name(call), &self.sequence) {
            ("nextval", Some(sequence)) => call.args().iter().all(|it| names_sequence(it, sequence)),
            (name, _) => is_drawing(call) && name != "nextval",
        };
        self.may_repeat || gives(insert, &self.column, self.position, is_default)
    }
}

/// Which keys a text has to claim. Each includes the one before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Claims {
    /// None.
    #[default]
    None,
    /// The text writes sharded rows, so it may meet a key that its own transaction has made.
    IfKeysAreNew,
    /// Those that no server draws.
    Given,
    /// All.
    All,
}

/// What an `ON CONFLICT` does that may be about such a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Upsert {
    /// `DO NOTHING`.
    Skips,
    /// `DO UPDATE`.
    Updates,
    /// The same, and it gives such a key a value that is not the proposed one. A later row may then take the old one.
    ChangesKey,
}

/// What a text does with the statements of `PREPARE`, whose texts only the server keeps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ByName {
    /// Whether it prepares one with an [`Upsert`].
    pub prepares_upsert: bool,
    /// Whether it runs any.
    pub executes: bool,
}

impl<'a> Router<'a> {
    /// `sets` says of a key whether the statement gives it a value. It gets the column that a server would draw.
    fn claims(&mut self, relation: Option<&RangeVar>, sets: impl Fn(&CheckedKey) -> bool) -> bool {
        let (Some(all), Some(relation)) = (&self.tables.checked_keys, relation) else {
            return false;
        };
        let keys = all.get(relation.relname().unwrap_or_default()).into_iter().flatten();
        let of_key = |key: &CheckedKey| {
            if key.drawn.is_some() {
                Claims::All
            } else {
                Claims::Given
            }
        };
        let most = keys.filter(|key| key.is_computed || sets(key)).map(of_key).max();
        let is_sharded = matches!(self.tables.meaning(relation), Resolved::Sharded(..) | Resolved::Several);
        let otherwise = if is_sharded { Claims::IfKeysAreNew } else { Claims::None };
        self.route.claims = self.route.claims.max(most.unwrap_or(otherwise));
        most.is_some()
    }

    pub(crate) fn claims_inserted(&mut self, insert: &InsertStmt) {
        let sets = |key: &CheckedKey| key.drawn.as_ref().is_none_or(|it| it.is_given_by(insert));
        let (claims, Some(conflict)) = (self.claims(insert.relation(), sets), insert.on_conflict_clause()) else {
            return;
        };
        self.claims_updated(insert.relation(), conflict.target_list());
        let table = insert
            .relation()
            .map(|relation| (relation, self.tables.meaning(relation)));
        let is_shard_key = |column: Node<'_>| match (column, table) {
            (Node::IndexElem(element), Some((relation, Resolved::Sharded(table, _)))) => {
                element.name() == Some(self.tables.key_column(relation, table))
            }
            _ => false,
        };
        if claims
            && !conflict
                .infer()
                .is_some_and(|it| it.index_elems().iter().any(is_shard_key))
        {
            let name = insert.relation().and_then(RangeVar::relname).unwrap_or_default();
            let keys = (self.tables.checked_keys.iter()).filter_map(|all| all.get(name));
            let columns = Vec::from_iter(keys.flatten().flat_map(|key| &key.columns));
            let changes = |target: &ResTarget| {
                let proposed = [Some("excluded"), target.name()];
                let keeps =
                    matches!(target.val(), Node::ColumnRef(it) if it.fields().iter().map(Node::as_str).eq(proposed));
                !keeps && columns.iter().any(|column| target.name() == Some(column))
            };
            self.route.has_early_code |= self.tables.early_code.contains(name);
            self.route.upsert = Some(match conflict.action {
                OnConflictAction::ONCONFLICT_UPDATE if conflict.target_list().iter().any(changes) => Upsert::ChangesKey,
                OnConflictAction::ONCONFLICT_UPDATE => Upsert::Updates,
                _ => Upsert::Skips,
            });
        }
    }

    pub(crate) fn claims_updated(&mut self, relation: Option<&RangeVar>, set: &CastNodeList<ResTarget>) {
        let is_set = |name: &String| set.iter().any(|target| target.name() == Some(name));
        self.claims(relation, |key| key.columns.iter().any(is_set));
    }

    pub(crate) fn claims_copied(&mut self, copy: &CopyStmt) {
        let has = |name: &str| copy.attlist().is_empty() || copy.attlist().iter().any(|it| it.as_str() == Some(name));
        let relation = copy.relation().filter(|_| copy.is_from);
        let is_given = |drawn: &Generated| drawn.may_repeat || has(&drawn.column);
        self.claims(relation, |key| key.drawn.as_ref().is_none_or(is_given));
        self.offers_rows(relation);
    }

    /// The sums of a load into a child are compared when its claims are searched for.
    pub(crate) fn offers_rows(&mut self, relation: Option<&RangeVar>) {
        if relation.is_some_and(|relation| self.tables.is_child(relation)) {
            (self.route.offers_rows, self.route.claims) = (true, self.route.claims.max(Claims::Given));
        }
    }

    pub(crate) fn claims_merged(&mut self, relation: Option<&RangeVar>) {
        self.claims(relation, |_| true);
    }

    /// Code may write any sharded table.
    pub(crate) fn claims_by_code(&mut self) {
        if let Some(all) = &self.tables.checked_keys {
            let has_given = all.values().flatten().any(|key| key.drawn.is_none());
            let claims = match has_given {
                _ if self.tables.code_gives_ids && !all.is_empty() => Claims::All,
                true => Claims::Given,
                false => Claims::IfKeysAreNew,
            };
            self.route.claims = self.route.claims.max(claims);
        }
    }
}

pub(crate) fn is_drawing(call: &FuncCall) -> bool {
    DRAWING.contains(&function_name(call))
}

/// Whether the argument of `nextval` is a constant with this bare name, with or without a schema.
fn names_sequence(argument: Node<'_>, sequence: &str) -> bool {
    let is_name = |text: &str| {
        let name = text.rsplit('.').next().unwrap_or(text);
        let quoted = name.strip_prefix('"').and_then(|name| name.strip_suffix('"'));
        quoted.map_or_else(|| name.to_ascii_lowercase() == sequence, |name| name == sequence)
    };
    match argument {
        Node::TypeCast(cast) => names_sequence(cast.arg(), sequence),
        Node::A_Const(constant) => constant.val().is_some_and(|it| it.string_value().is_some_and(is_name)),
        _ => false,
    }
}

/// Whether some row may have a value of the client's for this column, which is the table's `at`th.
pub(crate) fn gives(insert: &InsertStmt, name: &str, at: usize, is_default: impl Fn(&FuncCall) -> bool) -> bool {
    let at = inserted_position(insert, name, Some(at));
    let (Some(at), Node::SelectStmt(rows)) = (at, insert.select_stmt()) else {
        return false;
    };
    column(rows, at).into_iter().any(|value| match value {
        Some(Node::SetToDefault(_)) => false,
        Some(Node::FuncCall(call)) => !is_default(call),
        Some(_) => true,
        None => rows.values_lists().is_empty() || !insert.cols().is_empty(),
    })
}
