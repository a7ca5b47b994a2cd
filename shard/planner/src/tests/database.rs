//! The database of the tests: its cached catalogue, and what its server answers.

use serde_json::{Value, json};
use synapse_shard_sql::{Distribution, Footprint, ForeignKey, KeyType, Sharded, Shards, Tables, UniqueKey};

use crate::{Facts, Refusal, Wanted};

/// How a relation of the tests is stored.
#[derive(Clone, Copy)]
pub(super) enum Stored {
    Sharded(&'static str, KeyType),
    Reference,
    Main,
    Temporary,
    Tenant,
    Catalog,
    View(&'static str),
    /// A view with other rights than its reader.
    OpaqueView(&'static str),
}

/// The name, the storage and the columns of a relation. Those of the primary key begin with `*`.
pub(super) type Definition = (&'static str, Stored, &'static str);

const BY_K: Stored = Stored::Sharded("k", KeyType::Integer);

/// `o.e_id` refers to `e.id`. `secret` has row security, `locked` may not be updated, and `twice` is a generated column.
pub(super) const RELATIONS: [Definition; 22] = [
    ("a", BY_K, "*k n t"),
    ("e", BY_K, "*id k m"),
    ("o", BY_K, "*id k e_id total twice"),
    ("s", Stored::Sharded("code", KeyType::Text), "*code n"),
    ("d", Stored::Sharded("device", KeyType::Uuid), "*device n"),
    ("secret", BY_K, "*k n"),
    ("locked", BY_K, "*k n"),
    ("released", BY_K, "*k n"),
    ("audited", BY_K, "*k n"),
    ("guarded", BY_K, "*k n"),
    ("r", Stored::Reference, "*g label x"),
    ("u", Stored::Main, "*owner mail y"),
    ("loose", Stored::Main, "z"),
    ("scratch", Stored::Temporary, "z"),
    ("notes", Stored::Tenant, "*note body"),
    ("pg_class", Stored::Catalog, "oid relname reltuples"),
    ("v", Stored::View("SELECT k, n FROM a WHERE n IS NOT NULL;"), "k n"),
    (
        "totals",
        Stored::View("SELECT n, sum(k) AS total FROM v GROUP BY n"),
        "n total",
    ),
    ("owners", Stored::View("SELECT owner FROM u"), "owner"),
    ("circle", Stored::View("SELECT k FROM circle"), "k"),
    ("secrets", Stored::OpaqueView("SELECT k, n FROM secret"), "k n"),
    (
        "secret_count",
        Stored::OpaqueView("SELECT count(*) FROM secret"),
        "count",
    ),
];

const AGGREGATES: &str = "count sum avg min max bool_and bool_or every bit_and string_agg array_agg percentile_cont";
const VOLATILE: &str = "random nextval currval lastval clock_timestamp pg_notify";
const STABLE: &str = "now transaction_timestamp statement_timestamp version lower";
const RETURNING_SETS: &str = "generate_series unnest";
const PREPARED: &str = "PREPARE reads (int) AS SELECT $1, count(*) FROM a WHERE n > $1; \
    PREPARE writes (int) AS UPDATE a SET n = $1; \
    PREPARE upserts (int) AS INSERT INTO e SELECT n, k, $1 FROM a ON CONFLICT (id) DO NOTHING";

/// Relations, and code that uses them.
pub(super) struct Database {
    relations: Vec<Definition>,
    pub(super) tables: Tables,
}

impl Database {
    pub(super) fn new(relations: &[Definition]) -> Self {
        let mut tables = Tables::default();
        for definition in relations {
            let meanings = Vec::from_iter(cached(definition));
            tables.relations.insert(definition.0.to_owned(), meanings);
        }
        let any_shard = Footprint {
            shards: Shards::All,
            ..Footprint::default()
        };
        let calls = [
            ("count_events", any_shard),
            ("owner_of", Footprint::MAIN),
            ("label_of", Footprint::default()),
        ];
        tables.calls = calls.map(|(name, needs)| (name.to_owned(), needs)).into();
        tables.row_functions.insert("label_of".to_owned());
        tables.writes.insert("audited".to_owned(), Footprint::MAIN);
        tables.reads.insert("guarded".to_owned(), Footprint::MAIN);
        let relations = relations.to_vec();
        Database { relations, tables }
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.tables.relations.contains_key(name)
    }

    /// Asks as the endpoint does, until the names within all views are known.
    pub(super) fn facts(&self, sql: &str) -> Result<Facts, Refusal> {
        let mut wanted = Wanted::of(sql)?;
        loop {
            let facts = wanted.hear(self.answer(&wanted.query()).to_string().as_bytes())?;
            if !wanted.grow(&facts)? {
                return Ok(facts);
            }
        }
    }

    /// The answer of `synapse.meanings`.
    fn answer(&self, query: &str) -> Value {
        let (names, others) = query.split_once("::pg_catalog.regclass[]").unwrap();
        let relation = |call: &str| {
            let name = call.rsplit(['\'', '"']).find(|word| !word.is_empty());
            let found = self.relations.iter().find(|relation| Some(relation.0) == name);
            found.map_or(Value::Null, described)
        };
        let calls = names.split(')').filter(|call| call.ends_with('\''));
        let prepared = (!others.contains("NULL")).then(|| json!([PREPARED, ["integer"]]));
        json!({"relations": Value::from_iter(calls.map(relation)), "functions": functions(), "prepared": prepared, "array_nulls": true})
    }
}

fn cached(&(name, stored, columns): &Definition) -> Option<synapse_shard_sql::Relation> {
    let to_e = ForeignKey {
        table: ("public".to_owned(), "e".to_owned()),
        columns: vec![("e_id".to_owned(), "id".to_owned())],
    };
    let id_of_e = UniqueKey {
        name: "e_pkey".to_owned(),
        columns: vec![("id".to_owned(), 0)],
    };
    let distribution = match stored {
        Stored::Sharded(key, key_type) => Distribution::Sharded(Sharded {
            key: key.to_owned(),
            key_type,
            position: columns.replace('*', "").split(' ').position(|column| column == key)?,
            foreign_keys: Vec::from_iter((name == "o").then_some(to_e)),
            keys_of_cells: Vec::from_iter((name == "e").then_some(id_of_e)),
        }),
        Stored::Reference => Distribution::Reference,
        Stored::Main => Distribution::Main,
        Stored::Tenant => Distribution::Tenant,
        Stored::View(_) | Stored::OpaqueView(_) => Distribution::View,
        Stored::Temporary | Stored::Catalog => return None,
    };
    let schema = "public".to_owned();
    Some(synapse_shard_sql::Relation { schema, distribution })
}

fn described(&(name, stored, columns): &Definition) -> Value {
    let mut relation = match stored {
        Stored::Sharded(key, key_type) => json!({"kind": "sharded", "key": key, "key_type": key_type}),
        Stored::Reference => json!({"kind": "reference"}),
        Stored::Main | Stored::Temporary => json!({"kind": "main"}),
        Stored::Tenant => json!({"kind": "tenant", "shard": 7}),
        Stored::Catalog => json!({"kind": "catalog"}),
        Stored::View(text) => json!({"kind": "view", "text": text, "is_transparent": true}),
        Stored::OpaqueView(text) => json!({"kind": "view", "text": text, "is_transparent": false}),
    };
    let column = |column: &str| {
        let name = column.trim_start_matches('*');
        json!({"name": name, "of_type": "integer", "is_in_primary_key": name != column, "is_generated": name == "twice"})
    };
    let is_temporary = matches!(stored, Stored::Temporary);
    relation["schema"] = if is_temporary { "pg_temp_3" } else { "public" }.into();
    relation["name"] = name.into();
    relation["columns"] = columns.split(' ').map(column).collect();
    relation["is_partitioned"] = (name == "d").into();
    relation["has_row_security"] = (name == "secret").into();
    relation["may_update"] = (name != "released").then_some(name != "locked").into();
    relation
}

fn functions() -> Value {
    let function = |aggregates: &str, is_volatile: bool, returns_set: bool, is_standard: bool| json!({"aggregates": aggregates, "is_volatile": is_volatile, "returns_set": returns_set, "is_scalar": true, "is_standard": is_standard});
    let groups = [
        (AGGREGATES, function("all", false, false, true)),
        (VOLATILE, function("none", true, false, true)),
        (STABLE, function("none", false, false, true)),
        (RETURNING_SETS, function("none", false, true, true)),
        ("count_events owner_of label_of", function("none", false, false, false)),
        ("overloaded", function("some", false, false, false)),
    ];
    let named = groups
        .iter()
        .flat_map(|(names, function)| names.split(' ').map(move |name| (name, function.clone())));
    named.collect()
}
