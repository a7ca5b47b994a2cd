//! Which tables a text fills from their defaults, and whether the catalogue knows those.

use pg_raw_parse::Node;
use pg_raw_parse::nodes::{AlterTableStmt, CopyStmt, InsertStmt, RangeVar};
use pg_raw_parse::raw::{CmdType, ConstrType};

use super::{Redirects, TimedTable, TimedTables};
use crate::tables::Resolved;
use crate::tree::{is_star, nodes, relation_sql};
use crate::{Route, Shards, Spool, Tables};

/// The defaults that a text may use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Defaults {
    /// Their tables.
    pub targets: Vec<Target>,
    /// Those whose defaults read the clock.
    pub timed: TimedTables,
    /// Whether only a server can say that.
    pub are_unknown: bool,
    /// The columns that a `COPY FROM` gives a value in each row, unless it does so for all.
    pub copied: Option<Vec<String>>,
}

/// A table or a view that a text may fill from its defaults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// Its schema and its name, as the text has them.
    pub name: [Option<String>; 2],
    /// The same as SQL.
    pub sql: String,
    /// Whether it gets new rows.
    pub inserts: bool,
    /// Whether `main` makes all its rows.
    pub is_of_main: bool,
}

impl Defaults {
    /// A column that a `COPY` may leave to a default which reads the clock.
    #[must_use]
    pub fn left_by_copy<'a>(&self, timed: &'a TimedTables) -> Option<&'a str> {
        let given = self.copied.as_ref()?;
        let mut names = timed.iter().flat_map(TimedTable::timed_names);
        names.find(|name| given.iter().all(|it| it != name))
    }

    pub(crate) fn note(&mut self, statement: Node<'_>, tables: &Tables) {
        let is_default = |node| matches!(node, Node::SetToDefault(_));
        match statement {
            Node::InsertStmt(insert) => {
                let is_timed = self.fills(tables, insert.relation(), true);
                self.are_unknown |= is_timed && may_hide_width(insert);
            }
            Node::UpdateStmt(update) => {
                let mut values = update.target_list().iter().map(|target| target.val());
                if values.any(|value| nodes(value, |_| true).any(is_default)) {
                    self.fills(tables, update.relation(), false);
                }
            }
            Node::MergeStmt(merge) => {
                let is_insert =
                    |node| matches!(node, Node::MergeWhenClause(it) if it.command_type == CmdType::CMD_INSERT);
                self.fills(tables, merge.relation(), nodes(statement, |_| true).any(is_insert));
            }
            _ => {}
        }
    }

    pub(crate) fn note_copy(&mut self, copy: &CopyStmt, tables: &Tables) {
        let given = Vec::from_iter(copy.attlist().iter().filter_map(|it| it.as_str().map(String::from)));
        let has_marker = copy.options().iter().any(|option| option.defname() == Some("default"));
        if copy.is_from && (has_marker || !given.is_empty()) {
            self.fills(tables, copy.relation(), true);
            self.copied = Some(if has_marker { Vec::new() } else { given });
        }
    }

    /// Returns whether the catalogue has a default of it that reads the clock.
    fn fills(&mut self, tables: &Tables, relation: Option<&RangeVar>, inserts: bool) -> bool {
        let Some(relation) = relation else { return false };
        let (schema, table) = (relation.schemaname(), relation.relname().unwrap_or_default());
        let name = [schema.map(String::from), Some(table.to_owned())];
        let columns = tables.timed(schema, table);
        self.are_unknown |= columns.as_ref().is_some_and(|columns| columns.is_empty());
        if let Some(known) = self.targets.iter_mut().find(|known| known.name == name) {
            known.inserts |= inserts;
            return columns.is_some();
        }
        self.targets.push(Target {
            name: name.clone(),
            sql: relation_sql(relation),
            inserts,
            is_of_main: match tables.meaning(relation) {
                Resolved::Main | Resolved::Reference => true,
                Resolved::NoRows => tables.reads.get(table).is_none_or(|it| it.shards == Shards::None),
                Resolved::Sharded(..) | Resolved::Several | Resolved::Tenant => false,
            },
        });
        let Some(columns) = columns else { return false };
        let width = None;
        self.timed.push(TimedTable { name, columns, width });
        true
    }
}

impl Route {
    /// Takes what a server has said about its defaults.
    pub fn learn_defaults(&mut self, timed: TimedTables) {
        if let Some((split, given)) = self.split.as_mut().zip(self.defaults.copied.as_ref()) {
            split.spool = Spool::with_times(split.spool.take(), given, timed.first());
        }
        self.redirects = self.redirects.with(Redirects::DEFAULTS, !timed.is_empty());
        (self.defaults.timed, self.defaults.are_unknown) = (timed, false);
    }
}

/// Whether a new column's default or the `USING` of a new type reads the clock, for the rows that are there.
pub(crate) fn fills_rows_from_clock(alter: &AlterTableStmt) -> bool {
    let reads = |value| nodes(value, |_| true).any(|node| Redirects::of(node) == Redirects::CLOCK);
    let is_such_default =
        |node| matches!(node, Node::Constraint(it) if it.contype == ConstrType::CONSTR_DEFAULT && reads(it.raw_expr()));
    alter.cmds().iter().any(|command| {
        matches!(command, Node::AlterTableCmd(command) if matches!(command.def(), Node::ColumnDef(column)
            if reads(column.raw_default()) || column.constraints().iter().any(is_such_default)))
    })
}

/// Whether its text may not show which columns it fills.
fn may_hide_width(insert: &InsertStmt) -> bool {
    let Node::SelectStmt(rows) = insert.select_stmt() else {
        return false;
    };
    let has_star = |row: Node<'_>| row.as_node_list().is_some_and(|items| items.iter().any(is_star));
    insert.cols().is_empty()
        && (rows.larg().is_some()
            || rows.with_clause().is_some()
            || rows.target_list().iter().any(|target| is_star(target.val()))
            || rows.values_lists().iter().take(1).any(has_star))
}
