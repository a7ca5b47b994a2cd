//! Which changes a consumer gets, and how their tables are described to it.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use synapse_engine_change::{Change, Relation};
use synapse_engine_context::shared::Shared;
use synapse_engine_context::tables::exclusions;
use synapse_engine_setup::{Fingerprint, excluded};
use synapse_shard_feed::{Actions, Attribute, SCHEMA, Table};
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use crate::error::Error;
use crate::source::Branch;

/// Each publication as of version $2: its definition, whether that is the newest, and the tables of its next one up to $3.
/// A publication's first definition counts for earlier times too.
const DEFINITIONS: &str = "SELECT name, definition::text, version = (SELECT max(version) FROM synapse.feed_publications WHERE name = p.name), \
    (SELECT (definition -> 'tables')::text FROM synapse.feed_publications WHERE name = p.name AND version > $2 AND version <= $3 ORDER BY version LIMIT 1) \
    FROM synapse.feed_publications p WHERE name = ANY ($1) AND version = (SELECT coalesce(max(version) \
    FILTER (WHERE version <= $2), min(version)) FROM synapse.feed_publications WHERE name = p.name) ORDER BY version";
/// The journal has the OIDs of another server.
const COLUMNS: &str = "SELECT attname::text, atttypid, attgenerated <> '', nspname::text, typname::text \
    FROM pg_attribute, LATERAL (WITH RECURSIVE base AS (SELECT * FROM pg_type WHERE oid = atttypid \
        UNION ALL SELECT t.* FROM pg_type t JOIN base ON t.oid = base.typbasetype) SELECT * FROM base WHERE typtype <> 'd') t \
    JOIN pg_namespace n ON n.oid = typnamespace WHERE attrelid = to_regclass(format('%I.%I', $1, $2)) AND attnum > 0";
const MAY_READ: &str = "SELECT synapse.may_read_feed_of($1, to_regclass(format('%I.%I', $2, $3)))";
/// Lower OIDs are the same on all servers (`FirstGenbkiObjectId`).
const FIRST_OWN_OID: u32 = 10_000;
const TEXT_OID: u32 = 25;

type Name = (String, String);

/// As `synapse.describe_publication` has it.
#[derive(Deserialize)]
struct Definition {
    all: bool,
    schemas: Vec<String>,
    generated: bool,
    actions: Actions,
    tables: Vec<Listed>,
}

/// A table that has rows.
#[derive(Deserialize)]
struct Listed {
    schema: String,
    name: String,
    /// It is published under this name.
    root: Name,
    partitions: usize,
    sharded: bool,
    /// The name, the type and the modifier of each column whose type takes one. The journal has no modifiers.
    modifiers: Vec<(String, u32, i32)>,
}

struct Published {
    table: Listed,
    generated: bool,
    actions: Actions,
}

/// What the consumer gets of one relation.
pub(crate) struct Sent {
    table: Arc<Table>,
    actions: Actions,
    sharded: bool,
}

pub(crate) struct Publications {
    shared: Arc<Shared>,
    role: String,
    names: Vec<String>,
    /// The versions before and after the present transaction.
    versions: (u64, u64),
    /// The version that `published` is of, and the last one of its transaction.
    loaded: Option<(u64, u64)>,
    published: HashMap<Name, Published>,
    /// The relations that have been seen, under this catalogue.
    sent: (Fingerprint, HashMap<Arc<Relation>, Option<Arc<Sent>>>),
}

/// The table of the next change of a branch, if the consumer gets that change.
/// Each cell has the rows of reference tables, and the consumer gets those of `main`.
pub(crate) fn sent<'a>(branch: &'a Branch, change: &Change<'_>) -> Option<&'a Arc<Table>> {
    let sent = branch.table.as_ref().filter(|_| !branch.marks.hides(change))?;
    let is_published = match change {
        Change::Insert { .. } => sent.actions.insert,
        Change::Update { .. } => sent.actions.update,
        Change::Delete { .. } => sent.actions.delete,
        Change::Truncate { .. } => sent.actions.truncate,
    };
    (is_published && (sent.sharded || branch.cell.is_main())).then_some(&sent.table)
}

/// Fails if the next change of one of so many branches would leave the consumer with wrong rows.
pub(crate) fn check(branch: &Branch, change: &Change<'_>, branches: usize) -> Result<(), Error> {
    let table = || format!("{}.{}", change.relation().schema, change.relation().name);
    // Another cell's branch may have come without its decision.
    let is_alone = branch.marks.is_one_cell || branches == 1 && !branch.cell.is_main();
    let lacks = |it: Actions| (it.insert || it.delete) && !(it.insert && it.update && it.delete);
    let is = |wrong: &dyn Fn(Actions) -> bool| branch.table.as_ref().is_some_and(|it| it.sharded && wrong(it.actions));
    match change {
        Change::Truncate { .. } if is_alone && is(&|it| it.truncate) => Err(Error::Truncated(table(), branch.cell)),
        Change::Delete { .. } if branch.marks.departs && is(&lacks) => Err(Error::Departed(table())),
        Change::Insert { .. } | Change::Update { .. } | Change::Delete { .. } | Change::Truncate { .. } => Ok(()),
    }
}

fn parse<T: DeserializeOwned>(text: &str) -> Result<T, Error> {
    serde_json::from_str(text).map_err(|it| Error::Unreadable(it.to_string()))
}

impl Publications {
    pub(crate) fn new(shared: &Arc<Shared>, role: &str, names: Vec<String>) -> Self {
        Publications {
            shared: Arc::clone(shared),
            role: role.to_owned(),
            names,
            versions: (0, 0),
            loaded: None,
            published: HashMap::new(),
            sent: (Fingerprint(0), HashMap::new()),
        }
    }

