//! The local tables, in the form that plan and kernel use.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use futures_util::future::BoxFuture;
use synapse_engine_change::Relation;
use synapse_engine_identity::{ColumnId, TableId};
use synapse_engine_plan::{Constrained, KeyClass, Owner, Table, TableColumn, Tables};
use synapse_engine_setup::{
    Catalog, Fingerprint, FormerNames, Generated, IdentityColumn, Key, Pattern, ReplicaIdentity, TypeKind,
};
use synapse_wal_types::PgTimestamp;
use tokio_postgres::Client;

use crate::error::Error;
use crate::shared::Shared;
use crate::sql;

/// `FirstNormalObjectId` in `transam.h`.
const FIRST_USER_OID: u32 = 16_384;

/// Numbers for tables and columns. A number is given once and kept as long as the process lives, even if the catalogue
/// changes.
#[derive(Debug, Default)]
pub struct TableIds {
    tables: HashMap<(String, String), (TableId, Vec<String>)>,
    /// The numbers of the columns that were renamed on this node alone, by their table and their `attnum`.
    renamed: HashMap<(TableId, u32, i16), usize>,
}

impl TableIds {
    fn table(&mut self, schema: &str, name: &str) -> &mut (TableId, Vec<String>) {
        let next = u32::try_from(self.tables.len()).expect("a catalogue has fewer than 2^32 tables");
        self.tables
            .entry((schema.to_owned(), name.to_owned()))
            .or_insert_with(|| (TableId(next), Vec::new()))
    }

    /// A renamed column keeps its number, so that writes under both names meet in the registers.
    fn follow_renames(&mut self, table: &synapse_engine_setup::Table, former: &FormerNames) {
        let mut renamed = std::mem::take(&mut self.renamed);
        let (id, names) = self.table(&table.schema, &table.name);
        for column in &table.columns {
            let place = (*id, table.oid.0, column.attnum);
            let number = match (renamed.get(&place), former.get(&(table.oid.0, column.attnum))) {
                (Some(number), _) => *number,
                (None, Some(before)) => {
                    let own = before.iter().filter(|name| table.column(name).is_none());
                    let mut own = own.chain([&column.name]);
                    own.find_map(|name| names.iter().position(|it| it == name))
                        .unwrap_or(names.len())
                }
                (None, None) => continue,
            };
            names.resize(names.len().max(number + 1), String::new());
            // No column has the empty name.
            names
                .iter_mut()
                .filter(|it| **it == column.name)
                .for_each(String::clear);
            names[number].clone_from(&column.name);
            renamed.insert(place, number);
        }
        self.renamed = renamed;
    }

    /// Schema and name of a table.
    pub fn name_of(&self, id: TableId) -> Option<(String, String)> {
        let found = self.tables.iter().find(|(_, (number, _))| *number == id);
        found.map(|(name, _)| name.clone())
    }

    /// The numbers of a table and of some of its columns, whether these exist or not.
    pub fn columns(&mut self, schema: &str, name: &str, columns: &[String]) -> (TableId, Vec<ColumnId>) {
        let (id, names) = self.table(schema, name);
        let numbers = columns.iter().filter_map(|column| {
            let at = names.iter().position(|known| known == column).unwrap_or_else(|| {
                names.push(column.clone());
                names.len() - 1
            });
            u16::try_from(at).ok().map(ColumnId)
        });
        (*id, numbers.collect())
    }
}

/// A table that was dropped here and created again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MadeAnew {
    /// Identifies the drop.
    pub id: i64,
    /// When it was dropped.
    pub dropped_at: PgTimestamp,
}

/// The tables from one reading of the catalogue.
#[derive(Debug)]
pub struct TableCatalog {
    tables: HashMap<(String, String), Arc<Table>>,
    by_id: HashMap<TableId, Arc<Table>>,
    /// Tables that were dropped here and created again.
    made_anew: HashMap<(String, String), MadeAnew>,
    /// The catalogue, as the server has it.
    pub catalog: Catalog,
    /// Changes whenever the catalogue does.
    pub fingerprint: Fingerprint,
}

impl TableCatalog {
    /// The tables of a catalogue that was read.
    pub fn new(catalog: Catalog, numbers: &Mutex<TableIds>) -> Self {
        TableCatalog::with(catalog, &FormerNames::new(), numbers)
    }

    fn with(catalog: Catalog, former: &FormerNames, numbers: &Mutex<TableIds>) -> Self {
        let mut numbers = numbers.lock().expect("nothing panics while it holds the numbers");
        let tables = catalog.tables.iter().map(|table| {
            let known = Arc::new(known(table, former, &mut numbers));
            ((table.schema.clone(), table.name.clone()), known)
        });
        let tables: HashMap<_, _> = tables.collect();
        TableCatalog {
            by_id: tables.values().map(|table| (table.id, Arc::clone(table))).collect(),
            tables,
            made_anew: HashMap::new(),
            fingerprint: catalog.fingerprint(),
            catalog,
        }
    }

