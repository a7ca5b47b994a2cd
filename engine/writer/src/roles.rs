//! Roles: how they sign in, and passwords that follow the writer.
//!
//! An endpoint signs in with a key that fits one stored secret. The same password with another salt would fail after a failover.

pub(crate) mod alike;
pub(crate) mod hba;

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_failover::{DISK_TIMEOUT, POLL_TIMEOUT, witness};
use synapse_engine_identity::{Origin, VersionVector};
use synapse_shard_control::{Appended, Role};
use synapse_wal_retry::Failures;
use tokio::time::timeout;
use tokio_postgres::types::Type;

use crate::digest::digest;
use crate::error::Error;
use crate::host::FailoverHost;
use crate::local::Local;
use crate::messages::PeerRequest;

/// How many roles a warning names.
const NAMED_MAX: usize = 5;
/// `ALTER ROLE` fires no event.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// While changes of roles keep arriving, a comparison is repeated so often, and then left to the next one.
const COMPARISONS_MAX: usize = 3;

/// A reload counts for the revision, because `pg_hba.conf` may have changed.
const ROLE: &str = "SELECT CASE WHEN coalesce(rolvaliduntil > now(), true) THEN rolpassword END, \
    has_database_privilege(oid, current_database(), 'CONNECT'), rolsuper, \
    pg_has_role(oid, 'pg_monitor', 'USAGE'), pg_has_role(oid, 'pg_signal_backend', 'USAGE'), \
    concat(oid, rolsuper, pg_conf_load_time(), array(SELECT s.xmin FROM pg_db_role_setting s WHERE setrole IN (0, a.oid) ORDER BY setdatabase, setrole)), \
    oid, rolcanlogin, EXISTS (SELECT FROM pg_event_trigger WHERE evtevent = 'login' AND evtenabled <> 'D'), \
    (SELECT c ILIKE '%=remote_apply' FROM pg_db_role_setting, unnest(setconfig) c \
      WHERE setrole IN (0, a.oid) AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database())) \
        AND starts_with(c, 'synchronous_commit=') ORDER BY setrole DESC, setdatabase DESC LIMIT 1) IS TRUE, \
    array(SELECT lower(split_part(c, '=', 1)) FROM pg_db_role_setting, unnest(setconfig) c \
      WHERE setrole IN (0, a.oid) AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))) \
    FROM pg_authid a WHERE rolname = $1";
const PASSWORDS: &str = "SELECT rolname::text, rolpassword, coalesce(rolvaliduntil, 'infinity')::text, rolcanlogin, \
    (extract(epoch FROM pg_xact_commit_timestamp(xmin)) * 1000000)::int8 FROM pg_authid \
    WHERE rolname !~ '^pg_' AND (NOT (rolsuper OR rolreplication) OR rolsuper AND $1)";
/// The schema of the last release lacks the function.
const KNOWS_NAMES: &str = "SELECT to_regproc('synapse.role_names') IS NOT NULL";
const NAMES: &str = "SELECT mark, unsent FROM synapse.role_names()";
const NAMES_OF_LAST_RELEASE: &str = "SELECT array_agg((oid, rolname) ORDER BY oid)::text FROM pg_authid";

/// By role: the secret, until when it is valid, and whether the role may sign in.
pub(crate) type Passwords = BTreeMap<String, (Option<String>, String, bool)>;
/// When each role was changed last, as far as the server remembers.
pub(crate) type Changed = BTreeMap<String, Option<i64>>;

/// Gives this node's roles the writer's passwords, and knows from where they may sign in.
#[derive(Debug, Default)]
pub(crate) struct Roles {
    /// Roles that can sign in on the writer, and not in the same way here.
    odd: Mutex<Vec<String>>,
    /// On the writer: a digest of the roles' names, and a position from which on they have them.
    named: Mutex<Option<(u64, VersionVector)>>,
    pub(crate) hba: hba::Hba,
}

impl Roles {
    pub(crate) fn warning(&self) -> Option<String> {
        let odd = self.odd.lock().expect(UNPOISONED);
        odd.chunks(NAMED_MAX).next().map(|named| {
            format!(
                "roles that are missing here, or have another stored password than on the writer, cannot use this node through an endpoint: {}; hint: create them, and copy rolpassword from the writer's pg_authid",
                named.join(", ")
            )
        })
    }

