//! Plays `decisions.txt`: statements, and how they run on three cells.

use std::sync::Arc;

use synapse_engine_identity::CellName;
use synapse_shard_classify::{Cache, Catalog, Code, Freshness, Lexing, Sources, Use};
use synapse_shard_map::{Key, Map, Needs, Placement, ShardSet, Version};
use synapse_shard_sql::{Distribution, KeyType, Relation, Sharded, Tables};

use crate::{Decision, Demand, Parameter, Refusal, Schema, Target, Values};

/// `a` and `e` are sharded by `k`, `r` is a reference table, and `u` is not sharded. The function `counts` reads `a`.
/// The tenants `acme` and `b` have a table `users` each.
fn cache() -> Cache {
    let sharded = Distribution::Sharded(Sharded {
        key: "k".to_owned(),
        key_type: KeyType::Integer,
        position: 0,
        foreign_keys: Vec::new(),
        keys_of_cells: Vec::new(),
    });
    let (mut tables, mut sources) = (Tables::default(), Sources::default());
    for (name, distribution) in [
        ("a", sharded.clone()),
        ("e", sharded),
        ("r", Distribution::Reference),
        ("u", Distribution::Main),
    ] {
        let schema = "public".to_owned();
        tables
            .relations
            .insert(name.to_owned(), vec![Relation { schema, distribution }]);
    }
    let tenants = ["acme", "b"].map(|schema| Relation {
        schema: schema.to_owned(),
        distribution: Distribution::Tenant,
    });
    tables.relations.insert("users".to_owned(), tenants.into());
    sources
        .code
        .push((Use::Call, "counts".to_owned(), Code::scan("SELECT count(*) FROM a")));
    sources.note_footprints(&mut tables);
    let (mut catalog, mut cache) = (Catalog::default(), Cache::default());
    catalog.tables = Some(tables);
    cache.follow(1, || (Arc::new(catalog), Freshness::Current));
    cache
}

/// These cells have the shards of one key and of their own names, and `main` has all others. The shard of a key without a
/// cell is moving.
fn map(others: &[(Option<&str>, i64)]) -> Map {
    let (mut map, mut rest) = (Map::default(), ShardSet::ALL);
    let placement = |cell, serves| Placement {
        cell,
        version: Version(1),
        serves,
        moving: None,
    };
    for (cell, key) in others {
        let keys = [Some(Key::Integer(*key)), cell.map(|name| Key::Text(name.as_bytes()))];
        let serves = ShardSet::from_iter(keys.into_iter().flatten().map(|key| key.shard()));
        rest = rest - serves;
        if let Some(cell) = cell {
            map.hear(placement(cell.parse().unwrap(), serves));
        }
    }
    map.hear(placement(CellName::MAIN, rest));
    map
}

/// The values of a statement's parameters follow it behind `<-`.
fn decide(line: &str, map: &Map, schema: Schema) -> String {
    let (sql, bound) = line.split_once("<-").unwrap_or((line, ""));
    let parameter = |value| Parameter {
        value: Some(value),
        is_binary: false,
        of_type: 0,
    };
    let values = Values {
        sql: sql.trim().as_bytes(),
        parameters: bound.split_whitespace().map(str::as_bytes).map(parameter).collect(),
        is_utf8: true,
    };
    let route = cache().verdict(values.sql, Lexing::default()).route.clone().unwrap();
    let cell = |target| match target {
        Target::Any => "any".to_owned(),
        Target::Cell(cell) => cell.to_string(),
        Target::Unknown => "unknown".to_owned(),
    };
    match Demand::of(&route, &values, Needs::default()).decide(map, schema) {
        Decision::OneCell(target) => cell(target),
        Decision::SplitInsert => "split".to_owned(),
        Decision::MultiCellQuery => "multi-cell".to_owned(),
        Decision::Broadcast(target, changes) => format!("broadcast {changes:?} from {}", cell(target)),
        Decision::EachCell(target) => format!("each cell, then {}", cell(target)),
        Decision::Refuse(Refusal { what, detail, hint }) => {
            let parts = [what, hint, detail].into_iter().filter(|part| !part.is_empty());
            format!("refused: {}", Vec::from_iter(parts).join(" / "))
        }
    }
}

#[test]
fn each_statement_gets_the_decision_of_its_line() {
    let (mut situation, mut wrong) = (None, Vec::new());
    let three_cells = map(&[(Some("b"), 2), (Some("c"), 3)]);
    for line in include_str!("decisions.txt")
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        match (line, line.split_once(" => ")) {
            ("[three cells]", _) => situation = Some((three_cells.clone(), Schema::Known)),
            ("[three cells, after a schema change]", _) => situation = Some((three_cells.clone(), Schema::Changed)),
            ("[2 is moving]", _) => situation = Some((map(&[(None, 2), (Some("c"), 3)]), Schema::Known)),
            ("[main has all shards]", _) => situation = Some((map(&[]), Schema::Known)),
            (_, halves) => {
                let ((statement, wanted), (map, schema)) = (halves.expect(line), situation.as_ref().unwrap());
                let got = decide(statement, map, *schema);
                wrong.extend((got != wanted).then(|| format!("{statement} => {got}")));
            }
        }
    }
    assert!(wrong.is_empty(), "the router has decided:\n{}", wrong.join("\n"));
}
