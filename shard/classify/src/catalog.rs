//! What a verdict needs of the server's catalogue.

use std::collections::HashMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use synapse_shard_sql::Tables;

use crate::reach::key;
use crate::released::{Suspects, if_sent};
use crate::{Code, Control, CustomNames, Effect, Leaves, Reach, SessionEffect, Suspicion, Unreplicated, Use};

/// Each node has its own values in these columns of a row.
pub(crate) const SYSTEM_COLUMNS: [&str; 6] = ["ctid", "xmin", "xmax", "cmin", "cmax", "tableoid"];

/// Functions and relations by their bare names. Of several with one name the worst counts, so `search_path` does not matter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Catalog {
    /// A function that is missing here may do anything.
    pub functions: HashMap<String, Function>,
    /// Relations for which a `SELECT` is more than a read: views that call volatile functions, and what only one node has.
    pub relations: HashMap<String, Effect>,
    suspects: Suspects,
    /// `None` from a node of version 0.1.0.
    #[serde(deserialize_with = "if_sent")]
    reach: Option<Reach>,
    /// `None` in a cluster of one cell.
    #[serde(deserialize_with = "if_sent")]
    pub tables: Option<Tables>,
    /// The [`Code::reads`] of all code. `None` from a node of the last release.
    #[serde(deserialize_with = "if_sent")]
    pub(crate) reads: Option<CustomNames>,
}

/// The condition that the row `r` of `pg_rewrite` answers a write with rows. No setting changes its meaning.
pub const ANSWERING_RULE: &str = "r.oid OPERATOR(pg_catalog.>=) '16384' AND r.ev_type OPERATOR(pg_catalog.<>) '1' \
    AND r.ev_action::pg_catalog.text OPERATOR(pg_catalog.~) '(^[(]|[}] )[{]QUERY :commandType 1 '";

/// Whether a catalogue still describes the server's code.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Freshness {
    /// No change is known.
    #[default]
    Current,
    /// Code has changed, so the catalogue proves nothing about a session's state.
    Outdated,
}

/// What the functions of one name do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Function {
    /// `STABLE` or `IMMUTABLE`.
    Stable,
    /// Volatile, and part of PostgreSQL.
    BuiltIn,
    /// The function is stable, and may read what only its node has.
    Local,
}

impl Catalog {
    /// Takes what each name can run.
    pub fn set_reach(&mut self, mut reach: Reach) {
        self.reads = Some(std::mem::take(&mut reach.reads));
        (self.suspects, self.reach) = (Suspects::of(&reach), Some(reach));
    }

    /// `None` if it does not know the name.
    pub(crate) fn leaves(&self, how: Use, name: &str) -> Option<Leaves> {
        match &self.reach {
            Some(reach) => reach.get(how, name),
            None => Some(self.suspects.get(how, name)),
        }
    }

    /// Whether any code sets or reads this custom setting.
    pub(crate) fn names_setting(&self, name: &str) -> bool {
        self.reach.as_ref().is_none_or(|reach| reach.settings.contains(name))
    }

    /// Whether a text that is not parsed has a name that pins.
    pub(crate) fn pins(&self, text: &[u8]) -> bool {
        let names = self.reach.iter().flat_map(|reach| &reach.names);
        let pinning = names.filter(|((_, name), leaves)| leaves.has(Leaves::PINS) && !name.is_empty());
        let mut spellings = pinning.flat_map(|((_, name), _)| [name.clone(), name.to_uppercase()]);
        spellings.any(|name| memchr::memmem::find(text, name.as_bytes()).is_some())
    }

    /// What other cells have to learn after such code.
    pub(crate) fn control(&self, leaves: Leaves) -> Option<Control> {
        let reach = self.reach.as_ref().filter(|_| leaves.has(Leaves::SETS_LOCALLY))?;
        Some(match leaves.has(Leaves::SETS_UNNAMED) {
            true => Control::SetsUnknown,
            false => Control::SetsByCode(Arc::clone(&reach.local_settings)),
        })
    }

    /// The custom settings that such code may set for its transaction. The relay asks the server for the others.
    pub(crate) fn sets_locally(&self, leaves: Leaves) -> CustomNames {
        match &self.reach {
            Some(_) if leaves.has(Leaves::SETS_UNNAMED) => CustomNames::Any,
            Some(reach) if leaves.has(Leaves::SETS_LOCALLY) => {
                CustomNames::of(reach.local_settings.iter().map(String::as_str))
            }
            Some(_) | None => CustomNames::None,
        }
    }

