//! Prepared statements of a session.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use futures_util::future::try_join_all;
use postgres_types::Type;
use synapse_engine_identity::{ColumnId, TableId};
use synapse_engine_plan::Table;
use tokio_postgres::{Client, Statement};

use crate::constraints::{ATTRIBUTES_SQL, CONSTRAINTS_SQL, Constraints};
use crate::definitions;
use crate::error::{Error, Result};
use crate::excluders::Questions;
use crate::late::IN_PROGRESS_SQL;
use crate::orphans::{MARKS_TYPES, marks_sql};
use crate::render::{self, Op};
use crate::sentinels::Sentinels;
use crate::shape::{self, Shape};
use crate::transaction::{MARKER_SQL, MARKER_TYPES, POSITION_SQL, POSITION_TYPES};

/// The largest number of statements that are kept. After that all are prepared again. A plan takes some 20 KiB in the
/// backend.
const STATEMENTS_MAX: usize = 2_000;
/// How many statements are prepared in one round trip.
const AT_ONCE: usize = 200;

/// What a session has prepared, by table, operation and columns.
#[derive(Debug, Default)]
pub(crate) struct Statements {
    shapes: HashMap<TableId, (Arc<Table>, Arc<Shape>)>,
    prepared: HashMap<(TableId, Op), Vec<Prepared>>,
    constraints: HashMap<TableId, (Arc<Table>, Arc<Constraints>)>,
    /// By table and index of the constraint. There are no more than the catalogue has constraints.
    questions: HashMap<(TableId, usize), Questions>,
    pub(crate) sentinels: Sentinels,
    count: usize,
    marker: Option<Statement>,
    position: Option<Statement>,
    in_progress: Option<Statement>,
    definitions: Option<Statement>,
    about: About,
    marks: Option<Statement>,
}

/// The statements that ask the catalogue about a table.
#[derive(Debug, Default)]
struct About {
    key: Option<Statement>,
    constraints: Option<Statement>,
    attributes: Option<Statement>,
}

/// What a statement is made of.
#[derive(Clone, Debug)]
pub(crate) struct Wanted<'s> {
    pub(crate) op: Op,
    pub(crate) table: &'s Arc<Table>,
    pub(crate) columns: Cow<'s, [ColumnId]>,
}

#[derive(Debug)]
struct Prepared {
    columns: Vec<ColumnId>,
    statement: Statement,
}

impl Statements {
    /// Forgets what depends on tables.
    pub(crate) fn forget_tables(&mut self) {
        self.shapes.clear();
        self.prepared.clear();
        self.constraints.clear();
        self.questions.clear();
        self.sentinels = Sentinels::default();
        self.count = 0;
    }

    /// The statement, if it is prepared for the table as it is now.
    pub(crate) fn known(&self, op: Op, table: &Arc<Table>, columns: &[ColumnId]) -> Option<Statement> {
        let (shaped, _) = self.shapes.get(&table.id)?;
        if !same(shaped, table) {
            return None;
        }
        let all = self.prepared.get(&(table.id, op))?;
        let found = all.iter().find(|prepared| prepared.columns == columns)?;
        Some(found.statement.clone())
    }

    /// Prepares the statement: one or two round trips.
    pub(crate) async fn prepare(
        &mut self,
        client: &Client,
        op: Op,
        table: &Arc<Table>,
        columns: &[ColumnId],
    ) -> Result<Statement> {
        let shape = self.shape(client, table).await?;
        let statement = prepare(client, op, table, columns, &shape).await?;
        self.keep(op, table, columns, statement.clone());
        Ok(statement)
    }

