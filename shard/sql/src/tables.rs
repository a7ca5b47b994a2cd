//! What a route needs of the server's catalogue.

use std::collections::{HashMap, HashSet};

use pg_raw_parse::nodes::RangeVar;
use serde::{Deserialize, Deserializer, Serialize};

use crate::{Broadcast, CheckedKeys, Events, Forwarded, Locators, Obstacle, Seeds, Timed, TimedColumns};

/// Functions of PostgreSQL and its `contrib` that run a query which is given as a value.
const OF_ALL_CELLS: [&str; 8] = [
    "query_to_xml",
    "table_to_xml",
    "schema_to_xml",
    "database_to_xml",
    "ts_stat",
    "ts_rewrite",
    "crosstab",
    "connectby",
];
/// SynapseDB's functions that change the schema.
const OF_SCHEMA: [&str; 6] = [
    "shard_table",
    "shard_child",
    "unshard_table",
    "reference_table",
    "shard_schema",
    "unshard_schema",
];
/// PostgreSQL's functions whose state is in one server.
const OF_MAIN: [&str; 7] = [
    "setval",
    "pg_advisory_",
    "pg_try_advisory_",
    "pg_notify",
    "lo_",
    "loread",
    "lowrite",
];

/// Relations and code by their bare names. Nodes send this to endpoints of other versions, so it grows only at its end.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tables {
    /// All but PostgreSQL's own, and temporary tables.
    pub relations: HashMap<String, Vec<Relation>>,
    /// The footprint of the code that a read of a relation, or a value of a type, runs. That includes the query of a view.
    pub reads: HashMap<String, Footprint>,
    /// The footprint of the code that a write of a relation runs.
    pub writes: HashMap<String, Footprint>,
    /// The footprints of functions. Each that may read a table is here.
    pub calls: HashMap<String, Footprint>,
    /// The footprint of all operators and casts, which any query may have.
    pub implicit: Footprint,
    /// The functions that can be written as a column of a row.
    pub row_functions: HashSet<String>,
    /// The functions that have one argument as their shard key.
    pub arguments: HashMap<String, Argument>,
    /// Whether the application has its own `=` for a type of shard keys. No equality proves anything then.
    pub has_own_equality: bool,
    /// The code that sets the seed of `random()`, or follows it.
    #[serde(deserialize_with = "Seeds::if_sent")]
    pub seeds: Seeds,
    /// `None` unless `main` lends the numbers of sequences to the other cells.
    #[serde(deserialize_with = "if_sent")]
    pub loans: Option<Loans>,
    /// The defaults that read the clock.
    #[serde(deserialize_with = "if_sent")]
    pub timed: Timed,
    /// `None` from a node that checks no unique key in other cells.
    #[serde(deserialize_with = "if_sent")]
    pub checked_keys: Option<CheckedKeys>,
    /// How rows are found without their shard key.
    #[serde(deserialize_with = "if_sent")]
    pub locators: Locators,
    /// The functions that have several arguments as shard keys. [`Tables::arguments`] lacks them.
    #[serde(deserialize_with = "if_sent")]
    pub several_arguments: HashMap<String, Vec<Argument>>,
    /// The names whose code may use any shard only because the grammar cannot read it, as with dynamic SQL.
    #[serde(deserialize_with = "if_sent")]
    pub unread: HashSet<String>,
    /// For some names whose code may use any shard: the function and the statement that do.
    #[serde(deserialize_with = "if_sent")]
    pub causes: HashMap<String, String>,
    /// Whether some function may give a value to a unique column that a server would fill.
    #[serde(deserialize_with = "if_sent")]
    pub code_gives_ids: bool,
    /// For each bare name: the schemas in which that table is a child, or has a key that may be NULL.
    #[serde(deserialize_with = "if_sent")]
    pub loose_keys: HashMap<String, Vec<(String, LooseKey)>>,
    /// Whether the `ON DELETE` of some foreign key gives a shard key another value.
    #[serde(deserialize_with = "if_sent")]
    pub has_cascading_keys: bool,
    /// [`Tables::writes`] at each of [`Events::places`], for the names where these differ.
    #[serde(deserialize_with = "if_sent")]
    pub writes_by_event: HashMap<String, [Footprint; Events::COUNT]>,
    /// [`Tables::causes`] in the same way, for all names of which some write may use any shard.
    #[serde(deserialize_with = "if_sent")]
    pub causes_by_event: HashMap<String, [Option<String>; Events::COUNT]>,
    /// The triggers that fire in `main` for the rows of other cells.
    #[serde(deserialize_with = "if_sent")]
    pub forwarded: Forwarded,
    /// For some names whose writes need `main` all the same: the function that does, at each of [`Events::places`].
    #[serde(deserialize_with = "if_sent")]
    pub causes_of_main: HashMap<String, [Option<String>; Events::COUNT]>,
    /// [`Tables::causes`] for the names of relations that are read.
    #[serde(deserialize_with = "if_sent")]
    pub causes_of_reads: HashMap<String, String>,
    /// The sharded tables with code that uses the shard of a new row before an `ON CONFLICT` finds its conflict.
    #[serde(deserialize_with = "if_sent")]
    pub early_code: HashSet<String>,
    /// The sharded tables with a `BEFORE INSERT` trigger that may leave a row out.
    #[serde(deserialize_with = "if_sent")]
    pub skipping: HashSet<String>,
}

