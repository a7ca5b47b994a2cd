//! From PostgreSQL's parse tree to a verdict.

use std::sync::Arc;

use pg_raw_parse::nodes::{CopyStmt, DoStmt, ExplainStmt, RangeVar};
use pg_raw_parse::raw::{DiscardMode, TransactionStmtKind as Kind};
use pg_raw_parse::{Node, StmtList};
use synapse_shard_sql::{Route, Seed, Text};

use crate::code::unreplicated;
use crate::footprints::seed_of;
use crate::leaves::INTERPRETING;
use crate::statement::{creates_table, is_about_roles, is_temporary, set, transaction};
use crate::{
    Catalog, Code, Control, CustomNames, CustomSettings, Effect, Freshness, Leaves, SessionEffect, Suspicion,
    Unreplicated, Use, Verdict, control,
};

/// `CURSOR_OPT_HOLD` of `parsenodes.h`.
const WITH_HOLD: i32 = 0x20;
/// `ShareLock` of `lockdefs.h`.
const SHARE_LOCK: i32 = 5;
/// A tree has fewer nodes than this for each byte of its text. A walk that sees more has met shared nodes, and is given up.
const NODES_PER_BYTE_MAX: usize = 8;

/// Parses a text.
pub(crate) fn judge(text: &str, catalog: &Catalog, freshness: Freshness) -> Verdict {
    // The binding panics at a node that PostgreSQL's walker does not know.
    let judged = std::panic::catch_unwind(|| {
        let tree = pg_raw_parse::parse(text).ok()?;
        let verdict = Verdict {
            effect: Effect::Read,
            session_effects: Vec::new(),
            customs: CustomSettings::default(),
            has_parameters: false,
            route: None,
            controls: Vec::new(),
            takes_lock: false,
            writes_later: false,
            commits_rows: false,
            literals_matter: false,
        };
        let mut judge = Judge {
            catalog,
            freshness,
            verdict,
            code: Leaves::NOTHING,
            seed: Seed::default(),
            calls_current_setting: false,
            nodes_left: NODES_PER_BYTE_MAX * (text.len() + 1),
        };
        let mut resets = Vec::new();
        let effect = tree
            .stmts()
            .map(|node| judge.statement_after(&mut resets, node))
            .reduce(followed_by);
        judge.verdict.effect = effect.unwrap_or(Effect::Local);
        judge.verdict.commits_rows &= matches!(effect, Some(Effect::Utility | Effect::Unknown));
        // `ALTER SEQUENCE`, `ALTER TABLE` and `TRUNCATE` have this word.
        if judge.code.has(Leaves::UNEXAMINED)
            && text.to_ascii_lowercase().contains("restart")
            && effect >= Some(Effect::Utility)
        {
            judge.code |= Leaves::MOVES_SEQUENCE;
        }
        judge
            .verdict
            .session_effects
            .extend(catalog.session_effects(judge.code));
        judge.verdict.session_effects.dedup();
        judge.controls(catalog.control(judge.code));
        judge.customs(&tree, text);
        // Other statements of the string may write.
        judge
            .verdict
            .session_effects
            .retain(|session_effect| *session_effect != SessionEffect::Maintenance || tree.len() == 1);
        (judge.nodes_left > 0).then(|| judge.with_route(&tree, text))
    });
    judged
        .ok()
        .flatten()
        .unwrap_or_else(|| unparsed(text.as_bytes(), catalog))
}

/// The verdict on a text that may do anything.
pub(crate) fn unparsed(text: &[u8], catalog: &Catalog) -> Verdict {
    let mut session_effects = catalog.session_effects(Leaves::OPAQUE | Leaves::UNKNOWN | unreplicated(text));
    let first_word = text.trim_ascii_start().get(..5).map(<[u8]>::to_ascii_lowercase);
    session_effects.push(SessionEffect::Unparsed);
    session_effects.extend(matches!(first_word.as_deref(), Some(b"begin" | b"start")).then_some(SessionEffect::Begins));
    session_effects.extend((Code::skim(text).pins() || catalog.pins(text)).then_some(SessionEffect::PinsForGood));
    Verdict {
        effect: Effect::Unknown,
        session_effects,
        customs: CustomSettings {
            may_read: catalog.reads.clone().unwrap_or_default(),
            ..CustomSettings::default()
        },
        has_parameters: false,
        route: catalog.tables.as_ref().map(|_| Arc::new(Route::unparsed())),
        controls: Vec::new(),
        takes_lock: false,
        writes_later: false,
        commits_rows: true,
        literals_matter: true,
    }
}

