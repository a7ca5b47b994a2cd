//! One line of `pg_hba.conf`: whom it matches, and what it asks of them (`check_hba` in `libpq/hba.c`).
//!
//! The law **what is not known admits nobody**: a kind of line, a method or an option that is not listed here refuses each
//! client that the line may match.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use synapse_shard_control::Channel;

use super::words::{Files, Word, fields};

/// From this version on, a name that begins with a slash is a regular expression.
const PATTERNS_SINCE: i32 = 160_000;

/// A row of `synapse.hba_rules()` that has no error.
pub(super) struct Listed {
    pub(super) file: String,
    pub(super) line: usize,
    pub(super) kind: String,
    pub(super) databases: Vec<String>,
    pub(super) roles: Vec<String>,
    pub(super) address: Option<String>,
    pub(super) netmask: Option<String>,
    pub(super) method: String,
}

/// The settings on which the meaning of a line depends.
#[derive(Clone, Copy)]
pub(super) struct Server {
    pub(super) version: i32,
    /// It has `ssl_crl_file` or `ssl_crl_dir`.
    pub(super) revokes_certificates: bool,
}

#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
pub(super) struct Rule {
    /// `None` matches with and without TLS.
    tls: Option<bool>,
    databases: Vec<Name>,
    roles: Vec<Name>,
    pub(super) address: Address,
    pub(super) method: Method,
}

#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
enum Name {
    All,
    Exact(String),
    Pattern(String),
    /// `+role`
    MemberOf(String),
    SameUser,
    SameRole,
}

#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
pub(super) enum Address {
    All,
    /// With its mask.
    Network(IpAddr, IpAddr),
    SameHost,
    SameNet,
    /// A name, or the end of one if it begins with a dot.
    Host(String),
}

#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
pub(super) enum Method {
    Reject,
    Admit {
        password: bool,
        certificate: Option<Certificate>,
    },
    /// An endpoint cannot check this.
    Unsupported(String),
}

/// `clientcert`
#[derive(Clone, Copy, Debug, Hash, Serialize, Deserialize)]
pub(super) enum Certificate {
    Any,
    OfTheRole,
}

/// A client, with what only the server can say of it.
#[derive(Default)]
pub(super) struct Client {
    pub(super) role: String,
    pub(super) database: String,
    /// The role itself, and all of which it is a member.
    pub(super) groups: Vec<String>,
    /// The regular expressions that its role matches.
    pub(super) role_patterns: Vec<String>,
    /// Those that its database matches.
    pub(super) database_patterns: Vec<String>,
}

impl Rule {
    /// `None` for a line that no client of an endpoint matches.
    pub(super) fn of(listed: &Listed, files: &Files, server: Server) -> Option<Rule> {
        let tls = match listed.kind.as_str() {
            // An endpoint has neither a Unix socket nor GSSAPI encryption.
            "local" | "hostgssenc" => return None,
            "host" | "hostnogssenc" => None,
            "hostssl" => Some(true),
            "hostnossl" => Some(false),
            other => return Some(Rule::unsupported(format!("a line of the type {other}"))),
        };
        let fields = fields(files, &listed.file, listed.line).unwrap_or_default();
        let unread = || Some(Rule::unsupported(format!("line {}, which it cannot read", listed.line)));
        let [_, databases, roles, address, rest @ ..] = &fields[..] else {
            return unread();
        };
        let address = Address::of(listed, &address[0]);
        let Some(address) = address.filter(|_| agree(databases, &listed.databases) && agree(roles, &listed.roles))
        else {
            return unread();
        };
        let options = rest.iter().flatten().filter_map(|word| word.text.split_once('='));
        let rule = Rule {
            tls,
            databases: databases
                .iter()
                .filter_map(|it| Name::of_database(it, server))
                .collect(),
            roles: roles.iter().map(|it| Name::of_role(it, server)).collect(),
            address,
            method: Method::of(&listed.method, options, server),
        };
        Some(rule).filter(|rule| !rule.databases.is_empty())
    }

    /// It may match anybody.
    fn unsupported(what: String) -> Rule {
        Rule {
            tls: None,
            databases: vec![Name::All],
            roles: vec![Name::All],
            address: Address::All,
            method: Method::Unsupported(what),
        }
    }

    /// Whether it needs more of a [`Client`] than its names.
    pub(super) fn asks_server(&self) -> bool {
        let mut names = self.databases.iter().chain(&self.roles);
        names.any(|name| matches!(name, Name::Pattern(_) | Name::MemberOf(_) | Name::SameRole))
    }

    pub(super) fn patterns(&self) -> impl Iterator<Item = &str> {
        self.databases.iter().chain(&self.roles).filter_map(|name| match name {
            Name::Pattern(pattern) => Some(pattern.as_str()),
            Name::All | Name::Exact(_) | Name::MemberOf(_) | Name::SameUser | Name::SameRole => None,
        })
    }

