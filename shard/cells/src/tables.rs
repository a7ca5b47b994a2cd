//! The sharded tables of a cell. The modules below read their changes from a stream, and write them elsewhere.

pub(crate) mod changes;
pub(crate) mod decoder;
pub(crate) mod rows;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use synapse_engine_context::shared::Shared;
use synapse_engine_context::tables::{TableCatalog, TableIds, exclusions};
use synapse_engine_setup::{Pattern, TABLE_VERSION};
use synapse_engine_statements::Subset;
use synapse_shard_map::ShardSet;
use tokio_postgres::{Client, Row};

use crate::error::Error;
use crate::node::Node;
use crate::tables::changes::{KeyType, Layout};

const KINDS: &str = "FROM synapse.all_kinds k JOIN pg_class rel ON rel.oid = relation JOIN pg_namespace n ON n.oid = relnamespace \
    WHERE k.relkind = 'r'";

/// A table that holds rows: a sharded one without partitions, or a partition.
#[derive(Debug)]
pub(crate) struct Sharded {
    /// Its schema and its own name.
    pub(crate) name: [String; 2],
    pub(crate) layout: Arc<Layout>,
    /// Its rows of the moving shards.
    pub(crate) rows: Subset,
    /// For a child that moves: which of the rows in its stream are of those shards.
    pub(crate) has_parent: Option<String>,
    definition: String,
}

/// By their names in SQL, so that both cells have them in one order.
#[derive(Debug)]
pub(crate) struct Tables(pub(crate) BTreeMap<String, Sharded>);

impl Tables {
    /// Reads them on one of the sessions that the node keeps.
    pub(crate) async fn of_cell(node: &Node, shards: ShardSet) -> Result<Tables, Error> {
        let mut session = node.session().await?;
        let tables = Tables::read(&node.shared, &mut session, shards).await?;
        node.keep(session);
        Ok(tables)
    }

    /// Without the tables of tenants in other shards.
    pub(crate) async fn read(shared: &Shared, session: &mut Client, shards: ShardSet) -> Result<Self, Error> {
        let catalog = TableCatalog::read(session, &exclusions(shared), &shared.numbers).await?;
        let moves = format!(
            "get_bit(B'{}', synapse.shard_of(tenant::text)) IS DISTINCT FROM 0",
            shards.bits()
        );
        Self::of(session, &catalog, shards, &format!("AND kind = 'sharded' AND {moves}")).await
    }

    /// The sharded and reference tables with all their rows, as the open transaction has made them.
    pub(crate) async fn of_transaction(
        excluded: &[Pattern],
        numbers: &Mutex<TableIds>,
        session: &Client,
    ) -> Result<Self, Error> {
        session.batch_execute("RESET ROLE; SET LOCAL search_path = pg_catalog; SET LOCAL enable_seqscan = on; SET LOCAL enable_hashjoin = on").await?;
        let catalog = synapse_engine_setup::catalog_of(session, None, excluded).await?;
        let mut tables = Self::of(session, &TableCatalog::new(catalog, numbers), ShardSet::ALL, "").await?;
        tables.0.values_mut().for_each(|table| table.has_parent = None);
        Ok(tables)
    }

    async fn of(session: &Client, catalog: &TableCatalog, shards: ShardSet, condition: &str) -> Result<Self, Error> {
        let sql = format!(
            "SELECT relation::text, nspname::text, relname::text, shard_key::text, key_type, synapse.spell_shard(relation, 't'), \
                    CASE WHEN follows THEN format('synapse.%s_shard(%I::pg_catalog.%s, false)', guard, shard_key, replace(key_type, 'bigint', 'int8')) END \
             {KINDS} {condition}"
        );
        let rows = session.query_typed(&sql, &[]).await?;
        let tables = rows
            .iter()
            .map(|row| Ok((row.try_get(0)?, Sharded::of(row, catalog, shards)?)));
        tables.collect::<Result<_, Error>>().map(Tables)
    }

    /// One line for each table, which is equal in cells that can exchange its rows.
    pub(crate) fn definitions(&self) -> Vec<String> {
        self.0.values().map(|table| table.definition.clone()).collect()
    }

    /// The digest of the shards' rows, as the open transaction sees them.
    pub(crate) async fn digest(&self, session: &Client) -> Result<u128, Error> {
        /// FNV's prime for 128 bits.
        const PRIME: u128 = (1 << 88) + 0x13b;
        let mut digest = 0_u128;
        for table in self.0.values() {
            for part in table.rows.digest(session).await? {
                digest = (digest ^ u128::from(part.cast_unsigned())).wrapping_mul(PRIME);
            }
        }
        Ok(digest)
    }
}

