//! The walk over one query or expression.

use std::collections::HashSet;

use pg_raw_parse::Node;
use pg_raw_parse::list::NodeList;
use pg_raw_parse::nodes::{FuncCall, RangeVar, SelectStmt};
use pg_raw_parse::raw::A_Expr_Kind;
use pg_raw_parse::walk::{Recurse, walk_manual};
use synapse_shard_sql::tree::{function_name, type_name};

use crate::catalog::SYSTEM_COLUMNS;
use crate::judge::Judge;
use crate::lookup::Lookup;
use crate::{Control, CustomNames, Effect, Function, Leaves, SessionEffect, Unreplicated, Use};

/// Volatile functions of PostgreSQL that change nothing.
const HARMLESS: [&str; 7] = [
    "random",
    "clock_timestamp",
    "timeofday",
    "gen_random_uuid",
    "uuidv4",
    "uuidv7",
    "pg_sleep",
];

/// The relations that a query names.
#[derive(Default)]
struct Named<'a> {
    read: HashSet<&'a str>,
    written: Vec<&'a RangeVar>,
    /// The names of its `WITH` queries.
    own: HashSet<&'a str>,
    uses_defaults: bool,
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "PostgreSQL has hundreds of kinds of nodes"
)]
impl Judge<'_> {
    /// Walks without recursion: `1+1+…` is as deep as it is long.
    pub(crate) fn query(&mut self, root: Node<'_>) -> Effect {
        if let Some((call, name)) = setting_by_row(root) {
            return self.set_config(call, Some(name));
        }
        let (mut effect, mut open) = (Effect::Read, vec![root]);
        let (mut lookup, mut named) = (Lookup::default(), Named::default());
        while let Some(node) = open.pop().filter(|_| self.nodes_left > 0) {
            match node {
                Node::None | Node::ReturningOption(_) => continue,
                // All targets of `SET (a, b) = …` share one source.
                Node::MultiAssignRef(target) if target.colno > 1 => continue,
                // The relations of `FOR UPDATE OF` are aliases.
                Node::LockingClause(_) => {
                    effect = effect.max(Effect::Write);
                    continue;
                }
                _ => self.nodes_left -= 1,
            }
            lookup.see(node);
            let own = self.node(node, &mut named);
            // Another part may have a greater effect, which hides this one.
            self.verdict.commits_rows |= own == Effect::Write;
            effect = effect.max(own);
            walk_manual::<()>(node, |child| {
                open.push(child);
                Recurse::no()
            });
        }
        if let session_effects @ [_, ..] = &lookup.session_effects()[..] {
            effect = self.leaves(session_effects.to_vec(), effect.max(Effect::Local));
        }
        self.relations(&named);
        self.may_use(Use::Implicit, "");
        self.verdict.commits_rows |= self.code.has(Leaves::WRITES);
        effect.max(if self.code.has(Leaves::WRITES) {
            Effect::Write
        } else if self.code.is_stateful() {
            Effect::Local
        } else {
            Effect::Read
        })
    }

    fn node<'a>(&mut self, node: Node<'a>, named: &mut Named<'a>) -> Effect {
        named.uses_defaults |= matches!(node, Node::InsertStmt(_) | Node::MergeStmt(_) | Node::SetToDefault(_));
        let mut writes = |target| {
            named.written.extend::<Option<&RangeVar>>(target);
            Effect::Write
        };
        match node {
            Node::UpdateStmt(update) if update.relation().and_then(RangeVar::relname) == Some("pg_settings") => {
                // Its rule answers with a row, in the simple protocol only.
                return self.leaves([SessionEffect::PinsForGood], Effect::Utility);
            }
            Node::InsertStmt(statement) => return writes(statement.relation()),
            Node::UpdateStmt(statement) => return writes(statement.relation()),
            Node::DeleteStmt(statement) => return writes(statement.relation()),
            Node::MergeStmt(statement) => return writes(statement.relation()),
            Node::IntoClause(into) => return self.creates(into.rel()),
            Node::FuncCall(call) => return self.call(call),
            Node::RangeVar(relation) => {
                named.read.extend(relation.relname());
                let lists = relation.relname() == Some("pg_prepared_statements");
                return self.leaves(lists.then_some(SessionEffect::ListsStatements), self.relation(relation));
            }
            Node::ColumnRef(column) => match column.fields().iter().next_back().and_then(Node::as_str) {
                Some(name) if SYSTEM_COLUMNS.contains(&name) => return Effect::Local,
                // `t.f` can mean `f(t)`.
                Some(name) if column.fields().len() > 1 => self.may_use(Use::Call, name),
                Some(_) | None => {}
            },
            // So can `(value).f`.
            Node::A_Indirection(value) => {
                for name in value.indirection().iter().filter_map(Node::as_str) {
                    self.may_use(Use::Call, name);
                }
            }
            Node::TypeName(of) => self.may_use(Use::Read, type_name(of).unwrap_or_default()),
            Node::CommonTableExpr(with) => named.own.extend(with.ctename()),
            Node::ParamRef(_) => self.verdict.has_parameters = true,
            _ => {}
        }
        Effect::Read
    }

    fn relations(&mut self, named: &Named<'_>) {
        for name in &named.read {
            if !named.own.contains(name) || self.catalog.leaves(Use::Read, name).is_some() {
                self.uses(Use::Read, name);
            }
        }
        let is_catalogue = |target: &&RangeVar| {
            let leaves = target.relname().and_then(|name| self.catalog.leaves(Use::Login, name));
            target.schemaname().is_none_or(|it| it == "pg_catalog")
                && leaves.is_some_and(|it| it.has(Leaves::CATALOGUE))
        };
        if named.written.iter().any(is_catalogue) {
            self.verdict
                .session_effects
                .push(SessionEffect::Unreplicated(Unreplicated::Catalogue));
        }
        for name in named.written.iter().filter_map(|target| target.relname()) {
            // An `UPDATE` of a table with a serial column draws nothing.
            if named.uses_defaults || self.catalog.leaves(Use::Write, name) != Some(Leaves::DRAWS) {
                self.uses(Use::Write, name);
            }
        }
    }

    /// Notes code that the query most likely does not run. That is no reason to pin it for good, or to refuse it.
    fn may_use(&mut self, how: Use, name: &str) {
        let leaves = self.catalog.leaves(how, name).unwrap_or_default();
        let lasting = Leaves::PINS | Leaves::RESETS | Leaves::MAY_RESET | Leaves::CHANGES_ROLES;
        self.code |=
            leaves.without(lasting | Leaves::WRITES_LARGE_OBJECT | Leaves::CREATES_SLOT | Leaves::EXPLAINS_TABLE);
    }

    fn relation(&self, relation: &RangeVar) -> Effect {
        let name = relation.relname().unwrap_or_default();
        let of_node =
            name.starts_with("pg_") || matches!(relation.schemaname(), Some("information_schema" | "synapse"));
        let known = self.catalog.relations.get(name).copied();
        known.unwrap_or(if of_node { Effect::Local } else { Effect::Read })
    }

    fn call(&mut self, call: &FuncCall) -> Effect {
        let name = function_name(call);
        let is_advisory = name.starts_with("pg_advisory_") || name.starts_with("pg_try_advisory_");
        let of_node = ["pg_", "txid_", "to_reg"].iter().any(|start| name.starts_with(start));
        let is_ours = call.funcname().iter().next().and_then(Node::as_str) == Some("synapse");
        // The catalogue has no code of ours. These leave nothing in the session.
        if is_ours && matches!(name, "new_key" | "new_uuid" | "shard_of") {
            return Effect::Read;
        }
        self.uses(Use::Call, name);
        self.verdict.takes_lock |= is_advisory;
        // A migration may have created it a moment ago.
        if self.catalog.leaves(Use::Call, name).is_none() && !is_ours {
            self.code |= Leaves::CHANGES_ROLES | Leaves::MOVES_SEQUENCE;
        } else if matches!(name, "nextval" | "setval") {
            self.code |= Leaves::MOVES_SEQUENCE;
        }
        if name == "current_setting" {
            (self.verdict.literals_matter, self.calls_current_setting) = (true, true);
            self.reads_setting(setting(call));
        }
        if !is_advisory {
            self.code |= Leaves::of_built_in(name);
        }
        match (name, self.catalog.functions.get(name)) {
            ("set_config", _) => self.set_config(call, setting(call)),
            ("pg_export_snapshot", _) => self.leaves([SessionEffect::SharesSnapshot], Effect::Local),
            ("pg_notify", _) => self.leaves([SessionEffect::Signals], Effect::Write),
            ("setseed" | "currval" | "lastval", _) => Effect::Local,
            _ if is_advisory && name.contains("_xact_") => {
                self.leaves([SessionEffect::LocksUntilCommit], Effect::Local)
            }
            _ if is_advisory && name.contains("_unlock") => {
                self.leaves([SessionEffect::Unpins, SessionEffect::Unlocks], Effect::Local)
            }
            _ if is_advisory => self.leaves([SessionEffect::Pins, SessionEffect::Locks], Effect::Local),
            (_, Some(Function::Local)) => Effect::Local,
            (_, Some(Function::Stable)) if of_node => Effect::Local,
            (_, Some(Function::Stable)) => Effect::Read,
            (_, Some(Function::BuiltIn)) if HARMLESS.contains(&name) => Effect::Read,
            // No rollback undoes `pg_terminate_backend`.
            (_, Some(Function::BuiltIn)) if of_node => Effect::Utility,
            (_, Some(Function::BuiltIn)) => Effect::Write,
            (_, None) => self.leaves([SessionEffect::Taint], Effect::Write),
        }
    }

    pub(crate) fn reads_setting(&mut self, name: Option<String>) {
        let unnamed = name.filter(|name| name.contains('.') && !self.catalog.names_setting(name));
        self.verdict
            .session_effects
            .extend(unnamed.map(SessionEffect::ReadsSetting));
    }

    fn set_config(&mut self, call: &FuncCall, name: Option<String>) -> Effect {
        let argument = |at| argument(call, at);
        self.verdict.literals_matter = true;
        self.changes(name.as_deref());
        let sets = name.as_deref().map_or(CustomNames::Any, |name| CustomNames::of([name]));
        self.verdict.customs.sets.add(&sets);
        self.controls(Some(match argument(0) {
            Some(Node::ParamRef(parameter)) => {
                usize::try_from(parameter.number - 1).map_or(Control::SetsUnknown, Control::SetsByParameter)
            }
            _ => name.clone().map_or(Control::SetsUnknown, Control::Sets),
        }));
        self.verdict.session_effects.extend(match argument(1) {
            Some(Node::A_Const(value)) => value.isnull.then(|| SessionEffect::ResetsMidway(name.clone())),
            Some(Node::ParamRef(value)) => {
                let at = usize::try_from(value.number - 1).ok();
                at.map(|at| SessionEffect::ResetsIfNull(at, name.clone()))
            }
            _ => Some(SessionEffect::MayReset(name.clone())),
        });
        if matches!(argument(2), Some(Node::A_Const(local)) if local.val().and_then(|value| value.bool_value()) == Some(true))
        {
            return Effect::Local;
        }
        let session_effect = match argument(0) {
            Some(Node::ParamRef(name)) => usize::try_from(name.number - 1).ok().map(SessionEffect::SetByParameter),
            _ => name.map(SessionEffect::Set),
        };
        self.leaves([session_effect.unwrap_or(SessionEffect::PinsForGood)], Effect::Local)
    }
}

