//! The configuration of a new node. Later layers win: defaults, the cluster's sections, a former file, the operator's options.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, bail};
use rustix::fs::{Access, access};
use synapse_engine_context::config::endpoint::Writes;
use synapse_engine_context::writers::Writers;
use synapse_engine_node::folder_of;
use synapse_engine_transport::ClusterName;
use toml::{Table, Value};

use crate::server::{ROLE, Server};
use crate::{Origin, Setting, Wanted};

/// Each listener: its key, its port, and its distance from `--base-port`.
const PORTS: [(&str, &str, u16, u16); 4] = [
    ("cluster", "listen", 7401, 1),
    ("api", "listen", 7402, 2),
    ("endpoint", "listen", 5000, 3),
    ("endpoint", "read-listen", 5001, 4),
];
/// Keys of `[endpoint]` that a node does not take from another.
const OWN: [&str; 4] = ["listen", "read-listen", "priority", "weight"];
/// Where the package keeps the daemon's files.
const INSTALLED: &str = "/var/lib/synapse";
const HEADER: &str = "# `synapse.example.toml` of the manual shows every key. This file has a password.\n\n";

pub(crate) fn secret() -> String {
    format!("{:032x}", rand::random::<u128>())
}

/// `former` is the file of a node whose server was replaced.
pub(crate) fn draft(wanted: &Wanted, origin: &Origin, server: &Server, former: Option<Table>) -> anyhow::Result<Table> {
    let is_new = former.is_none();
    let mut table = former.unwrap_or_else(|| inherited(origin));
    let named = |table: &Table, section: &str, key: &str| Some(table.get(section)?.get(key)?.as_str()?.to_owned());
    let before = named(&table, "node", "name").or(origin.outline().map(|it| it.node.clone()));
    let name = match (wanted.name.map(|it| it.to_string()), origin) {
        (Some(name), _) => name,
        (None, Origin::Member { .. }) if is_new => {
            bail!("the token is for any name; hint: give this node one with --name")
        }
        (None, _) => before.clone().unwrap_or_else(|| "n1".to_owned()),
    };
    let cluster = wanted.cluster.as_ref().map(ToString::to_string);
    let cluster = cluster.or(origin.outline().map(|it| it.cluster.clone()));
    let fits = |name: &String| name.parse::<ClusterName>().is_ok();
    let cluster = cluster
        .or(Some(server.name.clone()).filter(fits))
        .unwrap_or_else(|| "main".to_owned());
    let own = cluster.replace('-', "_");
    let role = match origin.outline() {
        Some(outline) => outline.role.clone(),
        None if server.facts.get("is_role_taken") => format!("{ROLE}_{own}"),
        None => ROLE.to_owned(),
    };
    let folder = format!("{name}-{}", SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs());
    let data = home(&wanted.file)?.join(&folder);
    let mut settings = vec![
        Setting::new("node", "name", name),
        Setting::new("node", "data-dir", data.display().to_string()),
        Setting::new("postgres", "dsn", server.dsn(&wanted.admin, &role, &secret())),
        Setting::new("cluster", "name", cluster),
    ];
    let cell = wanted.cell.filter(|cell| !cell.is_main());
    settings.extend(cell.map(|cell| Setting::new("node", "cell", cell.as_str())));
    settings.extend(addresses(wanted, origin, &table, is_new)?);
    let store = named(&table, "archive", "store").zip(before);
    let shared = store.and_then(|(store, node)| Some(folder_of(&store, &node)?.0));
    match wanted.archive.as_ref().map(ToString::to_string).or(shared) {
        Some(shared) => {
            if !table.contains_key("archive") {
                settings.push(Setting::new("archive", "backup-every", "1d"));
                settings.push(Setting::new("archive", "keep-window", "14d"));
            }
            if server.other_clusters() > 0 {
                settings.push(Setting::new("archive", "slot", format!("synapse_archive_{own}")));
            }
            settings.push(Setting::new("archive", "store", below(&shared, &folder)));
        }
        None => drop(table.remove("archive")),
    }
    // The new node gets a certificate from its cluster, and learns of its peers from there.
    table.remove("tls");
    table
        .get_mut("cluster")
        .and_then(Value::as_table_mut)
        .map(|it| it.remove("join"));
    settings
        .iter()
        .chain(&wanted.settings)
        .for_each(|it| it.put(&mut table));
    if named(&table, "api", "token-file").is_none() {
        let data = named(&table, "node", "data-dir").unwrap_or_default();
        Setting::new("api", "token-file", format!("{data}/token")).put(&mut table);
    }
    Ok(table)
}

