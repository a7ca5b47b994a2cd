//! Finds the first line that matches a client, and puts its verdict into words.

use std::io;
use std::net::IpAddr;

use if_addrs::IfAddr;
use synapse_engine_identity::NodeId;
use synapse_shard_control::{Admission, Applicant, Channel};
use synapse_wal_client::Endpoint;
use tokio::task::spawn_blocking;
use tokio_postgres::types::Type;

use super::rule::{Address, Client, Method, Rule, bytewise, is_within};
use crate::error::Error;
use crate::local::Local;

/// The server cuts the names of a startup message to this length.
const NAME_BYTES_MAX: usize = 63;
/// `pg_has_role` would take a superuser for a member of all roles.
const FACTS: &str = "SELECT ARRAY(WITH RECURSIVE groups (id) AS (SELECT oid FROM pg_roles WHERE rolname = $1 \
        UNION SELECT roleid FROM pg_auth_members JOIN groups ON member = id) SELECT pg_get_userbyid(id)::text FROM groups), \
    ARRAY(SELECT p FROM unnest($4) p WHERE $2 COLLATE \"C\" ~ p), ARRAY(SELECT p FROM unnest($4) p WHERE $3 COLLATE \"C\" ~ p)";

pub(super) async fn of(
    local: &Local,
    (rules, node): (&[Rule], NodeId),
    applicant: Applicant,
    address: IpAddr,
) -> Result<Admission, Error> {
    let Applicant {
        role,
        database,
        channel,
        ..
    } = applicant;
    let database = database.unwrap_or_else(|| local.shared.config.postgres.dsn.database().to_owned());
    let (client, mut place) = (client(local, rules, &role, &database).await?, Place::new(address));
    let mut method = None;
    for rule in rules.iter().filter(|rule| rule.fits(&client, &channel)) {
        method = match place.is_at(&rule.address, local).await? {
            Ok(false) => continue,
            Ok(true) => Some(rule.method.clone()),
            Err(unknown) => Some(Method::Unsupported(unknown)),
        };
        break;
    }
    let encryption = match channel {
        Channel::Clear => "no encryption",
        Channel::Encrypted | Channel::Certified(_) => "SSL encryption",
    };
    let address = place.address;
    let who = format!("host \"{address}\", user \"{role}\", database \"{database}\", {encryption}");
    let source = format!("The endpoint applies the pg_hba.conf of {node} to the address of its client.");
    let (why, hint) = match method {
        Some(Method::Admit {
            certificate: Some(wanted),
            ..
        }) if !wanted.is_shown(&channel, &role) => (
            format!("certificate authentication failed for user \"{role}\""),
            "It asks for a client certificate. Connect with sslcert and sslkey, and name their authority in [endpoint] client-ca.",
        ),
        Some(Method::Admit { password: true, .. }) => return Ok(Admission::WithPassword),
        Some(Method::Admit { password: false, .. }) => return Ok(Admission::Granted),
        Some(Method::Reject) => (
            format!("pg_hba.conf rejects connection for {who}"),
            "Change that file on all nodes, and reload them.",
        ),
        None => (
            format!("no pg_hba.conf entry for {who}"),
            "Add a line to that file on all nodes, and reload them.",
        ),
        Some(Method::Unsupported(what)) => (
            format!("the endpoint cannot check {what} in pg_hba.conf for {who}"),
            "Put a line with scram-sha-256 before it, or admit this client by [[endpoint.rules]] with ignore-pg-hba = true.",
        ),
    };
    let hint = format!("{source} {hint}");
    Ok(Admission::Refused { why, hint })
}

async fn client(local: &Local, rules: &[Rule], role: &str, database: &str) -> Result<Client, Error> {
    let cut = |name: &str| String::from_utf8_lossy(&name.as_bytes()[..name.len().min(NAME_BYTES_MAX)]).into_owned();
    let mut client = Client {
        role: cut(role),
        database: cut(database),
        ..Client::default()
    };
    if rules.iter().any(Rule::asks_server) {
        let patterns = Vec::from_iter(rules.iter().flat_map(Rule::patterns));
        let [role, database] = [&client.role, &client.database].map(|name| bytewise(name));
        let values = [
            (&client.role as _, Type::TEXT),
            (&role as _, Type::TEXT),
            (&database as _, Type::TEXT),
            (&patterns as _, Type::TEXT_ARRAY),
        ];
        let row = local.session().await?.query_typed_one(FACTS, &values).await?;
        (client.groups, client.role_patterns) = (row.try_get(0)?, row.try_get(1)?);
        client.database_patterns = row.try_get(2)?;
    }
    Ok(client)
}

/// Where a client is.
struct Place {
    address: IpAddr,
    /// Its host name, once a line has needed that.
    name: Option<Option<String>>,
}

impl Place {
    fn new(address: IpAddr) -> Place {
        Place {
            address: address.to_canonical(),
            name: None,
        }
    }

    /// The inner error names what this node cannot tell.
    async fn is_at(&mut self, wanted: &Address, local: &Local) -> Result<Result<bool, String>, Error> {
        let address = self.address;
        Ok(match wanted {
            Address::All => Ok(true),
            Address::Network(network, mask) => Ok(is_within(address, *network, *mask)),
            Address::SameHost => interfaces(local).map(|all| all.iter().any(|(own, _)| *own == address)),
            Address::SameNet => {
                interfaces(local).map(|all| all.iter().any(|(own, mask)| is_within(address, *own, *mask)))
            }
            Address::Host(wanted) => {
                if self.name.is_none() {
                    self.name = Some(spawn_blocking(move || name_of(address)).await.map_err(Error::Task)?);
                }
                let mut name = self.name.iter().flatten();
                Ok(name.any(|name| name == wanted || wanted.starts_with('.') && name.ends_with(wanted)))
            }
        })
    }
}

/// The addresses of the server's machine, with their masks.
fn interfaces(local: &Local) -> Result<Vec<(IpAddr, IpAddr)>, String> {
    let is_here = |server: &Endpoint| match server {
        Endpoint::Unix { .. } => true,
        Endpoint::Tcp { host, .. } => host == "localhost" || host.parse().is_ok_and(|it: IpAddr| it.is_loopback()),
    };
    let all = match local.shared.config.postgres.dsn.endpoints().iter().all(is_here) {
        true => if_addrs::get_if_addrs(),
        false => Err(io::Error::other("the server may be on another machine")),
    };
    let all = all.map_err(|error| format!("samehost and samenet ({error})"))?;
    let with_mask = |interface: if_addrs::Interface| match interface.addr {
        IfAddr::V4(it) => (it.ip.into(), it.netmask.into()),
        IfAddr::V6(it) => (it.ip.into(), it.netmask.into()),
    };
    Ok(all.into_iter().map(with_mask).collect())
}

/// As on the server, a name counts only if it leads back to the address, and a lookup that fails matches no line.
fn name_of(address: IpAddr) -> Option<String> {
    let name = dns_lookup::lookup_addr(&address).ok()?;
    let leads_back = dns_lookup::lookup_host(&name).ok()?.any(|it| it == address);
    leads_back.then(|| name.to_ascii_lowercase())
}
