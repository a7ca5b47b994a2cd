//! After a transaction has renamed or sharded a table, or has changed code, the endpoint's catalogue proves nothing for it. The
//! server's answer then takes its place (decision 44).

use synapse_shard_sql::{CHANGED, Footprint, Loans, Numbered, Tables};

use super::{Facts, Storage};

impl Facts {
    /// Whether a name means a table that is sharded by a column, or a child.
    pub(crate) fn has_sharded_table(&self) -> bool {
        let mut all = self.relations.values();
        all.any(|table| matches!(table.storage, Storage::Sharded { .. }))
    }

    /// The same, or a table of a tenant.
    pub(crate) fn has_sharded_rows(&self) -> bool {
        let mut all = self.relations.values();
        all.any(|table| matches!(table.storage, Storage::Sharded { .. } | Storage::Tenant { .. }))
    }

    /// A catalogue that knows no key, and by which all code with a query may use any shard.
    pub(crate) fn in_place_of(&self, known: &Tables) -> Tables {
        let mut tables = Tables {
            implicit: known.implicit,
            row_functions: known.row_functions.clone(),
            has_own_equality: true,
            has_cascading_keys: true,
            loans: known.loans.as_ref().map(|_| Loans::default()),
            ..Tables::default()
        };
        let functions = self.functions_in_doubt.iter().chain(&known.row_functions);
        for name in functions {
            tables.calls.insert(name.clone(), Footprint::EVERYWHERE);
            tables.causes.insert(name.clone(), format!("it {CHANGED}"));
        }
        for table in self.relations.values() {
            for (code, footprints) in [
                (&table.read_by, &mut tables.reads),
                (&table.written_by, &mut tables.writes),
            ] {
                if let Some(code) = code {
                    footprints.insert(table.name.clone(), Footprint::EVERYWHERE);
                    tables.causes.insert(table.name.clone(), format!("{code} {CHANGED}"));
                }
            }
        }
        tables
    }
}

impl super::RelationFacts {
    /// The columns that sequences fill, if `main` lends their numbers.
    pub(crate) fn numbered(&self, facts: &Facts, tables: &Tables) -> Vec<Numbered> {
        if !facts.are_changed || tables.loans.is_none() {
            return Vec::from_iter(tables.numbered(Some(&self.schema), &self.name).into_iter().cloned());
        }
        let columns = self.columns.iter().enumerate();
        let numbered = columns.filter(|(_, column)| self.numbered.contains(&column.name));
        Vec::from_iter(numbered.map(|(position, column)| Numbered {
            name: column.name.clone(),
            position,
            of_type: column.of_type.clone(),
        }))
    }
}