/// The effect of two statements in one string.
fn followed_by(first: Effect, second: Effect) -> Effect {
    match first.max(second) {
        worst @ (Effect::Read | Effect::Local) => worst,
        Effect::Write | Effect::Utility => Effect::Utility,
        Effect::Begin if first.min(second) <= Effect::Local => Effect::Begin,
        Effect::Begin | Effect::Commit | Effect::Rollback | Effect::Unknown => Effect::Unknown,
    }
}

pub(crate) struct Judge<'a> {
    pub(crate) catalog: &'a Catalog,
    pub(crate) freshness: Freshness,
    pub(crate) verdict: Verdict,
    /// What the code behind the names so far may leave.
    pub(crate) code: Leaves,
    /// What the `DO` blocks so far do with the seed.
    seed: Seed,
    pub(crate) calls_current_setting: bool,
    pub(crate) nodes_left: usize,
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "PostgreSQL has hundreds of kinds of nodes"
)]
impl Judge<'_> {
    pub(crate) fn leaves(
        &mut self,
        session_effects: impl IntoIterator<Item = SessionEffect>,
        effect: Effect,
    ) -> Effect {
        self.verdict.session_effects.extend(session_effects);
        effect
    }

    pub(crate) fn controls(&mut self, control: Option<Control>) {
        let has_cells = self.catalog.tables.is_some();
        self.verdict.controls.extend(control.filter(|_| has_cells));
    }

    /// A text that only sets is not taken to read. So a client may set all of its settings before anything depends on them.
    fn customs(&mut self, tree: &StmtList, text: &str) {
        let customs = &mut self.verdict.customs;
        customs.sets.add(&self.catalog.sets_locally(self.code));
        if self.calls_current_setting {
            customs.reads.add(&Code::scan(text).reads);
        }
        let runs_nothing = |node| matches!(node, Node::VariableSetStmt(_) | Node::TransactionStmt(_));
        let only_sets = customs.sets != CustomNames::None
            && matches!(self.verdict.effect, Effect::Local | Effect::Begin)
            && !self.code.has(Leaves::READS_SESSION)
            && !self.code.has(Leaves::USER_CODE);
        if !only_sets && !tree.stmts().all(runs_nothing) {
            customs.may_read = self.catalog.reads.clone().unwrap_or_default();
        }
        // A computed name is most often one of PostgreSQL's, and so no reason for a refusal.
        if customs.reads == CustomNames::Any {
            customs.may_read = std::mem::take(&mut customs.reads);
        }
    }

    fn with_route(mut self, tree: &StmtList, sql: &str) -> Verdict {
        if let Some(tables) = &self.catalog.tables {
            let is_intact = !sql.contains(char::REPLACEMENT_CHARACTER);
            let literals = crate::literals(sql.as_bytes()).filter(|_| is_intact);
            let literals = &literals.unwrap_or_default();
            let tables = (self.freshness == Freshness::Current).then_some(tables);
            let mut route = Route::of(tree, Text { sql, literals }, tables);
            route.seed = route.seed.and(self.seed);
            route.seed.sets |= self.verdict.controls.contains(&Control::Sets("seed".to_owned()));
            self.verdict.literals_matter |= route.literals_matter;
            self.verdict.route = Some(Arc::new(route));
        }
        self.verdict
    }

    /// `resets`: what earlier statements of the string have reset. Drivers send strings in which all only clean the session.
    fn statement_after(&mut self, resets: &mut Vec<SessionEffect>, node: Node<'_>) -> Effect {
        let before = self.verdict.session_effects.len();
        let effect = self.statement(node);
        let is_utility_with_rows = matches!(
            node,
            Node::CallStmt(_) | Node::DoStmt(_) | Node::CopyStmt(_) | Node::ExecuteStmt(_)
        );
        self.verdict.commits_rows |= effect == Effect::Write || is_utility_with_rows;
        self.controls(control::of(node));
        let own = &self.verdict.session_effects[before..];
        if matches!(node, Node::VariableSetStmt(_) | Node::TransactionStmt(_)) {
            resets.extend(own.iter().filter_map(|session_effect| match session_effect {
                SessionEffect::Reset(name) => Some(SessionEffect::ResetsMidway(Some(name.clone()))),
                SessionEffect::ResetAll => Some(SessionEffect::ResetsMidway(None)),
                _ => None,
            }));
        } else if effect != Effect::Local || !own.contains(&SessionEffect::Unpins) {
            self.verdict.session_effects.append(resets);
        }
        effect
    }

    /// Notes a change of this setting, or of one that is not known.
    pub(crate) fn changes(&mut self, setting: Option<&str>) {
        if setting.is_none_or(|name| INTERPRETING.contains(&&*name.to_lowercase())) {
            self.code |= Leaves::REINTERPRETS;
        }
    }

    fn statement(&mut self, node: Node<'_>) -> Effect {
        match node {
            Node::SelectStmt(_)
            | Node::InsertStmt(_)
            | Node::UpdateStmt(_)
            | Node::DeleteStmt(_)
            | Node::MergeStmt(_) => self.query(node),
            Node::TransactionStmt(statement) => {
                let effect = transaction(statement);
                let begins = (effect == Effect::Begin).then_some(SessionEffect::Begins);
                let prepares = (statement.kind == Kind::TRANS_STMT_PREPARE).then_some(SessionEffect::Prepares);
                self.leaves(begins.or(prepares), effect)
            }
            Node::VariableSetStmt(statement) => {
                self.changes(statement.name());
                self.verdict.customs.sets.add(&CustomNames::of(statement.name()));
                self.leaves(set(statement), Effect::Local)
            }
            Node::VariableShowStmt(statement) => self.shows(statement.name()),
            Node::LockStmt(statement) => {
                self.verdict.takes_lock |= statement.mode >= SHARE_LOCK;
                Effect::Local
            }
            Node::ListenStmt(_) => self.leaves([SessionEffect::Signals, SessionEffect::Pins], Effect::Local),
            Node::UnlistenStmt(_) | Node::ClosePortalStmt(_) => self.leaves([SessionEffect::Unpins], Effect::Local),
            Node::PrepareStmt(statement) => self.prepares(statement.query()),
            Node::DeallocateStmt(statement) => {
                let which = statement.name().map_or(SessionEffect::DeallocateAll, |name| {
                    SessionEffect::Deallocate(name.to_owned())
                });
                self.leaves([which, SessionEffect::Unpins], Effect::Local)
            }
            Node::DiscardStmt(statement) if statement.target == DiscardMode::DISCARD_ALL => {
                self.verdict
                    .session_effects
                    .extend(["session_authorization", "role"].map(|name| SessionEffect::Reset(name.to_owned())));
                self.leaves(
                    [
                        SessionEffect::ResetAll,
                        SessionEffect::DeallocateAll,
                        SessionEffect::Unpins,
                    ],
                    Effect::Local,
                )
            }
            Node::DiscardStmt(_) => self.leaves([SessionEffect::Unpins], Effect::Local),
            Node::DeclareCursorStmt(cursor) => {
                let effect = self.statement(cursor.query()).max(Effect::Local);
                self.verdict.writes_later |= effect >= Effect::Write;
                self.leaves((cursor.options & WITH_HOLD != 0).then_some(SessionEffect::Pins), effect)
            }
            Node::LoadStmt(_) => self.leaves([SessionEffect::PinsForGood], Effect::Local),
            Node::DoStmt(block) => self.block(block),
            Node::CallStmt(call) => self.around(call.funccall().map_or(Node::None, Node::FuncCall)),
            Node::CopyStmt(copy) => self.copy(copy),
            Node::ExplainStmt(explain) => self.explain(explain),
            Node::ExecuteStmt(execute) => {
                self.code |= Leaves::UNEXAMINED | Leaves::DRAWS;
                self.around(Node::NodeList(execute.params()))
            }
            Node::NotifyStmt(_) => self.leaves([SessionEffect::Signals], Effect::Write),
            // The statements before these have named the code that they run.
            Node::FetchStmt(_) | Node::ConstraintsSetStmt(_) => Effect::Utility,
            _ if is_about_roles(node) => {
                self.code |= Leaves::CHANGES_ROLES;
                Effect::Write
            }
            _ => self.utility(node),
        }
    }

    fn shows(&mut self, setting: Option<&str>) -> Effect {
        self.reads_setting(setting.map(str::to_lowercase));
        self.verdict.customs.reads.add(&CustomNames::of(setting));
        Effect::Local
    }

    fn explain(&mut self, explain: &ExplainStmt) -> Effect {
        let effect = self.statement(explain.query()).max(Effect::Local);
        let unseen = SessionEffect::Unreplicated(Unreplicated::ExplainedTable);
        self.leaves(creates_table(explain).then_some(unseen), effect)
    }

    /// Any of these can run code: an event trigger, a default, an index expression, the triggers of a cascade.
    fn utility(&mut self, node: Node<'_>) -> Effect {
        self.code |= Leaves::UNEXAMINED;
        match node {
            Node::TruncateStmt(truncate) => {
                for table in truncate.relations().iter() {
                    if let Node::RangeVar(table) = table {
                        self.uses(Use::Write, table.relname().unwrap_or_default());
                    }
                }
                Effect::Utility
            }
            Node::CreateTrigStmt(_) | Node::CreatePolicyStmt(_) | Node::AlterPolicyStmt(_) | Node::RuleStmt(_) => {
                self.leaves([SessionEffect::DefinesCode], Effect::Utility)
            }
            Node::CreateStmt(table) => self.creates(table.relation()),
            Node::CreateSeqStmt(sequence) => self.creates(sequence.sequence()),
            Node::CreateTableAsStmt(table) => {
                self.statement(table.query());
                self.creates(table.into().and_then(|into| into.rel()))
            }
            // Each of these can be in `pg_temp`.
            Node::ViewStmt(_) | Node::CreateFunctionStmt(_) => {
                self.leaves([SessionEffect::Pins, SessionEffect::DefinesCode], Effect::Utility)
            }
            Node::CompositeTypeStmt(_) | Node::CreateEnumStmt(_) | Node::CreateDomainStmt(_) => {
                self.leaves([SessionEffect::Pins], Effect::Utility)
            }
            // The first has events, and the second may refuse a transaction block.
            Node::DropOwnedStmt(_) | Node::AlterDatabaseStmt(_) => {
                self.code |= Leaves::CHANGES_ROLES;
                Effect::Utility
            }
            Node::CreateSubscriptionStmt(_) => self.leaves(
                [SessionEffect::Unreplicated(Unreplicated::Subscription)],
                Effect::Utility,
            ),
            Node::CreateTableSpaceStmt(_) => {
                self.leaves([SessionEffect::Unreplicated(Unreplicated::Tablespace)], Effect::Utility)
            }
            Node::DropStmt(_) => self.leaves([SessionEffect::Unpins], Effect::Utility),
            Node::ClusterStmt(cluster) if cluster.indexname().is_some() => {
                self.leaves([SessionEffect::Maintenance, SessionEffect::MarksIndex], Effect::Utility)
            }
            Node::VacuumStmt(_) | Node::ClusterStmt(_) => self.leaves([SessionEffect::Maintenance], Effect::Utility),
            Node::ReindexStmt(reindex) if reindex.params().iter().any(|it| it.defname() == Some("tablespace")) => {
                self.leaves([SessionEffect::Unreplicated(Unreplicated::MovedIndex)], Effect::Utility)
            }
            Node::ReindexStmt(_) => {
                self.leaves([SessionEffect::Maintenance, SessionEffect::Reindexes], Effect::Utility)
            }
            _ => Effect::Utility,
        }
    }

    fn copy(&mut self, copy: &CopyStmt) -> Effect {
        if let Some(table) = copy.relation().and_then(RangeVar::relname) {
            self.uses(if copy.is_from { Use::Write } else { Use::Read }, table);
        }
        self.query(copy.where_clause());
        let is_export = !copy.is_from && copy.filename().is_none();
        match self.query(copy.query()) {
            Effect::Read | Effect::Local if is_export => Effect::Local,
            effect => effect.max(Effect::Utility),
        }
    }

    /// `EXECUTE` does not show what it sets.
    fn prepares(&mut self, query: Node<'_>) -> Effect {
        let before = self.verdict.session_effects.len();
        self.query(query);
        let sets = self.verdict.session_effects.drain(before..).any(|session_effect| {
            matches!(
                session_effect,
                SessionEffect::Set(_) | SessionEffect::SetByParameter(_) | SessionEffect::PinsForGood
            )
        });
        self.leaves(
            [
                if sets {
                    SessionEffect::PinsForGood
                } else {
                    SessionEffect::Pins
                },
                SessionEffect::Taint,
            ],
            Effect::Local,
        )
    }

    fn block(&mut self, block: &DoStmt) -> Effect {
        self.verdict.literals_matter = true;
        for source in block.args().iter().filter_map(|part| part.arg().as_str()) {
            let code = Code::scan(source);
            if let Some(tables) = &self.catalog.tables {
                self.seed = self.seed.and(seed_of(&code, &tables.seeds));
            }
            let named = code
                .uses
                .iter()
                .filter_map(|(how, name)| self.catalog.leaves(*how, name));
            self.code = named.fold(self.code | code.own | Leaves::UNKNOWN, |all, one| all | one);
            let customs = &mut self.verdict.customs;
            customs.reads.add(&code.reads);
            customs
                .sets
                .add(&CustomNames::of(code.local_settings.iter().map(String::as_str)));
            let resets = code.resettable.into_iter().map(SessionEffect::MayReset);
            self.verdict.session_effects.extend(resets);
            self.verdict
                .session_effects
                .push(SessionEffect::Inspect(Suspicion::Unproven, Arc::new(code.settings)));
        }
        self.leaves([SessionEffect::Pins], Effect::Utility)
    }

    /// Notes the code behind a name that has to exist.
    pub(crate) fn uses(&mut self, how: Use, name: &str) {
        let known = self.catalog.leaves(how, name);
        self.code |= known.unwrap_or_default();
        if known.is_none() && how == Use::Read {
            self.verdict.session_effects.push(SessionEffect::MayReadUnlogged);
        }
        if known.is_none() || self.freshness == Freshness::Outdated {
            self.code |= match how {
                Use::Call if known.is_none_or(|leaves| leaves.has(Leaves::USER_CODE)) => {
                    self.verdict
                        .session_effects
                        .push(SessionEffect::CallsNew(name.to_owned()));
                    Leaves::UNKNOWN | Leaves::OPAQUE
                }
                Use::Write => Leaves::UNKNOWN | Leaves::DRAWS,
                Use::Call | Use::Read | Use::Implicit | Use::Login => Leaves::UNKNOWN,
            };
        }
    }

    /// A utility statement around a query.
    fn around(&mut self, query: Node<'_>) -> Effect {
        self.query(query).max(Effect::Utility)
    }

    pub(crate) fn creates(&mut self, relation: Option<&RangeVar>) -> Effect {
        self.leaves(
            relation.is_some_and(is_temporary).then_some(SessionEffect::Pins),
            Effect::Utility,
        )
    }
}
