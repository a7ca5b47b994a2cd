//! Brings the roles. A managed server hides their passwords, so the operator has those in a file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context, bail, ensure};
use postgres_protocol::escape::{escape_identifier, escape_literal};
use postgres_protocol::password::scram_sha_256;
use synapse_engine_context::sql;
use synapse_engine_setup::Finding;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Row};

use super::named;
use super::source::Source;
use crate::server::ROLE;

/// Far more than the roles of any server need.
const FILE_BYTES_MAX: u64 = 16 << 20;
/// The roles with which a provider runs its servers. They come without a login, because objects may name them.
const ROLES: &str = "SELECT rolname::text, quote_ident(rolname), rolcanlogin, \
    rolsuper OR rolname ~ '^(rds(_|admin$|repladmin$|topmgr$)|cloudsql|alloydb|azure(_|su$)|replication$)', \
    rolvaliduntil < now() IS TRUE FROM pg_roles WHERE rolname !~ '^pg_' ORDER BY 1";

const COMMENTS: &str = "SELECT format('COMMENT ON %s %s IS %L', upper(type), identity, description) \
    FROM pg_shdescription, pg_identify_object(classoid, objoid, 0) \
    WHERE type = 'role' AND name !~ '^pg_' OR (type, identity) = ('database', quote_ident(current_database()))";

/// The roles of the new server, and whether an import leaves them as they are.
const PRESENT: &str = "SELECT rolname::text, rolsuper OR rolname = $1 FROM pg_roles";
/// What no fact has a statement for.
const LIMIT: &str = "SELECT format('ALTER DATABASE %I CONNECTION LIMIT %s', datname, datconnlimit) FROM pg_database \
    WHERE datname = current_database()";
/// The new server may lack a parameter. `ALTER SYSTEM` is more than an application needs.
const PARAMETERS: &str = "SELECT format('DO %L', format( \
        'BEGIN GRANT SET ON PARAMETER %I TO %s %s; EXCEPTION WHEN invalid_name OR undefined_object THEN END', parname, \
        coalesce(nullif(grantee, 0)::regrole::text, 'PUBLIC'), CASE WHEN is_grantable THEN 'WITH GRANT OPTION' END)) \
    FROM pg_parameter_acl, aclexplode(paracl) WHERE privilege_type = 'SET'";

/// By role. An empty one says that the role is not to sign in.
#[derive(Default, PartialEq, derive_more::Debug)]
#[debug("{} passwords", _0.len())]
pub(super) struct Passwords(BTreeMap<String, String>);

impl Passwords {
    pub(super) fn read(path: &Path) -> anyhow::Result<Passwords> {
        let read = || {
            ensure!(
                std::fs::metadata(path)?.len() <= FILE_BYTES_MAX,
                "it has more than 16 MB"
            );
            Passwords::parse(&std::fs::read_to_string(path)?)
        };
        read().with_context(|| format!("cannot read {}", path.display()))
    }

    /// No error quotes a line.
    fn parse(text: &str) -> anyhow::Result<Passwords> {
        let mut all = BTreeMap::new();
        for (index, line) in text.trim_start_matches('\u{feff}').lines().enumerate() {
            if line.trim().is_empty() || line.starts_with('#') {
                continue;
            }
            // As in .pgpass, a backslash keeps a colon in the name.
            let colon = line.match_indices(':').find(|it| !line[..it.0].ends_with('\\'));
            let pair = colon.map(|(at, _)| (&line[..at], &line[at + 1..]));
            let pair = pair.filter(|_| !line.contains(char::is_control));
            let Some((role, password)) = pair.filter(|it| !it.0.trim().is_empty()) else {
                bail!("line {} is not like ROLE:PASSWORD", index + 1);
            };
            let earlier = all.insert(role.trim().replace("\\:", ":"), password.to_owned());
            ensure!(earlier.is_none(), "line {} repeats a role", index + 1);
        }
        Ok(Passwords(all))
    }
}

/// What the new server gets of roles, and of the database's owner, settings and grants.
#[derive(Default)]
pub(super) struct Roles {
    pub(super) findings: Vec<Finding>,
    /// They have hashes of passwords.
    pub(super) statements: Vec<String>,
}

