//! Who may use an endpoint from where.

use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;
use serde::Deserialize;

/// An address, or a range like `10.0.0.0/8`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct Network(IpNet);

impl TryFrom<String> for Network {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let network = IpNet::from_str(&text).or_else(|_| IpAddr::from_str(&text).map(IpNet::from));
        network
            .map(Network)
            .map_err(|_| format!("{text:?}: expected an address, or a range like \"10.0.0.0/8\""))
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
}

/// `login`
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Login {
    /// What `auth` asks for.
    Password,
    /// A certificate of `client-ca` whose common name is the role.
    Certificate,
    /// Both of them.
    Both,
    /// Nothing will do.
    Reject,
}

impl Login {
    /// The first rule that matches decides. If there are rules and none matches, the client is refused.
    pub fn of(rules: &[Rule], address: IpAddr, role: &str, database: &str) -> Login {
        let has =
            |names: &Option<Vec<String>>, name: &str| names.as_ref().is_none_or(|all| all.iter().any(|it| it == name));
        let matches = |rule: &&Rule| {
            let is_from = rule
                .from
                .as_ref()
                .is_none_or(|all| all.iter().any(|it| it.contains(address)));
            is_from && has(&rule.roles, role) && has(&rule.databases, database)
        };
        match rules.iter().find(matches) {
            Some(rule) => rule.login,
            None if rules.is_empty() => Login::Password,
            None => Login::Reject,
        }
    }

    /// Whether the client needs a certificate.
    pub const fn needs_certificate(self) -> bool {
        matches!(self, Login::Certificate | Login::Both)
    }
}
