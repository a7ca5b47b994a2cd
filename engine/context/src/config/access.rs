//! Who may use an endpoint from where.

use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;
use serde::de::Error;
use serde::{Deserialize, Deserializer};

use super::endpoint::{Auth, EndpointSection};

/// The names of an endpoint's console. Scripts that were written for PgBouncer use the second.
pub const CONSOLE: [&str; 2] = ["synapse_console", "pgbouncer"];

/// An address, or a range like `10.0.0.0/8`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct Network(IpNet);

impl TryFrom<String> for Network {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let network = IpNet::from_str(&text).or_else(|_| IpAddr::from_str(&text).map(IpNet::from));
        // No client would match an IPv4 address in IPv6's form.
        let network = network.ok().filter(|it| it.addr() == it.addr().to_canonical());
        network
            .map(Network)
            .ok_or_else(|| format!("{text:?}: expected an address, or a range like \"10.0.0.0/8\""))
    }
}

impl Network {
    /// An IPv4 client of an IPv6 socket counts by its own address.
    pub fn contains(self, address: IpAddr) -> bool {
        self.0.contains(&address.to_canonical())
    }
}

/// `[[endpoint.rules]]`. A list that is left out matches all.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Rule {
    /// The client's address.
    pub from: Option<Vec<Network>>,
    /// Its role.
    pub roles: Option<Vec<String>>,
    /// Its database.
    pub databases: Option<Vec<String>>,
    /// What it has to show.
    pub login: Login,
    /// Whether this rule decides alone. Otherwise `pg_hba.conf` has to admit the client too.
    #[serde(default)]
    pub ignore_pg_hba: bool,
}

impl Rule {
    /// The first rule that matches decides. If there are rules and none matches, the client is refused.
    pub fn of(rules: &[Rule], address: IpAddr, role: &str, database: &str) -> (Login, Hba) {
        let has =
            |names: &Option<Vec<String>>, name: &str| names.as_ref().is_none_or(|all| all.iter().any(|it| it == name));
        let matches = |rule: &&Rule| {
            let is_from = rule
                .from
                .as_ref()
                .is_none_or(|all| all.iter().any(|it| it.contains(address)));
            let is_console = CONSOLE.contains(&database) && CONSOLE.iter().any(|it| has(&rule.databases, it));
            is_from && has(&rule.roles, role) && (is_console || has(&rule.databases, database))
        };
        match rules.iter().find(matches) {
            Some(rule) if rule.ignore_pg_hba => (rule.login, Hba::Ignored),
            Some(rule) => (rule.login, Hba::Applies),
            None if rules.is_empty() => (Login::Password, Hba::Applies),
            None => (Login::Reject, Hba::Applies),
        }
    }

    /// Refuses what would silently mean something else than it seems to.
    pub(super) fn check(&self, auth: Auth) -> Result<(), &'static str> {
        if self.roles.iter().chain(&self.databases).flatten().any(|it| it == "all") {
            return Err("[[endpoint.rules]] has no key word \"all\"; hint: leave that list out, and it matches all");
        }
        match self.login {
            Login::Password | Login::Both if auth == Auth::Trust => {
                Err("[[endpoint.rules]] ask for a password, and auth = \"trust\" checks none; hint: remove auth")
            }
            Login::Password | Login::Both | Login::Certificate | Login::Reject => Ok(()),
        }
    }
}

/// A list that a template has left empty must not let everybody in.
pub(super) fn some_rules<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Rule>, D::Error> {
    let why = "the list is empty; hint: leave it out to let pg_hba.conf decide, or write [{ login = \"reject\" }]";
    let rules = Vec::deserialize(deserializer)?;
    Some(rules)
        .filter(|it| !it.is_empty())
        .ok_or_else(|| D::Error::custom(why))
}

/// `login`
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Login {
    /// Its password. Without rules, what `auth` asks for.
    Password,
    /// A certificate of `client-ca` whose common name is the role.
    Certificate,
    /// Both of them.
    Both,
    /// Nothing will do.
    Reject,
}

impl Login {
    /// Whether the client needs a certificate.
    pub const fn needs_certificate(self) -> bool {
        matches!(self, Login::Certificate | Login::Both)
    }
}

/// Whether `pg_hba.conf` has to admit a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Hba {
    Applies,
    Ignored,
}

impl EndpointSection {
    /// Whether clients of other machines can reach it, and none of them gets in without a line of `pg_hba.conf`.
    pub fn needs_remote_hba(&self) -> bool {
        let mut ports = self.listen.iter().chain(&self.read_listen);
        let is_on_network = ports.any(|it| !it.ip().is_loopback() || !self.proxy_from.is_empty());
        is_on_network && !self.rules.iter().any(|rule| rule.ignore_pg_hba)
    }
}