    /// Whether it matches in all but the address.
    pub(super) fn fits(&self, client: &Client, channel: &Channel) -> bool {
        let has = |names: &[Name], own: &String, patterns: &[String]| {
            names.iter().any(|name| match name {
                Name::All => true,
                Name::Exact(name) => name == own,
                Name::Pattern(pattern) => patterns.contains(pattern),
                Name::MemberOf(group) => client.groups.contains(group),
                Name::SameUser => client.database == client.role,
                Name::SameRole => client.groups.contains(&client.database),
            })
        };
        self.tls.is_none_or(|tls| tls == (*channel != Channel::Clear))
            && has(&self.databases, &client.database, &client.database_patterns)
            && has(&self.roles, &client.role, &client.role_patterns)
    }
}

/// Whether the server has read the same names. Its view converts those that are not ASCII.
fn agree(words: &[Word], names: &[String]) -> bool {
    let is_same = |(word, name): (&Word, &String)| word.text == *name || !word.text.is_ascii();
    words.len() == names.len() && words.iter().zip(names).all(is_same)
}

impl Name {
    /// `None` for `replication`, which matches only physical replication. An endpoint takes none.
    fn of_database(word: &Word, server: Server) -> Option<Name> {
        match word.unquoted() {
            Some("replication") => None,
            Some("sameuser") => Some(Name::SameUser),
            Some("samerole" | "samegroup") => Some(Name::SameRole),
            Some(_) | None => Some(Name::of(word, server)),
        }
    }

    fn of_role(word: &Word, server: Server) -> Name {
        let group = word.unquoted().and_then(|text| text.strip_prefix('+'));
        group.map_or_else(|| Name::of(word, server), |group| Name::MemberOf(group.to_owned()))
    }

    fn of(word: &Word, server: Server) -> Name {
        match word.text.strip_prefix('/') {
            Some(pattern) if server.version >= PATTERNS_SINCE => Name::Pattern(bytewise(pattern)),
            _ if word.unquoted() == Some("all") => Name::All,
            Some(_) | None => Name::Exact(word.text.clone()),
        }
    }
}

/// A letter for each byte. The server matches a pattern before it knows an encoding.
pub(super) fn bytewise(text: &str) -> String {
    text.bytes().map(char::from).collect()
}

impl Address {
    fn of(listed: &Listed, word: &Word) -> Option<Address> {
        let address = listed.address.as_deref()?;
        Some(match (&listed.netmask, word.unquoted()) {
            (Some(mask), _) => Address::Network(address.parse().ok()?, mask.parse().ok()?),
            (None, _) if word.text != address => return None,
            (None, Some("all")) => Address::All,
            (None, Some("samehost")) => Address::SameHost,
            (None, Some("samenet")) => Address::SameNet,
            (None, Some(_) | None) => Address::Host(address.to_ascii_lowercase()),
        })
    }
}

/// A mask may have any bits.
pub(super) fn is_within(address: IpAddr, network: IpAddr, mask: IpAddr) -> bool {
    match (address, network, mask) {
        (IpAddr::V4(address), IpAddr::V4(network), IpAddr::V4(mask)) => address & mask == network & mask,
        (IpAddr::V6(address), IpAddr::V6(network), IpAddr::V6(mask)) => address & mask == network & mask,
        _ => false,
    }
}

impl Method {
    fn of<'a>(method: &str, options: impl Iterator<Item = (&'a str, &'a str)>, server: Server) -> Method {
        let (password, mut certificate) = match method {
            "reject" => return Method::Reject,
            "trust" => (false, None),
            "scram-sha-256" | "md5" | "password" => (true, None),
            "cert" => (false, Some(Certificate::OfTheRole)),
            // ident, gss, sspi, pam, bsd, ldap, radius and oauth
            other => return Method::Unsupported(format!("the method {other}")),
        };
        for option in options {
            match option {
                ("clientcert", "verify-full") => certificate = Some(Certificate::OfTheRole),
                ("clientcert", "verify-ca") => certificate = certificate.or(Some(Certificate::Any)),
                ("clientname", "CN") => {}
                // map, and clientname=DN
                (name, _) => return Method::Unsupported(format!("the option {name}")),
            }
        }
        if certificate.is_some() && server.revokes_certificates {
            return Method::Unsupported("the server's list of revoked certificates".to_owned());
        }
        Method::Admit { password, certificate }
    }
}

impl Certificate {
    pub(super) fn is_shown(self, channel: &Channel, role: &str) -> bool {
        match (self, channel) {
            (_, Channel::Clear | Channel::Encrypted) => false,
            (Certificate::Any, Channel::Certified(_)) => true,
            (Certificate::OfTheRole, Channel::Certified(name)) => name.as_deref() == Some(role),
        }
    }
}
