//! What another node of this cluster needs before its first start.

use serde::{Deserialize, Serialize};
use tokio_postgres::Client;

use crate::computing::Computing;
use crate::config::Config;
use crate::error::Error;
use crate::writers::Writers;

/// The column of an ICU locale has two names, and PostgreSQL 14 has none.
const DATABASE: &str = "SELECT json_build_object('name', datname, 'encoding', pg_encoding_to_char(encoding), 'collate', datcollate, \
    'ctype', datctype, 'provider', CASE it ->> 'datlocprovider' WHEN 'i' THEN 'icu' WHEN 'b' THEN 'builtin' ELSE 'libc' END, \
    'locale', coalesce(it ->> 'datlocale', it ->> 'daticulocale'), 'rules', it ->> 'daticurules')::text \
    FROM pg_database d, to_jsonb(d) AS it WHERE datname = $1";
/// The sections that are the same on all nodes, but for addresses and the archive's folder.
const SECTIONS: [&str; 6] = ["replication", "schema", "conflicts", "endpoint", "archive", "checks"];

/// It travels and is stored as JSON.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Outline {
    /// The cluster's name.
    pub cluster: String,
    /// The node that tells.
    pub node: String,
    /// The role of its daemon.
    pub role: String,
    /// Its database.
    pub database: Database,
    /// A part of its configuration.
    pub sections: toml::Table,
    /// Who may write. Without it the section `endpoint` tells.
    #[serde(default)]
    pub writers: Option<Writers>,
    /// Whether the cluster has several cells. Only a node that joins is told of that, and of the next fields.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_cells: bool,
    /// The defaults of its server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub computing: Option<Computing>,
    /// The OIDs of the cluster's types that a new server could give to others.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub low_oids: Vec<u32>,
    /// What a server needs from its start to run the jobs of extensions, in words.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub job_settings: Vec<String>,
}

/// What `CREATE DATABASE` decides for good.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "they are the options of that statement")]
pub struct Database {
    pub name: String,
    pub encoding: String,
    pub collate: String,
    pub ctype: String,
    pub provider: String,
    pub locale: Option<String>,
    pub rules: Option<String>,
}

impl Outline {
    /// That of a node.
    pub async fn of(config: &Config, client: &Client) -> Result<Outline, Error> {
        let (dsn, file) = (&config.postgres.dsn, config.file.as_ref());
        let section = |name: &str| Some((name.to_owned(), file?.section(name)?.clone().into()));
        let database = Database::read(client, dsn.database()).await?;
        Ok(Outline {
            cluster: config.cluster.name.to_string(),
            node: config.node.name.to_string(),
            role: dsn.user().to_owned(),
            database: database.ok_or_else(|| Error::TryAgain("its database has another name now".to_owned()))?,
            sections: SECTIONS.into_iter().filter_map(section).collect(),
            writers: Some(config.writers),
            has_cells: false,
            computing: None,
            low_oids: Vec::new(),
            job_settings: Vec::new(),
        })
    }
}

impl Database {
    /// `None` if the server has no such database.
    pub async fn read(client: &Client, name: &str) -> Result<Option<Database>, Error> {
        let row = client.query_opt(DATABASE, &[&name]).await?;
        let read = row.map(|row| serde_json::from_str(row.get(0))).transpose();
        read.map_err(|error| Error::Refused(format!("cannot read the locale of {name}: {error}")))
    }

    /// Why this one cannot be a node beside that of the cluster: ranges, checks and unique indexes could judge a row otherwise.
    pub fn misfit(&self, of_cluster: &Database) -> Option<String> {
        let [ours, theirs] = [self, of_cluster].map(Database::collation);
        (ours != theirs).then(|| {
            format!(
                "the database {} has the collation {ours}, and that of the cluster has {theirs}; hint: drop it, and let `synapsed join --admin-dsn` create it",
                self.name
            )
        })
    }

    /// Its collation in words. The name of a locale also says its encoding, in several spellings.
    pub fn collation(&self) -> String {
        let bare = |name: &str| match name.split_once('.') {
            // Unlike C, it knows the case of all letters.
            Some(("C", _)) => "C.UTF-8".to_owned(),
            Some((language, _)) => language.to_owned(),
            None => name.replace("POSIX", "C"),
        };
        let name = match (&self.locale, bare(&self.collate), bare(&self.ctype)) {
            (Some(locale), ..) => locale.replace('_', "-"),
            (None, collate, ctype) if collate == ctype => collate,
            (None, collate, ctype) => format!("{collate} with the character classes of {ctype}"),
        };
        let rules = self.rules.as_ref().map(|it| format!(" with the rules {it}"));
        format!("{name} ({}){}", self.provider, rules.unwrap_or_default())
    }
}