fn argument(call: &FuncCall, at: usize) -> Option<Node<'_>> {
    let argument = call.args().get(at)?;
    Some(if let Node::TypeCast(cast) = argument {
        cast.arg()
    } else {
        argument
    })
}

/// The first argument, if it is a literal.
fn setting(call: &FuncCall) -> Option<String> {
    let Node::A_Const(name) = argument(call, 0)? else {
        return None;
    };
    Some(name.val()?.string_value()?.to_lowercase())
}

/// `SELECT set_config(name, …) FROM pg_settings WHERE name = '…'`. In that way `pg_dump` sets what a server may lack.
fn setting_by_row(root: Node<'_>) -> Option<(&FuncCall, String)> {
    let select = <&SelectStmt>::try_from(root).ok()?;
    let (Node::FuncCall(call), Node::RangeVar(table), Node::A_Expr(test)) = (
        select.target_list().first()?.val(),
        select.from_clause().first()?,
        select.where_clause(),
    ) else {
        return None;
    };
    let is = |words: &NodeList, word| words.iter().map(Node::as_str).eq([Some(word)]);
    let is_name = |node| matches!(node, Node::ColumnRef(column) if is(column.fields(), "name"));
    let others = [select.group_clause(), select.distinct_clause(), select.window_clause()];
    let tests = [select.having_clause(), select.limit_count(), select.limit_offset()];
    let fits = select.target_list().len() + select.from_clause().len() == 2
        && others.iter().all(|clause| clause.is_empty())
        && tests.iter().all(|test| matches!(test, Node::None))
        && select.sort_clause().is_empty()
        && select.with_clause().is_none()
        && select.into_clause().is_none()
        && is(call.funcname(), "set_config")
        && table.relname() == Some("pg_settings")
        && is_name(call.args().first()?)
        && call
            .args()
            .iter()
            .skip(1)
            .all(|argument| matches!(argument, Node::A_Const(_)))
        && test.kind == A_Expr_Kind::AEXPR_OP
        && is(test.name(), "=")
        && is_name(test.lexpr());
    let Node::A_Const(name) = test.rexpr() else { return None };
    fits.then_some((call, name.val()?.string_value()?.to_lowercase()))
}
