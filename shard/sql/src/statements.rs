//! What each kind of statement needs.

use pg_raw_parse::Node;
use pg_raw_parse::nodes::{CopyStmt, CreateStmt, DropStmt, RangeVar, TruncateStmt, VacuumRelation, VacuumStmt};
use pg_raw_parse::raw::{DropBehavior, ObjectType, TransactionStmtKind};

use crate::broadcast::{is_of_one_server, runs_in_each_cell};
use crate::keys::Values;
use crate::located::Seeking;
use crate::redirects::fills_rows_from_clock;
use crate::tables::Resolved;
use crate::tree::{is_temporary, with_clause};
use crate::{Broadcast, Claims, Distribution, Events, Obstacle, Redirects, Route, Tables};

/// `AccessShareLock` of `lockdefs.h`.
const ACCESS_SHARE: i32 = 1;

pub(crate) struct Router<'a> {
    pub(crate) tables: &'a Tables,
    pub(crate) values: &'a Values<'a>,
    pub(crate) route: Route,
    /// Whether the present statement names a relation or a function.
    pub(crate) has_names: bool,
    /// Whether it names a relation of the application.
    pub(crate) has_table: bool,
    /// Whether the present statement names a table of a tenant.
    pub(crate) has_tenant: bool,
    /// Whether the present statement calls `setval`. Without loans, a tenant's sequences are used in its cell.
    pub(crate) sets_sequence: bool,
    /// Code that the present statement runs, and that uses the rows of that statement's keys.
    pub(crate) needs_a_key: Option<String>,
    /// A name whose code may use any shard, because the grammar has not read it.
    pub(crate) unread: Option<String>,
    /// `None` unless a table counts as restricted whose rows a server can find.
    pub(crate) seeking: Option<Seeking>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Does {
    UsesRows,
    Releases,
    Other,
}

impl<'a> Router<'a> {
    pub(crate) fn new(tables: &'a Tables, values: &'a Values<'a>) -> Self {
        Router {
            tables,
            values,
            route: Route::default(),
            has_names: false,
            has_table: false,
            has_tenant: false,
            sets_sequence: false,
            needs_a_key: None,
            unread: None,
            seeking: None,
        }
    }

    /// How many conditions have led to shards.
    pub(crate) fn keys(&self) -> usize {
        self.route.keys.len() + self.seeking.as_ref().map_or(0, |seeking| seeking.sought.len())
    }

    pub(crate) fn needs_main(&mut self, name: &str) {
        self.route.main.get_or_insert_with(|| name.to_owned());
    }

    pub(crate) fn needs_all(&mut self, obstacle: Option<Obstacle>) {
        self.route.obstacle = self.route.obstacle.take().or(obstacle);
    }

    pub(crate) fn utility(&mut self) {
        self.broadcasts(Broadcast::Code, "this statement");
        self.needs_all(Some(Obstacle::Utility));
    }

    pub(crate) fn broadcasts(&mut self, what: Broadcast, name: &str) {
        self.needs_main(name);
        self.route.broadcast = self.route.broadcast.max(what);
    }

    /// The server counts the scans of sharded tables, so it can watch only a statement that has none of its own.
    pub(crate) fn watch(&mut self, only: Option<Node<'_>>) {
        let Some(name) = self.unread.take() else { return };
        let has_no_shard = self.keys() == 0 && self.route.tenants.names.is_empty() && self.route.obstacle.is_none();
        // Nothing watches the caller of a function.
        if has_no_shard && only.and_then(with_clause).is_some() && self.values.variable.is_none() {
            self.route.is_watched = true;
            self.broadcasts(Broadcast::Code, &name);
        } else {
            self.needs_all(Some(Obstacle::Code(name)));
        }
    }

    /// A statement with a key stays in its cell. If its code does change all cells, the server refuses that.
    pub(crate) fn place_broadcast(&mut self) {
        match (
            self.route.broadcast,
            self.keys() == 0 && self.route.tenants.names.is_empty(),
        ) {
            (Broadcast::None, _) => {}
            (Broadcast::Code, _) if self.route.obstacle.is_some() => {}
            (Broadcast::Code, true) => self.needs_main("code that may change all cells"),
            (Broadcast::Code, false) => self.route.broadcast = Broadcast::None,
            (Broadcast::Rows | Broadcast::Block | Broadcast::Schema, has_no_key) => {
                self.needs_all((!has_no_key).then_some(Obstacle::KeyedBroadcast));
            }
        }
    }