    /// Reads the catalogue. The exclusions are passed in because the configuration has them as text.
    pub fn read<'a>(
        client: &'a mut Client,
        exclude: &'a [Pattern],
        numbers: &'a Mutex<TableIds>,
    ) -> BoxFuture<'a, Result<Self, Error>> {
        Box::pin(async move {
            let catalog = synapse_engine_setup::catalog(client, exclude).await?;
            let dropped = synapse_engine_setup::dropped_tables(client).await?;
            let former = synapse_engine_setup::former_names(client).await?;
            let mut directory = TableCatalog::with(catalog, &former, numbers);
            let made_anew = dropped.into_iter().filter_map(|dropped| {
                let table = (dropped.schema, dropped.name);
                let made = MadeAnew {
                    id: dropped.id,
                    dropped_at: dropped.at,
                };
                directory.tables.contains_key(&table).then_some((table, made))
            });
            directory.made_anew = made_anew.collect();
            Ok(directory)
        })
    }

    /// When the table of that name was dropped here last, if it was created again.
    pub fn made_anew(&self, schema: &str, name: &str) -> Option<MadeAnew> {
        if self.made_anew.is_empty() {
            return None;
        }
        self.made_anew.get(&(schema.to_owned(), name.to_owned())).copied()
    }

    /// The table of that name.
    pub fn get(&self, schema: &str, name: &str) -> Option<&Arc<Table>> {
        self.tables.get(&(schema.to_owned(), name.to_owned()))
    }

    /// Whether there is such a table, with these columns.
    pub fn has<'c>(&self, schema: &str, name: &str, columns: impl IntoIterator<Item = &'c String>) -> bool {
        self.catalog
            .find(schema, name)
            .is_some_and(|table| columns.into_iter().all(|it| table.column(it).is_some()))
    }

    /// Tables with that name, given with or without a schema.
    pub fn named(&self, name: &str) -> Vec<&Arc<Table>> {
        let full = |table: &Table| {
            name.strip_prefix(&table.schema)?
                .strip_prefix('.')
                .map(|rest| rest == table.name)
        };
        let is_it = |table: &&Arc<Table>| table.name == name || full(table) == Some(true);
        let mut found: Vec<_> = self.tables.values().filter(is_it).collect();
        found.sort_unstable_by(|a, b| (&a.schema, &a.name).cmp(&(&b.schema, &b.name)));
        found
    }

    /// The table with that number.
    pub fn by_id(&self, id: TableId) -> Option<&Arc<Table>> {
        self.by_id.get(&id)
    }
}

impl Tables for TableCatalog {
    fn find(&self, relation: &Relation) -> Option<Arc<Table>> {
        self.get(&relation.schema, &relation.name).cloned()
    }
}

/// Reads the catalogue again.
pub fn refresh<'a>(shared: &'a Shared, client: &'a mut Client) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        let directory = TableCatalog::read(client, &exclusions(shared), &shared.numbers).await?;
        shared.set_directory(directory);
        Ok(())
    })
}

/// The tables, for a request that `fits` some of them. They are read again unless it does: what was read last may be older than a
/// schema change, because the applier reads again only when further rows come.
pub async fn fitting(shared: &Shared, fits: impl Fn(&TableCatalog) -> bool) -> Result<Arc<TableCatalog>, Error> {
    if !fits(&shared.directory()) {
        refresh(shared, &mut sql::connect(shared, "tables").await?).await?;
    }
    Ok(shared.directory())
}

/// The configured exclusions.
pub fn exclusions(shared: &Shared) -> Vec<Pattern> {
    let patterns = shared.config.replication.exclude.iter();
    patterns
        .map(|p| p.parse().expect("the configuration was checked when it was read"))
        .collect()
}

/// Reads the tables as they are now. It does not replace what the applier knows, which may be older: the applier takes
/// a change of that as the sign to try again.
pub fn catalog<'a>(shared: &'a Shared) -> BoxFuture<'a, Result<Catalog, Error>> {
    Box::pin(async move {
        let mut client = sql::connect(shared, "tables").await?;
        Ok(synapse_engine_setup::catalog(&mut client, &exclusions(shared)).await?)
    })
}

/// Describes a table of the stream that the catalogue no longer has. Its changes were made before it was dropped.
pub fn from_relation(relation: &Relation, numbers: &Mutex<TableIds>) -> Table {
    let mut numbers = numbers.lock().expect("nothing panics while it holds the numbers");
    let (id, names) = numbers.table(&relation.schema, &relation.name);
    for column in &relation.columns {
        if !names.contains(&column.name) {
            names.push(column.name.clone());
        }
    }
    let columns = names.iter().map(|name| {
        let found = relation.columns.iter().find(|c| c.name == *name);
        TableColumn {
            name: name.clone(),
            type_sql: "text".to_owned(),
            base_type_sql: None,
            class: found.map_or(KeyClass::Exact, |c| KeyClass::of_builtin(c.type_oid)),
            identity_always: false,
            writable: found.is_some(),
            dropped: found.is_none(),
            formerly: Vec::new(),
        }
    });
    let columns: Vec<TableColumn> = columns.collect();
    let key = relation
        .key()
        .filter_map(|at| column_id(&columns, &relation.columns[at].name))
        .collect();
    Table {
        id: *id,
        schema: relation.schema.clone(),
        name: relation.name.clone(),
        columns,
        key,
        owner: None,
        constrained: Constrained::No,
        version: None,
    }
}