/// The column that decides the shard of a row, if that is no plain shard key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LooseKey {
    /// The column's name.
    pub column: String,
    /// Whether it may be NULL. Such a row has shard 0.
    pub is_nullable: bool,
    /// If the column is the foreign key that a child follows: the function that gives the shard for one of its values.
    pub parent_shard: Option<String>,
}

/// What a route needs to know of the sequences that cells share.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loans {
    /// For each bare name of sharded tables: their schemas, and the columns besides the shard key that a sequence fills.
    pub numbered: HashMap<String, Vec<(String, Vec<Numbered>)>>,
}

/// A column that a sequence fills.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Numbered {
    /// The column's name.
    pub name: String,
    /// Its place in an `INSERT` that names no columns, from 0.
    pub position: usize,
    /// Its type without a length, as SQL.
    pub of_type: String,
}

/// The message of a node of version 0.2.0 ends before such a field.
fn if_sent<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(rest: D) -> Result<T, D::Error> {
    Ok(T::deserialize(rest).unwrap_or_default())
}

/// One meaning of a name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Relation {
    /// The relation's schema.
    pub schema: String,
    /// Where the relation's rows are.
    #[serde(rename = "kind")]
    pub distribution: Distribution,
}

/// The distribution of a relation: where its rows are.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Distribution {
    /// A view has no rows of its own.
    View,
    /// In the cell `main`.
    Main,
    /// In every cell.
    Reference,
    /// In the cells of their shards.
    Sharded(Sharded),
    /// In the cell that has the shard of its schema's name.
    Tenant,
}

/// A sharded table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sharded {
    /// The column that is the shard key. It is empty for a child, whose other fields are about its [`LooseKey`].
    pub key: String,
    /// How the key is hashed.
    pub key_type: KeyType,
    /// The key's place in an `INSERT` that names no columns, from 0.
    pub position: usize,
    /// The foreign keys to other sharded tables. The rows that one joins have equal shard keys.
    pub foreign_keys: Vec<ForeignKey>,
    /// The unique keys whose equal values can lie in two cells, unless the table's owner has accepted that.
    pub keys_of_cells: Vec<UniqueKey>,
}

/// A unique index.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UniqueKey {
    /// The name of the index, and of its constraint.
    pub name: String,
    /// Each column, with its place in an `INSERT` that names no columns, from 0.
    pub columns: Vec<(String, usize)>,
}

/// A foreign key that holds for all rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForeignKey {
    /// The schema and the name of the referenced table.
    pub table: (String, String),
    /// Each column, with the one that it refers to.
    pub columns: Vec<(String, String)>,
}

/// How a shard key is hashed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "they are the types of SQL")]
pub enum KeyType {
    Integer,
    Text,
    Uuid,
}

impl KeyType {
    /// The type that holds all keys which are hashed in this way.
    #[must_use]
    pub const fn sql(self) -> &'static str {
        match self {
            KeyType::Integer => "pg_catalog.int8",
            KeyType::Text => "pg_catalog.text",
            KeyType::Uuid => "pg_catalog.uuid",
        }
    }
}