    pub(crate) fn statement(&mut self, node: Node<'_>) -> Does {
        match node {
            Node::SelectStmt(_)
            | Node::InsertStmt(_)
            | Node::UpdateStmt(_)
            | Node::DeleteStmt(_)
            | Node::MergeStmt(_) => self.query(node),
            Node::DeclareCursorStmt(declare) => self.query(declare.query()),
            Node::ExplainStmt(explain) => return self.statement(explain.query()),
            Node::CallStmt(call) => self.query(call.funccall().map_or(Node::None, Node::FuncCall)),
            Node::CopyStmt(copy) => self.copy(copy),
            Node::CreateTableAsStmt(create) => {
                self.creates(create.into().and_then(|into| into.rel()));
                let has_rows = create
                    .into()
                    .is_none_or(|into| !into.skip_data || into.rel().is_some_and(is_temporary));
                return if has_rows {
                    self.statement(create.query())
                } else {
                    Does::Other
                };
            }
            Node::TruncateStmt(truncate) => self.truncate(truncate),
            Node::DoStmt(_) | Node::RefreshMatViewStmt(_) => self.broadcasts(Broadcast::Block, "this statement"),
            Node::ExecuteStmt(_) => {
                // Only the server knows the statement's text.
                (self.has_names, self.route.seed.draws) = (true, true);
                self.route.claims = self.tables.checked_keys.as_ref().map_or(Claims::None, |_| Claims::All);
                self.route.by_name.executes = true;
                self.forwards_triggers();
                self.utility();
            }
            Node::TransactionStmt(transaction) => return self.transaction(transaction.kind),
            _ => {
                self.other(node);
                return Does::Other;
            }
        }
        Does::UsesRows
    }

    /// These statements enter no shard: a check would take a snapshot before the lock, or open a transaction block.
    fn other(&mut self, node: Node<'_>) {
        match node {
            Node::VacuumStmt(vacuum) if self.vacuums_only_main(vacuum) => self.needs_main("this statement"),
            _ if runs_in_each_cell(node) => {
                self.needs_main("this statement");
                self.route.each_cell = true;
                self.route.reindexes |= matches!(node, Node::ReindexStmt(_));
            }
            _ if is_of_one_server(node) => self.needs_main("this statement"),
            Node::VariableSetStmt(_)
            | Node::VariableShowStmt(_)
            | Node::ConstraintsSetStmt(_)
            | Node::FetchStmt(_)
            | Node::ClosePortalStmt(_)
            | Node::DeallocateStmt(_)
            | Node::DiscardStmt(_)
            | Node::UnlistenStmt(_) => {}
            Node::ListenStmt(_) => self.needs_main("LISTEN"),
            Node::NotifyStmt(_) => self.needs_main("NOTIFY"),
            Node::PrepareStmt(prepare) => {
                let mut prepared = Router::new(self.tables, self.values);
                prepared.query(prepare.query());
                self.route.seed.sets |= prepared.route.seed.sets;
                self.route.by_name.prepares_upsert |= prepared.route.upsert.is_some();
                self.needs_main("PREPARE");
            }
            Node::LoadStmt(_) => self.needs_main("LOAD"),
            Node::LockStmt(lock) => {
                for node in lock.relations() {
                    match node {
                        Node::RangeVar(relation) if lock.mode == ACCESS_SHARE => self.share(relation),
                        Node::RangeVar(relation) => self.lock(relation),
                        _ => {}
                    }
                }
            }
            Node::CreateStmt(create) => self.create_table(create),
            Node::DropStmt(drop) if self.drops_temporary_tables(drop) => {
                self.has_names = true;
                self.needs_main("a temporary table");
            }
            Node::AlterTableStmt(alter) => {
                self.route.redirects = self
                    .route
                    .redirects
                    .with(Redirects::CLOCK, fills_rows_from_clock(alter));
                self.broadcasts(Broadcast::Schema, "a schema change");
            }
            _ => self.broadcasts(Broadcast::Schema, "a schema change"),
        }
    }

    /// A name that the catalogue lacks may be that of a new table with rows in any cell.
    fn vacuums_only_main(&self, vacuum: &VacuumStmt) -> bool {
        let is_of_main = |vacuumed: &VacuumRelation| {
            let named = vacuumed.relation().map(|relation| {
                self.tables
                    .named(relation.schemaname(), relation.relname().unwrap_or_default())
            });
            named.is_some_and(|all| {
                !all.is_empty() && all.iter().all(|relation| relation.distribution == Distribution::Main)
            })
        };
        !vacuum.rels().is_empty() && vacuum.rels().iter().all(is_of_main)
    }