fn known(table: &synapse_engine_setup::Table, former: &FormerNames, numbers: &mut TableIds) -> Table {
    numbers.follow_renames(table, former);
    let (id, names) = numbers.table(&table.schema, &table.name);
    for column in &table.columns {
        if !names.contains(&column.name) {
            names.push(column.name.clone());
        }
    }
    let columns: Vec<TableColumn> = names.iter().map(|name| column_of(table, name, former)).collect();
    // A deferrable key does not identify a row: two rows may have the same one for a while.
    let primary_key = table.primary_key.as_ref().filter(|key| !key.deferrable);
    let key = match table.replica_identity {
        ReplicaIdentity::Index => table.identity_index.as_ref(),
        ReplicaIdentity::Default => primary_key,
        ReplicaIdentity::Full => primary_key.or(table.unique_key.as_ref()),
        ReplicaIdentity::Nothing => None,
    };
    let key = key.filter(|key| !key.deferrable);
    let constrained = constrained(table, key);
    let key = key.map_or(Vec::new(), |key| {
        key.columns
            .iter()
            .filter_map(|name| column_id(&columns, name))
            .collect()
    });
    Table {
        id: *id,
        schema: table.schema.clone(),
        name: table.name.clone(),
        columns,
        key,
        owner: table.owner.as_ref().map(|owner| Owner {
            path: owner.path.as_str().into(),
            role: owner.role.as_deref().map(Arc::from),
        }),
        constrained,
        version: Some(table.version.as_str().into()),
    }
}

/// Whether the table has unique indexes or exclusion constraints besides the index of its key.
fn constrained(table: &synapse_engine_setup::Table, key: Option<&Key>) -> Constrained {
    let is_key = |name: &str| key.is_some_and(|key| key.name == name);
    let primary = table.primary_key.iter().map(|index| (&index.name, index.deferrable));
    let unique = table.unique_indexes.iter().map(|index| (&index.name, index.deferrable));
    let exclusions = table
        .exclusions
        .iter()
        .map(|constraint| (&constraint.name, constraint.deferrable));
    // A key WITHOUT OVERLAPS excludes rows of other keys.
    let besides = primary
        .chain(unique)
        .filter(|(name, _)| !is_key(name))
        .chain(exclusions);
    besides.fold(Constrained::No, |so_far, (_, deferrable)| match (so_far, deferrable) {
        (Constrained::Deferrable, _) | (_, true) => Constrained::Deferrable,
        (Constrained::No | Constrained::Enforced, false) => Constrained::Enforced,
    })
}

fn column_of(table: &synapse_engine_setup::Table, name: &str, former: &FormerNames) -> TableColumn {
    let found = table.column(name);
    let formerly = found.and_then(|column| former.get(&(table.oid.0, column.attnum)));
    TableColumn {
        name: name.to_owned(),
        type_sql: found.map_or_else(|| "text".to_owned(), |c| c.type_name.clone()),
        base_type_sql: found.and_then(base_type),
        class: found.map_or(KeyClass::Exact, |c| class(&c.base)),
        identity_always: found.is_some_and(|c| c.identity == IdentityColumn::Always),
        writable: found.is_some_and(|c| c.generated == Generated::No),
        dropped: found.is_none(),
        formerly: formerly.cloned().unwrap_or_default(),
    }
}

fn base_type(column: &synapse_engine_setup::Column) -> Option<String> {
    let has_own_parts = match column.base.element_oid {
        Some(element) => element.0 >= FIRST_USER_OID,
        None => column.base.oid.0 >= FIRST_USER_OID && !matches!(column.base.kind, TypeKind::Base | TypeKind::Enum),
    };
    match column.type_kind == TypeKind::Domain {
        true => Some(column.base.name.clone()),
        false => has_own_parts.then(|| column.type_name.clone()),
    }
}

fn class(base: &synapse_engine_setup::BaseType) -> KeyClass {
    if base.name == "citext" || base.name.ends_with(".citext") {
        KeyClass::Citext
    } else {
        KeyClass::of_builtin(base.oid.0)
    }
}

fn column_id(columns: &[TableColumn], name: &str) -> Option<ColumnId> {
    let at = columns.iter().position(|c| c.name == name)?;
    u16::try_from(at).ok().map(ColumnId)
}
