//! The local tables as the plan crate describes them, and conversions between keys and rows.

use std::sync::Arc;

use synapse_engine_change::{Change, Relation, Value};
use synapse_engine_identity::{ColumnId, KeyHash, RowId, TableId};
use synapse_engine_plan::{Constrained, KeyClass, PolicySet, TableColumn, Tables};

use crate::policies;
use crate::postgres::{Datum, Migrated, Table};

/// The replicated tables, as an engine knows them that last read the catalogue at this stage of the node's migrations.
#[derive(Debug)]
pub(crate) struct Catalog {
    tables: Vec<Arc<synapse_engine_plan::Table>>,
}

impl Catalog {
    pub(crate) fn new(migrated: Migrated) -> Self {
        let there = |table: &Table| *table != Table::Grown || migrated > Migrated::Absent;
        let tables = Table::ALL.into_iter().filter(there);
        Catalog {
            tables: tables.map(|table| Arc::new(described(table, migrated))).collect(),
        }
    }
}

impl Tables for Catalog {
    fn find(&self, relation: &Relation) -> Option<Arc<synapse_engine_plan::Table>> {
        self.tables
            .iter()
            .find(|table| table.name == relation.name)
            .map(Arc::clone)
    }

    fn policy(&self, change: &Change<'_>) -> Option<PolicySet> {
        policies::of_change(change)
    }
}

fn described(table: Table, migrated: Migrated) -> synapse_engine_plan::Table {
    let column = |(at, name): (usize, &&str)| TableColumn {
        name: (*name).to_owned(),
        type_sql: "pg_catalog.int8".to_owned(),
        base_type_sql: None,
        class: KeyClass::Exact,
        identity_always: false,
        writable: !migrated.computes(table, at),
        dropped: false,
        formerly: Vec::new(),
    };
    synapse_engine_plan::Table {
        id: table_id(table),
        schema: "public".to_owned(),
        name: table.name().to_owned(),
        columns: table.columns()[..migrated.width(table)]
            .iter()
            .enumerate()
            .map(column)
            .collect(),
        key: if table.keyed() { vec![ColumnId(0)] } else { Vec::new() },
        constrained: match table.unique().len() {
            0 | 1 => Constrained::No,
            _ => Constrained::Enforced,
        },
        owner: None,
        version: None,
    }
}

pub(crate) fn table_id(table: Table) -> TableId {
    TableId(u32::try_from(table.index()).expect("there are a few tables"))
}

pub(crate) fn table_of(id: TableId) -> Table {
    Table::ALL[id.0 as usize]
}

pub(crate) fn row_id(table: Table, key: u64) -> RowId {
    let text = key.to_string();
    RowId {
        table: table_id(table),
        key: KeyHash::of([text.as_bytes()]),
    }
}

/// The number that a value encodes; `None` when the stream does not carry the value.
pub(crate) fn datum(value: Value<'_>) -> Option<Datum> {
    match value {
        Value::Null => Some(None),
        Value::Unchanged => None,
        Value::Text(text) => {
            // Numbers are kept modulo 2^64, and a sum may exceed that.
            let number = std::str::from_utf8(text)
                .ok()
                .and_then(|text| text.parse::<i128>().ok());
            let number = number.expect("simulated values are numbers").rem_euclid(1 << 64);
            Some(Some(u64::try_from(number).expect("it is a remainder")))
        }
        Value::Binary(_) => unreachable!("simulated values are sent as text"),
    }
}
