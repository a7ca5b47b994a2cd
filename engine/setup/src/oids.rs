//! The OIDs of the application's types, which all nodes share (`sql/ddl/oids.sql`).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use crate::session::holds;
use crate::{Error, Result, sql};

/// The schema of version 0.2.0 lacks all of this.
const IS_INSTALLED: &str = "SELECT to_regclass('synapse.due_oids') IS NOT NULL";
/// Nodes draw from here on. A new server's own counter is far below.
const FIRST_DRAWN: u32 = 1 << 30;
/// So many fit into the one frame that a node gets before it is a member.
const LOW_MAX: usize = 50_000;

/// Those of one node. It travels as JSON, and is what `synapse.all_oids` returns.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TypeOids {
    /// The last one that the node has drawn or heard of.
    last: Option<u32>,
    types: Vec<Numbered>,
    /// The row types of tables and views.
    rows: Vec<Numbered>,
}

/// Which types are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OidKind {
    /// Made by `CREATE TYPE` or `CREATE DOMAIN`.
    Declared,
    /// That of a table or view. Few applications ever get a value of one.
    Row,
}

/// A type's schema, its name, its OID and that of its array.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Numbered(String, String, u32, u32);

impl TypeOids {
    /// `None` if an earlier version has set up the database.
    ///
    /// # Errors
    /// PostgreSQL's own.
    pub async fn read(client: &Client) -> Result<Option<TypeOids>> {
        let doing = "read the OIDs of types";
        if !holds(client, doing, IS_INSTALLED).await? {
            return Ok(None);
        }
        let row = client.query_one("SELECT synapse.all_oids()::text", &[]).await;
        let row = row.map_err(Error::doing(doing))?;
        let mut oids: TypeOids = serde_json::from_str(row.get(0)).map_err(|error| Error::answer("the types", error))?;
        oids.types.sort();
        oids.rows.sort();
        Ok(Some(oids))
    }

    /// The types that are made next get these OIDs, and no other type gets one. The default value ends that.
    ///
    /// # Errors
    /// PostgreSQL's own.
    pub async fn expect(&self, client: &Client, key: &[u8]) -> Result<()> {
        let doing = "take the OIDs of types";
        if holds(client, doing, IS_INSTALLED).await? {
            let sql = "SELECT synapse.take_oids($1, $2::jsonb) WHERE synapse.accepts_key($1)";
            let text = serde_json::to_string(self).expect("names and numbers always encode");
            let values = [(&key as _, Type::BYTEA), (&text as _, Type::TEXT)];
            client.query_typed(sql, &values).await.map_err(Error::doing(doing))?;
        }
        Ok(())
    }

    /// Those that a new server could give to the types of the schema `synapse`. It begins with the least.
    #[must_use]
    pub fn low(&self) -> Vec<u32> {
        let all = self.types.iter().chain(&self.rows).flat_map(|it| [it.2, it.3]);
        let low = BTreeSet::from_iter(all.filter(|oid| *oid < FIRST_DRAWN));
        low.into_iter().take(LOW_MAX).collect()
    }

    /// How many types it has.
    #[must_use]
    pub fn count(&self) -> usize {
        self.types.len() + self.rows.len()
    }

    /// It is equal for nodes that have the same types with the same OIDs.
    #[must_use]
    pub fn digest(&self) -> [u8; 32] {
        let all = serde_json::to_vec(&[&self.types, &self.rows]);
        blake3::hash(&all.expect("names and numbers always encode")).into()
    }

    /// The names of the types that both have, with different OIDs.
    #[must_use]
    pub fn differing(&self, other: &TypeOids, kind: OidKind) -> Vec<String> {
        let (own, theirs) = match kind {
            OidKind::Declared => (&self.types, &other.types),
            OidKind::Row => (&self.rows, &other.rows),
        };
        let theirs = BTreeMap::from_iter(theirs.iter().map(|it| ((&it.0, &it.1), it)));
        let differs = |it: &&Numbered| theirs.get(&(&it.0, &it.1)).is_some_and(|other| other != it);
        let differing = own.iter().filter(differs);
        differing.map(|it| format!("{}.{}", it.0, it.1)).collect()
    }
}

/// Keeps a new node's server from giving these OIDs to other types. It needs a superuser, and nothing to be installed.
///
/// # Errors
/// PostgreSQL's own.
pub async fn reserve_oids(client: &Client, oids: &[u32]) -> Result<()> {
    let reserved = client
        .execute(&sql::RESERVE.replace("{oids}", "$1::pg_catalog.oid[]"), &[&oids])
        .await;
    reserved.map(drop).map_err(Error::doing("reserve the OIDs of types"))
}
