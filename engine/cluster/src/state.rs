//! The state that the commands lead to.

mod endpoints;
mod homes;
mod members;
mod regions;
mod turns;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use synapse_engine_identity::{CellName, NodeId, Origin};
use synapse_engine_replication::Members;
use synapse_wal_types::Lsn;

use crate::terms::Terms;
use crate::{Authority, Command, Lease, LeaseName, Profile, Refusal, Token, TokenDigest, Trust};
pub use endpoints::{EndpointCertificate, Endpoints};
pub use homes::{Homes, Residency};
pub use regions::{Location, Loss};
pub use turns::{TurnCommit, TurnRecord};

/// What the nodes of a cluster agree on. It is a function of the commands alone.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct State {
    /// Of `main`, like `terms`.
    members: Members,
    places: u16,
    profiles: BTreeMap<NodeId, Profile>,
    drained: BTreeSet<NodeId>,
    given_up: BTreeSet<Origin>,
    tokens: BTreeMap<TokenDigest, Token>,
    leases: BTreeMap<LeaseName, Lease>,
    settings: BTreeMap<String, String>,
    // Members of version 1 do not know this field. It is empty as long as there are any.
    #[serde(default, skip_serializing_if = "Trust::is_default")]
    trust: Trust,
    // The same holds for version 2.
    #[serde(default, skip_serializing_if = "Terms::is_empty")]
    terms: Terms,
    // And for version 3.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    cells: BTreeMap<CellName, Cell>,
}

/// Another cell than `main`.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Cell {
    members: Members,
    terms: Terms,
    /// Its writers draw ids in the windows of this place. It is never given again, because their rows may have moved.
    place: u16,
}

/// What became of a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reply {
    /// It has changed the state.
    Changed,
    /// The state was as it asks already.
    Unchanged,
    /// It was refused, and has changed nothing.
    Refused(Refusal),
}

impl Reply {
    /// Why the command was refused, if it was.
    #[must_use]
    pub fn refusal(self) -> Option<Refusal> {
        match self {
            Reply::Refused(refusal) => Some(refusal),
            Reply::Changed | Reply::Unchanged => None,
        }
    }
}

impl State {
    /// Whether the cluster has been founded.
    #[must_use]
    pub fn is_founded(&self) -> bool {
        self.members.count() > 0
    }

    /// How a member describes itself.
    #[must_use]
    pub fn profile(&self, node: NodeId) -> Option<&Profile> {
        self.profiles.get(&node)
    }

    /// Whether applications are sent to other members than this one.
    #[must_use]
    pub fn is_drained(&self, node: NodeId) -> bool {
        self.drained.contains(&node)
    }

    /// The nodes that were given up, and have not come back.
    pub fn given_up(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.given_up.iter().map(|origin| origin.node)
    }

    /// Whether the others have given this node up, because it was away for too long.
    #[must_use]
    pub fn was_given_up(&self, node: Origin) -> bool {
        self.given_up.contains(&node)
    }