/// The argument of a function that is its shard key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Argument {
    /// The argument's name.
    pub name: String,
    /// The argument's place, from 0.
    pub position: usize,
    /// How the key is hashed.
    pub key_type: KeyType,
}

/// What code uses and changes, and so where it can run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Footprint {
    /// Whether the code needs what only the cell `main` has.
    pub main: bool,
    /// Which rows of sharded tables the code uses.
    pub shards: Shards,
    /// What the code may change in all cells.
    pub broadcast: Broadcast,
    /// Whether the code is a trigger that gets all rows of its statement at once.
    pub has_transition_table: bool,
}

/// Which rows of sharded tables code uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Shards {
    /// None.
    #[default]
    None,
    /// The rows with the keys of the statement that runs the code.
    Own,
    /// Any.
    All,
}

impl Footprint {
    /// Code that uses an unsharded table, or the state of one server.
    pub const MAIN: Footprint = Footprint {
        main: true,
        shards: Shards::None,
        broadcast: Broadcast::None,
        has_transition_table: false,
    };
    /// Code that may write a reference table, or change the schema.
    pub const BROADCASTS: Footprint = Footprint {
        main: false,
        shards: Shards::None,
        broadcast: Broadcast::Code,
        has_transition_table: false,
    };
    /// Code that may do anything.
    pub const EVERYWHERE: Footprint = Footprint {
        main: true,
        shards: Shards::All,
        broadcast: Broadcast::Code,
        has_transition_table: false,
    };

    /// The footprint of code that runs both.
    #[must_use]
    pub fn and(self, other: Footprint) -> Footprint {
        Footprint {
            main: self.main || other.main,
            shards: self.shards.max(other.shards),
            broadcast: self.broadcast.max(other.broadcast),
            has_transition_table: self.has_transition_table || other.has_transition_table,
        }
    }

    /// The footprint of a function of PostgreSQL, of its `contrib` or of SynapseDB.
    #[must_use]
    pub fn of_built_in(name: &str) -> Footprint {
        let is_among = |starts: &[&str]| starts.iter().any(|start| name.starts_with(start));
        match (is_among(&OF_ALL_CELLS), is_among(&OF_MAIN)) {
            (true, _) => Footprint::EVERYWHERE,
            (false, true) => Footprint::MAIN,
            (false, false) if OF_SCHEMA.contains(&name) => Footprint {
                broadcast: Broadcast::Schema,
                ..Footprint::MAIN
            },
            (false, false) => Footprint::default(),
        }
    }
}

/// What a name in a statement means, with any `search_path`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Resolved<'a> {
    /// A view, or a catalogue of the server.
    NoRows,
    /// Also a name that the catalogue lacks: a temporary table.
    Main,
    Reference,
    /// Tables that are sharded alike. The schema is known if there is only one.
    Sharded(&'a Sharded, Option<&'a str>),
    /// A table of a tenant. Without a schema in the name, the search path says whose, and may find a relation that is not sharded.
    Tenant,
    /// A sharded table, or another relation.
    Several,
}

impl Tables {
    /// The columns that a sequence fills in each table which this name can mean.
    #[must_use]
    pub fn numbered(&self, schema: Option<&str>, name: &str) -> Vec<&Numbered> {
        let known = self.loans.iter().filter_map(|loans| loans.numbered.get(name)).flatten();
        let all = Vec::from_iter(known.filter(|(of, _)| schema.is_none_or(|schema| schema == of)));
        let is_in_all = |column: &&Numbered| all.iter().all(|(_, columns)| columns.contains(column));
        let first = all.first().filter(|_| all.len() == self.named(schema, name).len());
        first
            .into_iter()
            .flat_map(|(_, columns)| columns)
            .filter(is_in_all)
            .collect()
    }

    /// The arguments that are the shard keys of a function.
    #[must_use]
    pub fn key_arguments(&self, function: &str) -> &[Argument] {
        let several = || self.several_arguments.get(function).map_or(&[][..], Vec::as_slice);
        self.arguments.get(function).map_or_else(several, std::slice::from_ref)
    }