    /// Prepares the statements that are not prepared yet, many in one round trip. A transaction may write to thousands
    /// of tables, and a round trip for each would take too long.
    pub(crate) async fn prepare_all(&mut self, client: &Client, wanted: &[Wanted<'_>]) -> Result<()> {
        let open = |wanted: &&Wanted<'_>| self.known(wanted.op, wanted.table, &wanted.columns).is_none();
        let mut open: Vec<_> = wanted.iter().filter(open).collect();
        open.truncate(STATEMENTS_MAX);
        for part in open.chunks(AT_ONCE) {
            let mut tables: Vec<&Arc<Table>> = part.iter().map(|wanted| wanted.table).collect();
            tables.dedup_by_key(|table| table.id);
            tables.retain(|table| table.has_key() && !self.is_shaped(table));
            if !tables.is_empty() {
                let sql = constant(&mut self.about.key, client, shape::SQL, &[Type::TEXT, Type::TEXT]).await?;
                let shapes = tables.iter().map(|table| Shape::ask(client, &sql, table));
                for (table, shape) in tables.iter().zip(try_join_all(shapes).await?) {
                    self.keep_shape(table, shape);
                }
            }
            let mut shapes = Vec::with_capacity(part.len());
            for wanted in part {
                shapes.push(self.shape(client, wanted.table).await?);
            }
            let statements = part.iter().zip(&shapes);
            let statements = statements.map(|(one, shape)| prepare(client, one.op, one.table, &one.columns, shape));
            for (one, statement) in part.iter().zip(try_join_all(statements).await?) {
                self.keep(one.op, one.table, &one.columns, statement);
            }
        }
        Ok(())
    }

    fn keep(&mut self, op: Op, table: &Arc<Table>, columns: &[ColumnId], statement: Statement) {
        if self.count >= STATEMENTS_MAX {
            self.prepared.clear();
            self.count = 0;
        }
        let columns = columns.to_vec();
        let prepared = Prepared { columns, statement };
        self.prepared.entry((table.id, op)).or_default().push(prepared);
        self.count += 1;
    }

    fn is_shaped(&self, table: &Arc<Table>) -> bool {
        self.shapes
            .get(&table.id)
            .is_some_and(|(shaped, _)| same(shaped, table))
    }

    fn keep_shape(&mut self, table: &Arc<Table>, shape: Shape) -> Arc<Shape> {
        let shape = Arc::new(shape);
        let before = self.shapes.insert(table.id, (Arc::clone(table), Arc::clone(&shape)));
        if before.is_some() {
            self.prepared.retain(|(id, _), _| *id != table.id);
            self.count = self.prepared.values().map(Vec::len).sum();
        }
        shape
    }

    /// The statement that begins every transaction.
    pub(crate) async fn marker(&mut self, client: &Client) -> Result<Statement> {
        constant(&mut self.marker, client, MARKER_SQL, &MARKER_TYPES).await
    }

    /// The statement before every COMMIT.
    pub(crate) async fn position(&mut self, client: &Client) -> Result<Statement> {
        constant(&mut self.position, client, POSITION_SQL, &POSITION_TYPES).await
    }

    /// The statement that finds what is in progress.
    pub(crate) async fn in_progress(&mut self, client: &Client) -> Result<Statement> {
        constant(&mut self.in_progress, client, IN_PROGRESS_SQL, &[]).await
    }

    /// The constraints besides the key that keep rows of the table apart.
    pub(crate) async fn constraints(&mut self, client: &Client, table: &Arc<Table>) -> Result<Arc<Constraints>> {
        if let Some((read, constraints)) = self.constraints.get(&table.id)
            && same(read, table)
        {
            return Ok(Arc::clone(constraints));
        }
        self.questions.retain(|(id, _), _| *id != table.id);
        let shape = Shape::clone(&*self.shape(client, table).await?);
        let about = &mut self.about;
        let types = [Type::TEXT, Type::TEXT, Type::OID];
        let sql = constant(&mut about.constraints, client, CONSTRAINTS_SQL, &types).await?;
        let attributes = constant(&mut about.attributes, client, ATTRIBUTES_SQL, &types[..2]).await?;
        let constraints = Arc::new(Constraints::ask(client, &sql, &attributes, (table, shape)).await?);
        self.constraints
            .insert(table.id, (Arc::clone(table), Arc::clone(&constraints)));
        Ok(constraints)
    }

    /// The statements that ask about the constraint at index `at`.
    pub(crate) async fn questions(
        &mut self,
        client: &Client,
        table: &Arc<Table>,
        constraints: &Constraints,
        at: usize,
    ) -> Result<Questions> {
        if let Some(known) = self.questions.get(&(table.id, at)) {
            return Ok(known.clone());
        }
        let constraint = &constraints.all[at];
        let types = vec![Type::TEXT_ARRAY; render::sent(table, constraint).len()];
        let doing = Error::doing("prepare a question about rows that exclude each other");
        let standing = render::standing(table, constraints, constraint);
        let apart = render::apart(table, constraints, constraint);
        let questions = Questions {
            standing: client.prepare_typed(&standing, &types).await.map_err(doing)?,
            apart: client.prepare_typed(&apart, &types).await.map_err(doing)?,
        };
        self.questions.insert((table.id, at), questions.clone());
        Ok(questions)
    }

    /// The statement that looks whether tables were altered.
    pub(crate) async fn definitions(&mut self, client: &Client, version: &str) -> Result<Statement> {
        if let Some(known) = &self.definitions {
            return Ok(known.clone());
        }
        let sql = definitions::sql(version);
        constant(&mut self.definitions, client, &sql, &definitions::TYPES).await
    }

    /// The statement that reads the marks of foreign keys.
    pub(crate) async fn marks(&mut self, client: &Client) -> Result<Statement> {
        constant(&mut self.marks, client, &marks_sql(), &MARKS_TYPES).await
    }

    /// How the table's key is compared.
    pub(crate) async fn shape(&mut self, client: &Client, table: &Arc<Table>) -> Result<Arc<Shape>> {
        if let Some((shaped, shape)) = self.shapes.get(&table.id)
            && same(shaped, table)
        {
            return Ok(Arc::clone(shape));
        }
        let shape = if table.has_key() {
            let sql = constant(&mut self.about.key, client, shape::SQL, &[Type::TEXT, Type::TEXT]).await?;
            Shape::ask(client, &sql, table).await?
        } else {
            Shape::keyless()
        };
        Ok(self.keep_shape(table, shape))
    }
}

async fn prepare(client: &Client, op: Op, table: &Table, columns: &[ColumnId], shape: &Shape) -> Result<Statement> {
    let sql = render::statement(op, table, columns, shape);
    let (count, guarded) = render::parameters(op, table, columns);
    let mut types = vec![Type::TEXT_ARRAY; count];
    if guarded {
        types.extend([Type::OID_ARRAY, Type::TEXT]);
    }
    let prepared = client.prepare_typed(&sql, &types).await;
    prepared.map_err(Error::doing("prepare a statement"))
}

async fn constant(known: &mut Option<Statement>, client: &Client, sql: &str, types: &[Type]) -> Result<Statement> {
    if let Some(known) = known {
        return Ok(known.clone());
    }
    let prepared = client.prepare_typed(sql, types).await;
    let prepared = prepared.map_err(Error::doing("prepare a statement of every transaction"))?;
    Ok(known.insert(prepared).clone())
}

pub(crate) fn same(a: &Arc<Table>, b: &Arc<Table>) -> bool {
    Arc::ptr_eq(a, b) || a == b
}