impl Sharded {
    /// `None` if the table has no row of its shards.
    pub(crate) async fn pages(&self, node: &Node) -> Result<Option<u32>, Error> {
        let session = node.session().await?;
        session.batch_execute("BEGIN READ ONLY").await?;
        let pages = self.rows.pages(&session).await?;
        session.batch_execute("COMMIT").await?;
        node.keep(session);
        Ok(pages)
    }

    fn of(row: &Row, catalog: &TableCatalog, shards: ShardSet) -> Result<Self, Error> {
        let name: String = row.try_get(0)?;
        let unfit = || Error::UnfitTable(name.clone());
        let table = catalog.get(row.try_get(1)?, row.try_get(2)?).ok_or_else(unfit)?;
        let writable = table.columns.iter().filter(|column| column.writable && !column.dropped);
        let types = BTreeMap::from_iter(writable.map(|column| (column.name.as_str(), column.type_sql.as_str())));
        let place = |name: &str| types.keys().position(|column| *column == name).ok_or_else(unfit);
        let key = Vec::from_iter(table.key.iter().map(|id| table.at(*id).name.as_str()));
        let (shard_key, key_type): (Option<&str>, Option<&str>) = (row.try_get(3)?, row.try_get(4)?);
        let hashed = |name| Ok::<_, Error>((place(name)?, key_type.and_then(KeyType::named).ok_or_else(unfit)?));
        let (shard, of_parent): (Option<&str>, Option<&str>) = (row.try_get(5)?, row.try_get(6)?);
        let layout = Layout {
            // A child's expression has that of its parent within it.
            depth: of_parent
                .and(shard)
                .map_or(0, |shard| shard.matches(" LIMIT 1)").count().max(1)),
            columns: types.keys().map(ToString::to_string).collect(),
            key: key.iter().map(|name| place(name)).collect::<Result<_, _>>()?,
            shard_key: shard_key.map(hashed).transpose()?,
            name: name.clone(),
        };
        let columns = Vec::from_iter(types.iter().map(|(name, of)| format!("{name} {of}"))).join(", ");
        let bit = |shard: &str| format!("pg_catalog.get_bit(B'{}', {shard})", shards.bits());
        let condition = match (shard, of_parent) {
            // A move copies and deletes parents and children in any order, so a row without a parent is one of its own.
            (Some(shard), Some(_)) => format!("{} IS DISTINCT FROM 0", bit(shard)),
            // With `= 1` the planner would expect half a percent of the rows.
            (Some(shard), None) => format!("{} <> 0", bit(shard)),
            (None, _) if shard_key.is_some() => return Err(unfit()),
            (None, _) => "true".to_owned(),
        };
        let ids = types.keys().filter_map(|name| table.column(name));
        Ok(Sharded {
            name: [row.try_get(1)?, row.try_get(2)?],
            layout: Arc::new(layout),
            rows: Subset::new(Arc::clone(table), ids.collect(), condition),
            has_parent: of_parent.map(|shard| format!("{} = 1", bit(shard))),
            definition: format!(
                "{name} ({columns}) with the key ({}), sharded by {}{}",
                key.join(", "),
                of_parent.map_or("", |_| "the parent in "),
                shard_key.unwrap_or("its schema")
            ),
        })
    }
}

/// Changes with each change of a sharded table's columns or indexes, and with which tables are sharded.
pub(crate) async fn version(session: &Client) -> Result<Option<String>, Error> {
    let sql = format!(
        "SELECT string_agg(form || ' ' || (\n{TABLE_VERSION}), ' ' ORDER BY rel.oid) {KINDS} AND kind = 'sharded'"
    );
    Ok(session.query_typed_one(&sql, &[]).await?.try_get(0)?)
}

/// Fails if a foreign key joins rows of two shards. Its trigger does not see what another node writes at the same time.
pub(crate) async fn check_foreign_keys(session: &Client) -> Result<(), Error> {
    let checks = "SELECT query, hint FROM synapse.row_checks(true)";
    for check in session.query_typed(checks, &[]).await? {
        if let Some(found) = session.query_typed(check.try_get(0)?, &[]).await?.first() {
            let (why, hint): (&str, &str) = (found.try_get(0)?, check.try_get(1)?);
            return Err(Error::Obstacle(format!("{why}; hint: {hint}")));
        }
    }
    Ok(())
}