impl Roles {
    pub(super) async fn look(source: &Source, target: &Client, mut passwords: Passwords) -> anyhow::Result<Roles> {
        let mut it = Roles::default();
        let present = target.query(PRESENT, &[&ROLE]).await?;
        let present = BTreeMap::<String, bool>::from_iter(present.iter().map(|row| (row.get(0), row.get(1))));
        if let Some(own) = source.dsn.password()? {
            let entry = passwords.0.entry(source.dsn.user().to_owned());
            entry.or_insert_with(|| own.expose().to_owned());
        }
        let (mut lacking, mut wrong, mut kept) = (Vec::new(), Vec::new(), Vec::new());
        // By the name that facts have: whether the role gets the source's attributes, and whether it is the provider's.
        let mut kinds = BTreeMap::new();
        for row in source.client.query(ROLES, &[]).await? {
            let (name, can_login, is_provider): (String, bool, bool) = (row.get(0), row.get(2), row.get(3));
            let (password, is_kept) = (passwords.0.remove(&name), present.get(&name) == Some(&true));
            kinds.insert(format!("role {}", row.get::<_, &str>(1)), (!is_kept, is_provider));
            if is_kept {
                kept.extend((can_login && !is_provider).then_some(name));
                continue;
            }
            let verb = if present.contains_key(&name) { "ALTER" } else { "CREATE" };
            let mut create = format!("{verb} ROLE {}", escape_identifier(&name));
            match password.filter(|_| can_login) {
                Some(password) if !password.is_empty() => {
                    let hash = escape_literal(&scram_sha_256(password.as_bytes()));
                    create += &format!(" LOGIN PASSWORD {hash}");
                    // The source refuses an expired password like a wrong one.
                    let is_wrong = !row.get::<_, bool>(4) && is_refused(source, &name, &password).await?;
                    wrong.extend(is_wrong.then_some(name));
                }
                None if can_login && !is_provider => lacking.push(name),
                Some(_) | None => create += " NOLOGIN",
            }
            it.statements.push(create);
        }
        let (ours, theirs) = (facts(target).await?, facts(&source.client).await?);
        it.statements.extend(settings(source, &theirs, &kinds).await?);
        let unknown = Vec::from_iter(passwords.0.into_keys());
        let obstacles = [
            (
                lacking,
                "these roles can sign in, and their passwords are hidden",
                "give --passwords a line ROLE:PASSWORD for each, or ROLE: for one that is not to sign in",
            ),
            (
                wrong,
                "the source refuses the passwords of these roles",
                "correct them in --passwords",
            ),
            (
                with_more(&ours, &theirs, &kinds),
                "these exist on the new server, with rights or settings that they lack on the source",
                "drop them on the new server",
            ),
            (
                unknown,
                "--passwords names roles that the source lacks",
                "correct their names",
            ),
        ];
        for (names, what, hint) in obstacles.into_iter().filter(|it| !it.0.is_empty()) {
            it.findings
                .push(Finding::unmet(format!("{what}: {}; hint: {hint}", named(&names))));
        }
        it.findings.extend((!kept.is_empty()).then(|| {
            Finding::warning(format!(
                "these roles exist on the new server, and keep their passwords and attributes there: {}; hint: an endpoint refuses \
                 a superuser from another machine, so give your applications another role",
                named(&kept)
            ))
        }));
        Ok(it)
    }
}

/// A wrong password would show only after the switch. Any other refusal says nothing about it.
async fn is_refused(source: &Source, role: &str, password: &str) -> anyhow::Result<bool> {
    let sql::Server { mut config, tls } = sql::Server::of(&source.dsn)?;
    let connected = config.user(role).password(password).connect(tls).await;
    Ok(connected.is_err_and(|error| error.code() == Some(&SqlState::INVALID_PASSWORD)))
}

async fn facts(client: &Client) -> anyhow::Result<Vec<Row>> {
    let facts = synapse_engine_setup::plain_facts();
    let facts = format!("SELECT * FROM ({facts}) AS it (object) WHERE object ~ '^(role |database$)'");
    Ok(client.query_typed(&facts, &[]).await?)
}

/// An earlier import leaves its roles behind, and they may have lost rights on the source since.
fn with_more(ours: &[Row], theirs: &[Row], kinds: &BTreeMap<String, (bool, bool)>) -> Vec<String> {
    let fact = |row: &Row| [0, 1, 2].map(|it| row.get::<_, String>(it));
    let theirs = BTreeSet::from_iter(theirs.iter().map(fact));
    let more = ours.iter().map(fact).filter(|it| !theirs.contains(it));
    let roles = BTreeSet::from_iter(more.map(|[object, ..]| object));
    Vec::from_iter(roles.into_iter().filter(|it| kinds.get(it) == Some(&(true, false))))
}

/// Attributes, memberships, settings and comments. No role gets more than the rights of an application.
async fn settings(
    source: &Source,
    facts: &[Row],
    kinds: &BTreeMap<String, (bool, bool)>,
) -> anyhow::Result<Vec<String>> {
    let database = escape_identifier(source.dsn.database());
    let (mut first, mut statements) = (
        vec![format!("REVOKE ALL ON DATABASE {database} FROM PUBLIC")],
        Vec::new(),
    );
    for row in facts {
        let (object, part, definition): (&str, &str, &str) = (row.get(0), row.get(1), row.get(2));
        if (object, part) == ("database", "owner") {
            first.push(format!("ALTER DATABASE {database} OWNER TO {definition}"));
        }
        let is_wanted = match kinds.get(object) {
            Some((_, true)) => false,
            Some(_) if part.starts_with("setting ") || part.starts_with("member of ") => true,
            Some((is_taken, _)) => *is_taken && !["", "LOGIN", "SUPERUSER", "REPLICATION"].contains(&part),
            None => true,
        };
        let statement = row.get::<_, Option<&str>>(4).filter(|_| is_wanted);
        statements.extend(statement.map(|it| it.replacen(":\"DBNAME\"", &database, 1)));
    }
    if sql::has_table(&source.client, "pg_parameter_acl").await? {
        statements.extend(source.names(PARAMETERS).await?);
    }
    Ok([
        first,
        statements,
        source.names(LIMIT).await?,
        source.names(COMMENTS).await?,
    ]
    .concat())
}

#[cfg(test)]
mod tests;