    /// The next transaction takes the publications from one version to the other.
    pub(crate) fn begin(&mut self, before: u64, after: u64) {
        self.versions = (before, after);
    }

    /// Between two transactions: forgets the descriptions if the schema has changed.
    pub(crate) fn review(&mut self) {
        let now = self.shared.directory().fingerprint;
        if self.sent.0 != now {
            self.sent = (now, HashMap::new());
        }
    }

    /// What the consumer gets of the table of a branch's next change, by the publications at that point of the transaction.
    pub(crate) async fn table(&mut self, session: &Client, branch: &Branch) -> Result<Option<Arc<Sent>>, Error> {
        let Some(change) = branch.head().filter(|it| it.relation().schema != SCHEMA) else {
            return Ok(None);
        };
        let (before, after) = self.versions;
        let wanted = (branch.marks.published.clamp(before, after), after);
        if self.loaded != Some(wanted) {
            self.load(session, wanted).await?;
        }
        if let Some(sent) = self.sent.1.get(change.relation()) {
            return Ok(sent.clone());
        }
        let sent = self.describe(session, change.relation()).await?.map(Arc::new);
        self.sent.1.insert(Arc::clone(change.relation()), sent.clone());
        Ok(sent)
    }

    async fn load(&mut self, session: &Client, wanted: (u64, u64)) -> Result<(), Error> {
        let versions = [wanted.0, wanted.1].map(u64::cast_signed);
        let values = [
            (&self.names as _, Type::TEXT_ARRAY),
            (&versions[0] as _, Type::INT8),
            (&versions[1] as _, Type::INT8),
        ];
        let (rows, exclude) = (
            session.query_typed(DEFINITIONS, &values).await?,
            exclusions(&self.shared),
        );
        (self.published, self.sent.1, self.loaded) = Default::default();
        for row in rows {
            let definition: Definition = match (row.try_get::<_, Option<&str>>(1)?, row.try_get(2)?) {
                (Some(text), _) => parse(text)?,
                (None, true) => return Err(Error::NoPublication(row.try_get(0)?)),
                (None, false) => continue,
            };
            // The rows of CREATE TABLE AS come before the version that lists their table.
            let mut tables: Vec<Listed> = parse(row.try_get::<_, Option<&str>>(3)?.unwrap_or("[]"))?;
            let names = HashSet::<_>::from_iter(definition.tables.iter().map(|it| (&it.schema, &it.name)));
            tables.retain(|it| {
                (definition.all || definition.schemas.contains(&it.schema)) && !names.contains(&(&it.schema, &it.name))
            });
            for mut table in tables.into_iter().chain(definition.tables) {
                let (name, mut actions) = ((table.schema.clone(), table.name.clone()), definition.actions);
                if !definition.all && excluded(&exclude, &name.0, &name.1) {
                    let what = format!("the table {}.{}, which is not replicated", name.0, name.1);
                    return Err(Error::unsupported(what, "take it out of the publication"));
                }
                if let Some(other) = self.published.remove(&name) {
                    actions.insert |= other.actions.insert;
                    actions.update |= other.actions.update;
                    actions.delete |= other.actions.delete;
                    actions.truncate |= other.actions.truncate;
                    // Of two publications, the one with the higher root names the table.
                    if table.root == name || other.table.partitions > table.partitions {
                        table = other.table;
                    }
                }
                let published = Published {
                    table,
                    generated: definition.generated,
                    actions,
                };
                self.published.insert(name, published);
            }
        }
        self.loaded = Some(wanted);
        Ok(())
    }

    async fn describe(&self, session: &Client, relation: &Arc<Relation>) -> Result<Option<Sent>, Error> {
        let Some(published) = self.published.get(&(relation.schema.clone(), relation.name.clone())) else {
            return Ok(None);
        };
        let (root, text) = (&published.table.root, |it| (it, Type::TEXT));
        let values = [text(&self.role as _), text(&root.0 as _), text(&root.1 as _)];
        if !session
            .query_typed_one(MAY_READ, &values)
            .await?
            .try_get::<_, bool>(0)?
        {
            let hint = "a feed has all rows, so its role needs SELECT, and BYPASSRLS if the table has row security";
            return Err(Error::Denied(format!("table {}.{}", root.0, root.1), hint));
        }
        let present = session.query_typed(COLUMNS, &values[1..]).await?;
        let attribute = |(at, column): (usize, &synapse_engine_change::Column)| {
            let now = present.iter().find(|it| it.get::<_, &str>(0) == column.name);
            let is_own = column.type_oid >= FIRST_OWN_OID;
            let is_alike = |oid: u32| is_own && oid >= FIRST_OWN_OID || oid == column.type_oid;
            let alike = now.filter(|it| is_alike(it.get(1)));
            let is_generated = now.is_some_and(|it| it.get(2));
            let mut modifiers = published.table.modifiers.iter();
            let modifier = modifiers.find(|it| it.0 == column.name && is_alike(it.1));
            (!is_generated || published.generated || column.key).then(|| Attribute {
                at,
                // A type that may be gone is sent as text.
                type_oid: alike.map_or(if is_own { TEXT_OID } else { column.type_oid }, |it| it.get(1)),
                modifier: modifier.map_or(-1, |it| it.2),
                type_name: alike.filter(|_| is_own).map(|it| (it.get(3), it.get(4))),
            })
        };
        let table = Table {
            relation: Arc::clone(relation),
            name: root.clone(),
            partitions: published.table.partitions,
            columns: relation.columns.iter().enumerate().filter_map(attribute).collect(),
        };
        Ok(Some(Sent {
            table: Arc::new(table),
            actions: published.actions,
            sharded: published.table.sharded,
        }))
    }
}
