//! Converts pgoutput's relations into ours, and decides which of them are replicated.

use std::collections::HashMap;
use std::slice::from_ref;
use std::sync::Arc;

use synapse_engine_change::{ChangeSet, OpCode, Relation};
use synapse_engine_context::converted;
use synapse_engine_context::error::Error;
use synapse_engine_context::feeds::{is_message, mark_truncate};
use synapse_engine_context::shared::Shared;
use synapse_engine_context::tables::{self, from_relation};
use synapse_engine_plan::Mapping;
use synapse_engine_setup::{
    Fingerprint, OUTBOX, POLICIES, Pattern, SCHEMA, VERSIONS, Versions, excluded, is_protocol_table,
};
use synapse_wal_pgoutput as pgoutput;
use synapse_wal_types::Oid;

use super::contention::{GivenUp, is, text};

/// Relations of the stream. Each is converted once.
pub(super) struct Relations {
    pub(super) shared: Arc<Shared>,
    pub(super) sql: tokio_postgres::Client,
    versions: Versions,
    exclude: Vec<Pattern>,
    /// The converted relations by the table's OID. The stream describes a table again after each change of it, with a
    /// new `Arc`.
    converted: HashMap<Oid, (Arc<pgoutput::Relation>, Option<Arc<Relation>>)>,
    /// Each with the catalogue that it was made from.
    mappings: HashMap<Arc<Relation>, (Fingerprint, Mapping)>,
    /// The catalogue of the last [`Self::forget_outdated`].
    kept_for: Fingerprint,
}

impl Relations {
    pub(super) fn new(shared: Arc<Shared>, sql: tokio_postgres::Client) -> Self {
        Relations {
            exclude: tables::exclusions(&shared),
            shared,
            sql,
            versions: Versions::default(),
            converted: HashMap::new(),
            mappings: HashMap::new(),
            kept_for: Fingerprint(0),
        }
    }

    /// Appends a change of the stream, unless its table is not replicated.
    pub(super) async fn push(
        &mut self,
        set: &mut ChangeSet,
        change: &pgoutput::Change<'_>,
        xid: u32,
    ) -> Result<(), Error> {
        let relations = match change {
            pgoutput::Change::Message { .. } => &[][..],
            pgoutput::Change::Delete { relation, .. } if is(relation, OUTBOX) => &[],
            pgoutput::Change::Insert { relation, new }
                if is(relation, OUTBOX) && self.refills_excluded(relation, new) =>
            {
                &[]
            }
            pgoutput::Change::Insert { relation, .. } | pgoutput::Change::Update { relation, .. } => from_ref(relation),
            pgoutput::Change::Delete { relation, .. } => {
                if let Some(given_up) = GivenUp::of(change, &self.shared.directory()) {
                    set.push(&given_up.relation, OpCode::DeleteKey, xid, given_up.tuple())?;
                }
                from_ref(relation)
            }
            pgoutput::Change::Truncate { relations, options } => {
                mark_truncate(&self.shared, set, options.cascade, xid)?;
                relations
            }
        };
        for relation in relations {
            if let Some(ours) = self.convert(relation).await? {
                converted::push(set, &ours, change, xid)?;
            }
        }
        Ok(())
    }

    /// Makes sure that every relation of `set` has a mapping. Relations that come back from a spool are new values.
    pub(super) fn check(&mut self, set: &ChangeSet) -> Result<(), Error> {
        let now = self.shared.directory().fingerprint;
        for relation in set.parts().0.iter().filter(|it| !is_message(it)) {
            if self.mappings.get(relation).is_none_or(|(from, _)| *from != now) {
                let mapping = self.map(relation)?;
                self.mappings.insert(Arc::clone(relation), (now, mapping));
            }
        }
        Ok(())
    }

    /// Drops the mappings of earlier catalogues. No set may be waiting to be noted.
    pub(super) fn forget_outdated(&mut self) {
        let now = self.shared.directory().fingerprint;
        if std::mem::replace(&mut self.kept_for, now) != now {
            self.mappings.retain(|_, (from, _)| *from == now);
        }
    }

    /// Whether a row of the outbox would have peers empty a table whose rows they do not get.
    fn refills_excluded(&self, relation: &pgoutput::Relation, row: &pgoutput::TupleData<'_>) -> bool {
        let table = text(relation, row, "schema_name").zip(text(relation, row, "table_name"));
        table.is_some_and(|(schema, name)| excluded(&self.exclude, schema, name))
    }

    /// The mapping of a relation that was pushed or checked.
    pub(super) fn mapping(&self, relation: &Arc<Relation>) -> &Mapping {
        &self
            .mappings
            .get(relation)
            .expect("every set is checked before it is noted")
            .1
    }

    async fn convert(&mut self, relation: &Arc<pgoutput::Relation>) -> Result<Option<Arc<Relation>>, Error> {
        if let Some((known, ours)) = self.converted.get(&relation.oid)
            && Arc::ptr_eq(known, relation)
        {
            return Ok(ours.clone());
        }
        let (schema, name) = (&relation.schema, &relation.name);
        let ours = if !replicated(&self.exclude, schema, name) {
            None
        } else {
            if !is(relation, OUTBOX) && self.is_outdated(relation).await? {
                tables::refresh(&self.shared, &mut self.sql).await?;
            }
            Some(Arc::new(self.ours(relation)))
        };
        self.converted
            .insert(relation.oid, (Arc::clone(relation), ours.clone()));
        Ok(ours)
    }

    /// Whether the catalogue was read before the table got the definition that the stream describes now.
    async fn is_outdated(&mut self, relation: &pgoutput::Relation) -> Result<bool, Error> {
        let version = self.versions.of(&self.sql, relation.oid).await?;
        let directory = self.shared.directory();
        let known = directory.get(&relation.schema, &relation.name);
        // If the table no longer exists, only the stream describes it.
        Ok(version.is_some() && known.and_then(|table| table.version.as_deref()) != version.as_deref())
    }

    /// Converts a relation. Under REPLICA IDENTITY FULL the stream marks every column as part of the key; we mark those
    /// of the primary key. Where a unique index serves as the key, no column is marked: each node takes the key from
    /// its own table, as it did before any index was taken. So it does where schema changes travel: the catalogue may be
    /// newer than the row, and a peer's table has the key of the row's own moment.
    fn ours(&self, relation: &pgoutput::Relation) -> Relation {
        let directory = self.shared.directory();
        let table = directory.catalog.find(&relation.schema, &relation.name);
        let primary_key = table
            .and_then(|table| table.primary_key.as_ref())
            .filter(|key| !key.deferrable && !self.shared.schema.replicates());
        converted::relation(relation, primary_key.map_or(&[], |key| &key.columns))
    }

    fn map(&self, relation: &Arc<Relation>) -> Result<Mapping, Error> {
        let directory = self.shared.directory();
        if let Some(table) = directory.get(&relation.schema, &relation.name)
            && let Ok(mapping) = Mapping::of_applied(relation, table)
        {
            return Ok(mapping);
        }
        // The catalogue has changed since this transaction, so the relation's own description is used.
        let table = Arc::new(from_relation(relation, &self.shared.numbers));
        Mapping::new(relation, &table).map_err(|error| Error::Refused(error.to_string()))
    }
}

/// Whether a table is replicated. Of our own schema some are, whatever the configuration excludes.
fn replicated(exclude: &[Pattern], schema: &str, name: &str) -> bool {
    match schema == SCHEMA {
        true => [POLICIES, VERSIONS, OUTBOX].contains(&name) || is_protocol_table(name),
        false => !excluded(exclude, schema, name),
    }
}