    /// Why a statement needs all shards that runs the code behind this name.
    #[must_use]
    pub fn obstacle_of(&self, name: &str) -> Obstacle {
        let needs_main = self.calls.get(name).is_some_and(|footprint| footprint.main);
        match self.causes.get(name).or(self.causes_of_reads.get(name)) {
            Some(cause) => Obstacle::Body(name.to_owned(), cause.clone()),
            None if needs_main && !self.key_arguments(name).is_empty() => Obstacle::Mixed(name.to_owned()),
            None => Obstacle::Code(name.to_owned()),
        }
    }

    /// For a name that [means](Tables::meaning) a sharded table.
    pub(crate) fn loose_key(&self, relation: &RangeVar) -> Option<&LooseKey> {
        let mut all = self.loose_keys.get(relation.relname()?)?.iter();
        let found = all.find(|(schema, _)| relation.schemaname().is_none_or(|named| named == schema));
        found.map(|(_, key)| key)
    }

    /// The column that decides the shard of a row of this table.
    pub(crate) fn key_column<'a>(&'a self, relation: &RangeVar, table: &'a Sharded) -> &'a str {
        self.loose_key(relation).map_or(&table.key, |key| &key.column)
    }

    pub(crate) fn is_child(&self, relation: &RangeVar) -> bool {
        matches!(self.meaning(relation), Resolved::Sharded(table, _) if table.is_child())
    }

    /// `None` if no default behind this name reads the clock. Without columns if only a server knows: the name may mean a view, or
    /// tables that differ.
    pub(crate) fn timed(&self, schema: Option<&str>, name: &str) -> Option<TimedColumns> {
        let all = self.named(schema, name);
        if all.iter().any(|relation| relation.distribution == Distribution::View) {
            return Some(TimedColumns::default());
        }
        let is_meant = |(schemas, _): &&(Vec<String>, _)| schema.is_none_or(|it| schemas.iter().any(|its| its == it));
        let (schemas, columns) = self.timed.0.get(name)?.iter().find(is_meant)?;
        Some(match schema.is_some() || schemas.len() == all.len() {
            true => columns.clone(),
            false => TimedColumns::default(),
        })
    }

    pub(crate) fn named(&self, schema: Option<&str>, name: &str) -> Vec<&Relation> {
        let all = self.relations.get(name).into_iter().flatten();
        all.filter(|relation| schema.is_none_or(|schema| schema == relation.schema))
            .collect()
    }

    pub(crate) fn meaning(&self, relation: &RangeVar) -> Resolved<'_> {
        let (schema, name) = (relation.schemaname(), relation.relname().unwrap_or_default());
        let all = self.named(schema, name);
        let sharded = Vec::from_iter(all.iter().filter_map(|relation| relation.distribution.sharded()));
        // Only `main` has the clients' prepared transactions and large objects.
        let is_of_main = name == "pg_prepared_xacts" || name.starts_with("pg_largeobject");
        let is_of_server =
            name.starts_with("pg_") && !is_of_main || matches!(schema, Some("information_schema" | "synapse"));
        let form = |table: &Sharded| (table.key.clone(), table.key_type, table.position);
        let may_be = |distribution| all.iter().any(|relation| relation.distribution == distribution);
        match sharded[..] {
            [] if may_be(Distribution::Tenant) => Resolved::Tenant,
            [] if all.is_empty() && is_of_server => Resolved::NoRows,
            [] if all.is_empty() || may_be(Distribution::Main) => Resolved::Main,
            [] if may_be(Distribution::Reference) => Resolved::Reference,
            [] => Resolved::NoRows,
            [one] if all.len() == 1 => Resolved::Sharded(one, Some(&all[0].schema)),
            [one, ..]
                if sharded.len() == all.len()
                    && sharded.iter().all(|table| form(table) == form(one))
                    && !self.loose_keys.contains_key(name) =>
            {
                Resolved::Sharded(one, None)
            }
            _ => Resolved::Several,
        }
    }
}

impl Sharded {
    /// Whether it follows a foreign key, in the place of a shard key.
    #[must_use]
    pub fn is_child(&self) -> bool {
        self.key.is_empty()
    }
}

impl Distribution {
    /// The keys of a table that is sharded by a column.
    #[must_use]
    pub fn sharded(&self) -> Option<&Sharded> {
        match self {
            Distribution::Sharded(table) => Some(table),
            Distribution::View | Distribution::Main | Distribution::Reference | Distribution::Tenant => None,
        }
    }
}