    pub(crate) async fn follow_passwords(&self, host: &FailoverHost) {
        let mut failures = Failures::to("compare the passwords with the writer's").if_lasting();
        loop {
            if let Some(writer) = witness::lease(host).and_then(|lease| lease.holder) {
                failures.note(self.take_passwords(host, writer).await);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub(crate) async fn take_passwords(&self, host: &FailoverHost, writer: Origin) -> Result<(), Error> {
        let odd = compare_passwords(host, writer).await?;
        *self.odd.lock().expect(UNPOISONED) = odd;
        Ok(())
    }

    /// The position stays while the names do, so that a new password waits for no link or capture that is behind.
    async fn named_at(&self, host: &FailoverHost, names: u64) -> Result<VersionVector, Error> {
        let named = self.named.lock().expect(UNPOISONED).clone();
        if let Some((_, position)) = named.filter(|(known, _)| *known == names) {
            return Ok(host.positions.without_past(position.iter()));
        }
        let position = timeout(POLL_TIMEOUT, host.positions.committed()).await;
        let position = position.map_err(|_| Error::NamesOnTheirWay)??;
        *self.named.lock().expect(UNPOISONED) = Some((names, position.clone()));
        Ok(position)
    }
}

pub(crate) async fn role(local: &Local, name: &str) -> Result<Option<Role>, Error> {
    let Some(row) = local.rows(ROLE, &[(&name, Type::TEXT)]).await?.pop() else {
        return Ok(None);
    };
    Ok(Some(Role {
        secret: row.try_get(0)?,
        may_connect: row.try_get(1)?,
        superuser: row.try_get(2)?,
        monitors: row.try_get(3)?,
        signals: row.try_get(4)?,
        revision: row.try_get(5)?,
        number: row.try_get(6)?,
        may_log_in: row.try_get(7)?,
        has_login_trigger: Appended(row.try_get(8)?),
        awaits_apply: Appended(row.try_get(9)?),
        own_settings: Appended(row.try_get(10)?),
    }))
}

pub(crate) async fn passwords(local: &Local) -> Result<(Passwords, Changed), Error> {
    let rows = local.rows(PASSWORDS, &[(&local.config.superusers, Type::BOOL)]).await?;
    rows.iter()
        .map(|row| {
            Ok((
                (row.try_get(0)?, (row.try_get(1)?, row.try_get(2)?, row.try_get(3)?)),
                (row.try_get(0)?, row.try_get(4)?),
            ))
        })
        .collect()
}

/// The writer's passwords unless they have this digest, and then a position from which on the roles have these names.
type NewPasswords = (Option<Passwords>, Appended<VersionVector>);

pub(crate) async fn passwords_unless(host: &FailoverHost, known: u64) -> Result<NewPasswords, Error> {
    let gate = host.local.gates.writer().ok_or(Error::NotWriter)?;
    let (mut own, _) = passwords(&host.local).await?;
    let differs = digest(&own) != known;
    // Read after the passwords, so that the position is behind each rename that they show.
    let (mark, unsent) = names(&host.local).await?;
    let term = gate.state().map(|state| state.id);
    let position = host.roles.named_at(host, digest(&(term, mark, &unsent))).await;
    if !differs {
        // The position is only noted for later, and the next question tries again.
        return Ok(NewPasswords::default());
    }
    own.retain(|role, _| !unsent.contains(role));
    Ok((Some(own), Appended(position?)))
}

/// A text that changes with each role's name, and the names that the peers cannot know yet.
async fn names(local: &Local) -> Result<(String, Vec<String>), Error> {
    if !local.value(KNOWS_NAMES).await? {
        return Ok((local.value(NAMES_OF_LAST_RELEASE).await?, Vec::new()));
    }
    let row = local.session().await?.query_typed_one(NAMES, &[]).await?;
    Ok((row.try_get(0)?, row.try_get(1)?))
}

/// Returns the roles that still differ.
async fn compare_passwords(host: &FailoverHost, writer: Origin) -> Result<Vec<String>, Error> {
    let local = &*host.local;
    if writer == local.shared.me || !local.has_endpoint() {
        return Ok(Vec::new());
    }
    let (mut own, _) = passwords(local).await?;
    for _ in 0..COMPARISONS_MAX {
        let request = PeerRequest::Passwords(digest(&own));
        let answer: NewPasswords = host
            .ask(writer, &request, DISK_TIMEOUT)
            .await
            .map_err(Error::Protocol)?;
        let (Some(theirs), Appended(position)) = answer else {
            break;
        };
        // Passwords go by name, so a rename that is still on its way would give one to the wrong role.
        if !host.positions.has_applied(&position, POLL_TIMEOUT).await {
            return Err(Error::NamesOnTheirWay);
        }
        let before = std::mem::replace(&mut own, passwords(local).await?.0);
        if before == own {
            return set_passwords(local, &own, theirs, writer).await;
        }
    }
    Ok(Vec::new())
}

/// A successor that has been away must not bring old passwords back.
pub(crate) async fn inherit_passwords(host: &FailoverHost, from: Origin) -> Result<(), Error> {
    let local = &*host.local;
    let asked = host.ask(
        from,
        &PeerRequest::DatedPasswords,
        local.config.failover_after.min(DISK_TIMEOUT),
    );
    let (mut theirs, their_times): (Passwords, Changed) = asked.await.map_err(Error::Protocol)?;
    let (own, times) = passwords(local).await?;
    theirs.retain(|role, _| their_times.get(role) > times.get(role));
    set_passwords(local, &own, theirs, from).await.map(drop)
}

async fn set_passwords(local: &Local, own: &Passwords, theirs: Passwords, from: Origin) -> Result<Vec<String>, Error> {
    let (session, mut odd) = (local.session().await?, Vec::new());
    for (role, (secret, until, login)) in theirs
        .into_iter()
        .filter(|(role, password)| own.get(role) != Some(password))
    {
        let follow = async {
            let sql = "SELECT synapse.follow_password($1, $2, $3, $4, $5)";
            let key = &local.shared.schema.key[..];
            let row = session.query_one(sql, &[&key, &role, &secret, &until, &login]).await;
            // `status` names the role.
            row.and_then(|row| row.try_get(0))
                .inspect_err(|error| tracing::debug!(%error, role, "cannot set a password"))
                .unwrap_or(false)
        };
        if local.config.follow_passwords && own.contains_key(&role) && follow.await {
            tracing::info!(role, from = %from.node, "took a role's password from another node");
        } else if login {
            odd.push(role.clone());
        }
    }
    Ok(odd)
}