    /// What the relay has to do about such code.
    pub(crate) fn session_effects(&self, leaves: Leaves) -> Vec<SessionEffect> {
        let settings = || match &self.reach {
            Some(reach) => Arc::clone(&reach.settings),
            None => Arc::new(self.suspects.settings()),
        };
        let may_discard = self.reach.as_ref().is_some_and(|reach| !reach.has_cached_sequence);
        let discards = may_discard.then_some((Leaves::DRAWS, SessionEffect::DrawsOwn));
        let all = [
            (Leaves::PINS, SessionEffect::PinsForGood),
            (Leaves::USER_CODE, SessionEffect::Taint),
            (Leaves::IMMUTABLE | Leaves::READS_SESSION, SessionEffect::TaintsPlans),
            (Leaves::HOLDS, SessionEffect::Pins),
            (
                Leaves::UNEXAMINED,
                SessionEffect::Inspect(Suspicion::Unproven, settings()),
            ),
            (Leaves::SETS, SessionEffect::Inspect(Suspicion::Sets, settings())),
            (Leaves::OPAQUE, SessionEffect::Inspect(Suspicion::Opaque, settings())),
            (Leaves::UNKNOWN, SessionEffect::NewCode),
            (Leaves::REINTERPRETS, SessionEffect::Reinterprets),
            (Leaves::RESETS, SessionEffect::ResetsMidway(None)),
            (Leaves::BINDS_TYPES, SessionEffect::BindsTypes),
            (Leaves::WRITES_LARGE_OBJECT, SessionEffect::WritesLargeObject),
            (Leaves::CHANGES_ROLES, SessionEffect::ChangesRoles),
            (Leaves::MOVES_SEQUENCE, SessionEffect::MovesSequence),
            (Leaves::LOCKS, SessionEffect::LocksUntilCommit),
            (Leaves::TRUNCATES, SessionEffect::Truncates),
            (Leaves::MARKS_INDEX, SessionEffect::MarksIndex),
            (
                Leaves::EXPLAINS_TABLE,
                SessionEffect::Unreplicated(Unreplicated::ExplainedTable),
            ),
            (Leaves::DRAWS, SessionEffect::Draws),
            (Leaves::READS_LAST_VALUE, SessionEffect::LastValue),
            (Leaves::CREATES_SLOT, SessionEffect::CreatesSlot),
            (Leaves::UNLOGGED, SessionEffect::ReadsUnlogged),
        ];
        let has_unlogged = self
            .leaves(Use::Login, "any table")
            .is_some_and(|it| it.has(Leaves::UNLOGGED));
        let by_dynamic_sql = has_unlogged.then_some((Leaves::UNREAD, SessionEffect::MayReadUnlogged));
        let all = all.into_iter().chain(discards).chain(by_dynamic_sql);
        let resettable = self.reach.iter().filter(|_| leaves.has(Leaves::MAY_RESET));
        let resets = resettable.flat_map(|reach| reach.resettable.iter().cloned().map(SessionEffect::MayReset));
        all.filter_map(|(these, session_effect)| leaves.has(these).then_some(session_effect))
            .chain(resets)
            .collect()
    }

    /// Marks all that reads what only one node has, also through others. `readers`: functions, views and tables with
    /// policies, each with the code that a `SELECT` of it runs.
    pub fn follow_local(&mut self, readers: &[(String, Code)]) {
        let mut users = HashMap::<&str, Vec<&str>>::new();
        for (user, code) in readers {
            code.uses
                .iter()
                .for_each(|(_, name)| users.entry(name).or_default().push(user));
        }
        // Dynamic SQL may read anything.
        let is_of_node = |name: &&str| name.starts_with("pg_") || *name == "execute" || SYSTEM_COLUMNS.contains(name);
        let of_node = users.keys().copied().filter(is_of_node);
        let known = self.relations.keys().map(String::as_str);
        let mut open: Vec<String> = of_node.chain(known).map(key).collect();
        while let Some(name) = open.pop() {
            for user in users.remove(name.as_str()).unwrap_or_default() {
                match self.functions.get_mut(user) {
                    Some(function @ Function::Stable) => *function = Function::Local,
                    Some(Function::BuiltIn | Function::Local) | None => {}
                }
                self.relations.entry(user.to_owned()).or_insert(Effect::Local);
                open.push(key(user));
            }
        }
    }
}