pub(crate) fn text(table: &Table) -> String {
    format!("{HEADER}{table}")
}

/// A folder in a store.
pub(crate) fn below(store: &str, folder: &str) -> String {
    let (path, query) = store.split_at(store.find('?').unwrap_or(store.len()));
    format!("{}/{folder}{query}", path.trim_end_matches('/'))
}

fn inherited(origin: &Origin) -> Table {
    let Some(outline) = origin.outline() else {
        let mut table = Table::new();
        Setting::new("endpoint", "quorum", "durable").put(&mut table);
        return table;
    };
    let mut table = outline.sections.clone();
    let writes = table
        .get("endpoint")
        .map(|it| match it.get("writes").and_then(Value::as_str) {
            Some("nearest") => Writes::Nearest,
            Some(_) | None => Writes::One,
        });
    match outline.writers.unwrap_or(Writers::implied_by(writes)) {
        Writers::One => drop(table.entry("endpoint").or_insert_with(|| Table::new().into())),
        Writers::Many => Setting::new("cluster", "writers", "many").put(&mut table),
    }
    if let Some(endpoint) = table.get_mut("endpoint").and_then(Value::as_table_mut) {
        endpoint.retain(|key, _| !OWN.contains(&key));
    }
    table
}

fn home(file: &Path) -> anyhow::Result<PathBuf> {
    let beside = std::path::absolute(file)?.with_file_name("");
    let is_installed = beside.starts_with("/etc") && access(INSTALLED, Access::WRITE_OK).is_ok();
    Ok(if is_installed { INSTALLED.into() } else { beside })
}

fn addresses(wanted: &Wanted, origin: &Origin, table: &Table, is_new: bool) -> anyhow::Result<Vec<Setting>> {
    let default = match origin {
        Origin::Member { address, .. } if is_new && wanted.host.is_none() => {
            let found = towards(address);
            found.with_context(|| {
                format!("cannot find a route to {address}; hint: name this machine's address with --host")
            })?
        }
        Origin::Member { .. } | Origin::Own(_) | Origin::Imported => Ipv4Addr::LOCALHOST.into(),
    };
    let mut settings = Vec::new();
    for (section, key, port, distance) in PORTS {
        let had = table
            .get(section)
            .and_then(|it| it.get(key)?.as_str()?.parse::<SocketAddr>().ok());
        if section == "endpoint" && !table.contains_key(section) || !is_new && had.is_none() {
            continue;
        }
        let host = wanted.host.filter(|_| section != "api").or(had.map(|it| it.ip()));
        let host = host.unwrap_or(if section == "api" {
            Ipv4Addr::LOCALHOST.into()
        } else {
            default
        });
        let port = match wanted.base_port {
            Some(base) => base
                .checked_add(distance)
                .context("--base-port: expected at most 65531")?,
            None => had.map_or(port, |it| it.port()),
        };
        settings.push(Setting::new(section, key, SocketAddr::new(host, port).to_string()));
    }
    Ok(settings)
}

/// This machine's address on the way to another. Nothing is sent.
fn towards(address: &str) -> std::io::Result<IpAddr> {
    let peer = address.to_socket_addrs()?.next().ok_or(std::io::ErrorKind::NotFound)?;
    let any: IpAddr = match peer {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(peer)?;
    Ok(socket.local_addr()?.ip())
}