    fn transaction(&mut self, kind: TransactionStmtKind::Type) -> Does {
        match kind {
            TransactionStmtKind::TRANS_STMT_BEGIN
            | TransactionStmtKind::TRANS_STMT_START
            | TransactionStmtKind::TRANS_STMT_SAVEPOINT
            | TransactionStmtKind::TRANS_STMT_RELEASE => {
                return Does::Other;
            }
            TransactionStmtKind::TRANS_STMT_COMMIT
            | TransactionStmtKind::TRANS_STMT_ROLLBACK
            | TransactionStmtKind::TRANS_STMT_ROLLBACK_TO => {}
            _ => self.needs_main("a prepared transaction"),
        }
        Does::Releases
    }

    fn copy(&mut self, copy: &CopyStmt) {
        if let Some(relation) = copy.relation() {
            self.uses(relation, |table, _| Some(Obstacle::Copy(table)));
        }
        if copy.filename().is_some() {
            self.needs_main("a file of the server");
        }
        self.writes(copy.relation().filter(|_| copy.is_from), Events::INSERT);
        self.claims_copied(copy);
        self.route.defaults.note_copy(copy, self.tables);
        self.query(copy.where_clause());
        self.query(copy.query());
    }

    /// Such a lock only keeps schema changes out, and these begin in `main`.
    fn share(&mut self, relation: &RangeVar) {
        self.needs_main("LOCK");
        let meaning = self.tables.meaning(relation);
        self.route.announces_reads |= !matches!(meaning, Resolved::NoRows | Resolved::Main | Resolved::Reference);
    }

    fn lock(&mut self, relation: &RangeVar) {
        self.uses(relation, |_, _| Some(Obstacle::Utility));
        self.needs_all(self.has_tenant.then_some(Obstacle::Utility));
        self.needs_main(relation.relname().unwrap_or_default());
        self.locks_in_all_cells(relation);
    }

    pub(crate) fn locks_in_all_cells(&mut self, relation: &RangeVar) {
        if let (Resolved::Reference, Some(name)) = (self.tables.meaning(relation), relation.relname()) {
            self.route.locked_references.insert(name.to_owned());
        }
    }

    fn truncate(&mut self, truncate: &TruncateStmt) {
        self.has_names = true;
        for node in truncate.relations().iter() {
            let Node::RangeVar(relation) = node else { continue };
            let is_in_main = matches!(self.tables.meaning(relation), Resolved::Main)
                && truncate.behavior == DropBehavior::DROP_RESTRICT;
            let what = if is_in_main { Broadcast::None } else { Broadcast::Schema };
            self.broadcasts(what, relation.relname().unwrap_or_default());
            self.writes(Some(relation), Events::TRUNCATE);
        }
    }

    /// No catalogue knows a new temporary table. So its defaults and constraints must not need a shard.
    fn create_table(&mut self, table: &CreateStmt) {
        if !self.creates(table.relation()) {
            return;
        }
        let keys = self.route.keys.len();
        let mut open = Vec::from_iter(table.table_elts().iter().chain(table.inh_relations().iter()));
        while let Some(part) = open.pop() {
            match part {
                Node::ColumnDef(column) => {
                    self.query(column.type_name().map_or(Node::None, Node::TypeName));
                    open.extend(column.constraints().iter());
                }
                Node::Constraint(constraint) => {
                    self.query(constraint.raw_expr());
                    self.query(constraint.where_clause());
                }
                Node::TableLikeClause(like) if like.options != 0 => self.runs_writes(like.relation(), Events::ALL),
                Node::RangeVar(relation) => self.runs_writes(Some(relation), Events::ALL),
                _ => {}
            }
        }
        if self.route.keys.len() > keys || self.has_tenant {
            self.needs_all(Some(Obstacle::Code("the table's definition".to_owned())));
        }
    }

    /// Returns whether the table is temporary.
    pub(crate) fn creates(&mut self, relation: Option<&RangeVar>) -> bool {
        let is_temporary = relation.is_some_and(is_temporary);
        match is_temporary {
            true => self.needs_main("a temporary table"),
            false => self.broadcasts(Broadcast::Schema, "a schema change"),
        }
        is_temporary
    }

    fn drops_temporary_tables(&self, drop: &DropStmt) -> bool {
        let is_unknown = |name: Node<'_>| {
            let mut parts = name.as_node_list().into_iter().flatten().rev().filter_map(Node::as_str);
            let (name, schema) = (parts.next().unwrap_or_default(), parts.next());
            self.tables.named(schema, name).is_empty()
        };
        drop.remove_type == ObjectType::OBJECT_TABLE && drop.objects().iter().all(is_unknown)
    }
}
