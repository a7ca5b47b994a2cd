//! A role that has signed in, and what becomes of its sessions when it changes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use synapse_engine_identity::Origin;
use synapse_shard_control::{Answer, NodeRequest, Role};
use synapse_shard_relay::{Problem, Settings};

use crate::login::permitted;
use crate::pool::scram::{Key, Secret};
use crate::{Endpoint, lock};

/// What the sessions of one role share.
#[derive(Default)]
pub(crate) struct User {
    /// The key of the role's latest login.
    pub(crate) key: Mutex<Option<Key>>,
    /// What that login has found, and on which node.
    found: Mutex<Option<(Role, Origin)>>,
    /// Another role has its name now.
    pub(crate) is_replaced: AtomicBool,
    /// What servers have reported, by the startup message and the settings of a client.
    pub(crate) greetings: Mutex<Vec<([Settings; 2], Settings)>>,
}

impl User {
    /// Whether this holds for the role, as its latest login has found it.
    pub(crate) fn has(&self, property: impl FnOnce(&Role) -> bool) -> bool {
        lock(&self.found).as_ref().is_some_and(|(role, _)| property(role))
    }

    /// After a server has refused a session: how the role has changed since that signed in, if it has.
    pub(crate) async fn change(&self, endpoint: &Endpoint, name: &str) -> Option<Problem> {
        let (contact, report) = lock(&endpoint.cells).informant()?;
        let question = NodeRequest::Role(name.to_owned());
        let Answer::Role(role) = contact.ask_within(endpoint.config().failover_after, question).await? else {
            return None;
        };
        let secret = match permitted(name, role, &report.database) {
            Ok(role) => role.secret.as_deref().and_then(Secret::parse),
            Err(problem) => return Some(problem),
        };
        let key = lock(&self.key).clone()?;
        secret.is_none_or(|secret| !key.fits(&secret)).then(|| {
            let what = format!("the password of \"{name}\" has been set or has expired since this session signed in");
            Problem::new("28P01", what)
                .detail("The session needs another server connection, and the endpoint keeps no password.")
                .hint("Connect again.")
        })
    }

    /// Each node gives a role its own number. Between two nodes only the password tells.
    fn is(&self, role: &Role, node: Origin) -> bool {
        lock(&self.found).as_ref().is_none_or(|(before, at)| {
            if *at == node {
                before.number == role.number
            } else {
                before.secret == role.secret
            }
        })
    }
}

impl Endpoint {
    /// Notes a login. Earlier sessions get its key, unless they are of an earlier role with this name.
    pub(crate) fn signed_in(&self, name: &str, role: Role, node: Origin, key: Option<Key>) -> Arc<User> {
        let mut users = lock(&self.users);
        let user = users.entry(name.to_owned()).or_default();
        let is_outdated = |(before, _): &(Role, Origin)| before.revision != role.revision;
        let mut is_outdated = lock(&user.found).as_ref().is_some_and(is_outdated);
        if !user.is(&role, node) {
            std::mem::take(user).is_replaced.store(true, Ordering::Relaxed);
            let clients = self.clients.all().into_iter().map(|(client, ..)| client);
            for client in clients.filter(|client| *client.who.role == *name) {
                client.kill();
            }
            is_outdated = true;
        }
        if is_outdated {
            lock(&user.greetings).clear();
            self.update(|cells| cells.close_pools(|(_, role)| **role == *name));
        }
        // A login by a certificate has none.
        if key.is_some() {
            *lock(&user.key) = key;
        }
        *lock(&user.found) = Some((role, node));
        Arc::clone(user)
    }
}
