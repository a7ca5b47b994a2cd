//! Roles: how they sign in, and passwords that follow the writer.
//!
//! An endpoint signs in with a key that fits one stored secret. The same password with another salt would fail after a failover.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::time::Duration;

use synapse_engine_failover::{DISK_TIMEOUT, witness};
use synapse_engine_identity::Origin;
use synapse_engine_local::error::Error;
use synapse_shard_gate::{Appended, Role};
use tokio_postgres::types::Type;

use crate::Writer;
use crate::failing::Failing;
use crate::messages::WriterRequest;

/// `ALTER ROLE` fires no event.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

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

/// By role: the secret, until when it is valid, and whether the role may sign in.
pub(crate) type Passwords = BTreeMap<String, (Option<String>, String, bool)>;
/// When each role was changed last, as far as the server remembers.
pub(crate) type Changed = BTreeMap<String, Option<i64>>;

/// Another build may compute another digest. It then only sends the list each time.
pub(crate) fn digest(value: &impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}

impl Writer {
    pub(crate) async fn role(&self, name: &str) -> Result<Option<Role>, Error> {
        let Some(row) = self
            .session()
            .await?
            .query_typed(ROLE, &[(&name, Type::TEXT)])
            .await?
            .pop()
        else {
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

    pub(crate) async fn passwords(&self) -> Result<(Passwords, Changed), Error> {
        let rows = self
            .session()
            .await?
            .query_typed(PASSWORDS, &[(&self.config.superusers, Type::BOOL)])
            .await?;
        rows.iter()
            .map(|row| {
                Ok((
                    (row.try_get(0)?, (row.try_get(1)?, row.try_get(2)?, row.try_get(3)?)),
                    (row.try_get(0)?, row.try_get(4)?),
                ))
            })
            .collect()
    }

    pub(crate) async fn passwords_unless(&self, known: u64) -> Result<Option<Passwords>, Error> {
        if self.write_gate().is_none() {
            return Err(Error::TryAgain("it is not the writer".to_owned()));
        }
        Ok(Some(self.passwords().await?.0).filter(|passwords| digest(passwords) != known))
    }

    pub(crate) async fn follow_passwords(&self) {
        let mut failing = Failing::default();
        loop {
            if let Some(writer) = witness::lease(self).and_then(|lease| lease.holder) {
                failing.note(
                    "compare the passwords with the writer's",
                    self.take_passwords(writer).await,
                );
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub(crate) async fn take_passwords(&self, writer: Origin) -> Result<(), Error> {
        let odd = self.compare_passwords(writer).await?;
        self.state().odd_roles = odd;
        Ok(())
    }

    /// Returns the roles that still differ.
    async fn compare_passwords(&self, writer: Origin) -> Result<Vec<String>, Error> {
        if writer == self.shared.me || self.shared.config.endpoint.is_none() {
            return Ok(Vec::new());
        }
        let (own, _) = self.passwords().await?;
        let theirs: Option<Passwords> = self
            .ask(writer, &WriterRequest::Passwords(digest(&own)), DISK_TIMEOUT)
            .await
            .map_err(|error| Error::TryAgain(error.to_string()))?;
        self.set_passwords(&own, theirs.unwrap_or_default(), writer).await
    }

    /// A successor that has been away must not bring old passwords back.
    pub(crate) async fn inherit_passwords(&self, from: Origin) -> Result<(), Error> {
        let asked = self.ask(
            from,
            &WriterRequest::DatedPasswords,
            self.config.failover_after.min(DISK_TIMEOUT),
        );
        let (mut theirs, their_times): (Passwords, Changed) =
            asked.await.map_err(|error| Error::TryAgain(error.to_string()))?;
        let (own, times) = self.passwords().await?;
        theirs.retain(|role, _| their_times.get(role) > times.get(role));
        self.set_passwords(&own, theirs, from).await.map(drop)
    }

    async fn set_passwords(&self, own: &Passwords, theirs: Passwords, from: Origin) -> Result<Vec<String>, Error> {
        let (session, mut odd) = (self.session().await?, Vec::new());
        for (role, (secret, until, login)) in theirs
            .into_iter()
            .filter(|(role, password)| own.get(role) != Some(password))
        {
            let follow = async {
                let row = session
                    .query_one(
                        "SELECT synapse.follow_password($1, $2, $3, $4, $5)",
                        &[&&self.shared.schema.key[..], &role, &secret, &until, &login],
                    )
                    .await;
                // `status` names the role.
                row.and_then(|row| row.try_get(0))
                    .inspect_err(|error| tracing::debug!(%error, role, "cannot set a password"))
                    .unwrap_or(false)
            };
            if self.config.follow_passwords && own.contains_key(&role) && follow.await {
                tracing::info!(role, from = %from.node, "took a role's password from another node");
            } else if login {
                odd.push(role.clone());
            }
        }
        Ok(odd)
    }
}