    /// The tokens with which nodes may join.
    pub fn tokens(&self) -> impl Iterator<Item = (&TokenDigest, &Token)> + '_ {
        self.tokens.iter()
    }

    /// A lease, if anybody has ever held it.
    #[must_use]
    pub fn lease(&self, name: &LeaseName) -> Option<&Lease> {
        self.leases.get(name)
    }

    /// A setting. `None` if it has its default.
    #[must_use]
    pub fn setting(&self, name: &str) -> Option<&str> {
        self.settings.get(name).map(String::as_str)
    }

    /// The settings whose names begin so, each with the rest of its name.
    pub fn settings_below<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
        let all = self.settings.iter();
        all.filter_map(move |(name, value)| Some((name.strip_prefix(prefix)?, value.as_str())))
    }

    /// The homes of shards, and whether these are there.
    #[must_use]
    pub const fn residency(&self) -> Residency<'_> {
        Residency(self)
    }

    /// Authorities and certificates.
    #[must_use]
    pub const fn trust(&self) -> &Trust {
        &self.trust
    }

    /// The authority that issues certificates: the last one that all members trust.
    #[must_use]
    pub fn issuing(&self) -> Option<&Authority> {
        self.trust.issuing(&self.names())
    }

    /// The version of the commands that every member knows.
    #[must_use]
    pub fn commands(&self) -> u16 {
        let known = self.profiles.values().map(|profile| profile.commands);
        known.min().unwrap_or(Command::VERSION)
    }

    /// Applies a command.
    pub fn apply(&mut self, command: &Command) -> Reply {
        match self.try_apply(command) {
            Ok(true) => Reply::Changed,
            Ok(false) => Reply::Unchanged,
            Err(refusal) => Reply::Refused(refusal),
        }
    }

    fn try_apply(&mut self, command: &Command) -> Result<bool, Refusal> {
        match command {
            Command::Found(founding) => self.found(founding),
            Command::Member(change) => self.change_members(change),
            Command::Describe { node, profile } => {
                let cell = self.member(*node)?;
                let before = self.profiles.insert(*node, profile.clone());
                self.cell_mut(cell).0.locate(*node, &profile.address);
                Ok(before.as_ref() != Some(profile))
            }
            Command::GiveUp(node) => {
                let changed = self.remove(*node)?;
                if changed {
                    self.given_up.insert(*node);
                }
                Ok(changed)
            }
            Command::Drain { node, drained } => {
                self.member(*node)?;
                Ok(if *drained {
                    self.drained.insert(*node)
                } else {
                    self.drained.remove(node)
                })
            }
            Command::AddToken { digest, token } => {
                let new = !self.tokens.contains_key(digest);
                self.tokens.entry(digest.clone()).or_insert_with(|| token.clone());
                Ok(new)
            }
            Command::DropToken { digest } => Ok(self.tokens.remove(digest).is_some()),
            Command::Enroll { digest, node, at } => self.enroll(digest, *node, *at),
            Command::TakeLease {
                lease,
                by,
                seen,
                valid_ms,
            } => self.take_lease(lease, *by, *seen, *valid_ms),
            Command::RenewLease { lease, epoch, renewal } => {
                let held = self.held(lease, *epoch)?;
                let next = *renewal == held.renewals + 1;
                held.renewals += u64::from(next);
                Ok(next)
            }
            Command::ReleaseLease { lease, epoch } => {
                self.held(lease, *epoch)?.holder = None;
                Ok(true)
            }
            Command::Set { name, value } => Ok(self.set(name, value.as_ref())),
            Command::AddAuthority { authority, after } => self.trust.add(authority, *after),
            Command::Certify { node, now, at } => {
                self.member(*node)?;
                Ok(self.trust.certify(*node, now, *at, &self.names()))
            }
            Command::Renew { node } => {
                self.member(*node)?;
                self.trust.renew(*node)
            }
            Command::Revoke {
                certificate,
                expires_at,
            } => Ok(self.trust.revoke(*certificate, *expires_at)),
            Command::BeginTerm {
                lease,
                epoch,
                inherited,
            } => self.begin_term(lease, *epoch, *inherited),
            Command::JoinCell { node, cell } => self.join(*node, *cell, self.places),
            Command::JoinWithoutRange { node, cell } => self.join(*node, *cell, self.places_for(*cell)),
            Command::BeginAgain { node, cell } => self.begin_again(*node, *cell),
        }
    }

    fn set(&mut self, name: &str, value: Option<&String>) -> bool {
        let before = match value {
            Some(value) => self.settings.insert(name.to_owned(), value.clone()),
            None => self.settings.remove(name),
        };
        before.as_ref() != value
    }

    fn enroll(&mut self, digest: &TokenDigest, node: Origin, at: u64) -> Result<bool, Refusal> {
        // Expired tokens are of no use to anybody.
        let expired = self.tokens.get(digest).is_some_and(|token| token.expires_at <= at);
        if expired {
            return Err(Refusal::TokenExpired);
        }
        let is_taken = self.cell_of(node.node).is_some();
        let token = self.tokens.get_mut(digest).ok_or(Refusal::NoToken)?;
        if let Some(name) = token.node.filter(|name| *name != node.node) {
            return Err(Refusal::TokenFor(name));
        }
        match token.used_by {
            Some(user) if user == node => return Ok(false),
            Some(user) => return Err(Refusal::TokenUsed(user)),
            None => {}
        }
        // With a token for the name of a member, that member is replaced.
        if token.node.is_none() && is_taken {
            return Err(Refusal::NameTaken(node.node));
        }
        token.used_by = Some(node);
        Ok(true)
    }
}

/// Leases.
impl State {
    fn take_lease(
        &mut self,
        name: &LeaseName,
        by: Origin,
        seen: Option<(u64, u64)>,
        valid_ms: u32,
    ) -> Result<bool, Refusal> {
        if !self.members(name.cell()).contains(by) {
            return Err(Refusal::NotMember(by.node));
        }
        let now = self.leases.get(name);
        if now.map(|lease| (lease.epoch, lease.renewals)) != seen {
            let holder = now.and_then(|lease| lease.holder);
            return Err(Refusal::LeaseHeld {
                lease: name.clone(),
                holder,
            });
        }
        let lease = Lease {
            holder: Some(by),
            epoch: seen.map_or(1, |(epoch, _)| epoch + 1),
            renewals: 0,
            valid_ms,
        };
        self.leases.insert(name.clone(), lease);
        Ok(true)
    }

    fn begin_term(&mut self, name: &LeaseName, epoch: u64, inherited: Lsn) -> Result<bool, Refusal> {
        let writer = self
            .held(name, epoch)?
            .holder
            .expect("a lease that is held has a holder");
        if !self.members(name.cell()).contains(writer) {
            return Err(Refusal::NotMember(writer.node));
        }
        Ok(self.cell_mut(name.cell()).1.begin(epoch, writer, inherited))
    }

    /// The lease, if the holder with this epoch still has it.
    fn held(&mut self, name: &LeaseName, epoch: u64) -> Result<&mut Lease, Refusal> {
        let lease = self.leases.get_mut(name);
        let holder = lease.as_ref().and_then(|lease| lease.holder);
        lease
            .filter(|lease| lease.epoch == epoch && lease.holder.is_some())
            .ok_or_else(|| Refusal::LeaseHeld {
                lease: name.clone(),
                holder,
            })
    }
}

#[cfg(test)]
mod tests;
