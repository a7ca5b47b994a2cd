//! Answers the requests of peers. Requests of a node to itself are answered here too, without a link.

mod another;
mod applied;
mod before;
mod blocks;
mod copies;
mod drops;
mod hold;
mod new_cells;
mod schema;
mod texts;

use std::str::FromStr;

use futures_util::future::BoxFuture;
use synapse_engine_compare::repair;
use synapse_engine_compare::verify;
use synapse_engine_context::captured;
use synapse_engine_context::error::Error;
use synapse_engine_context::messages::{Answer, Answers, Request, TableShape};
use synapse_engine_context::shared::Shared;
use synapse_engine_context::sql;
use synapse_engine_context::tables::{catalog, refresh};
use synapse_engine_join as join;
use synapse_engine_policies as policies;
use synapse_engine_setup::{Column, Table};
use synapse_engine_statements::DisplacedTable;
use tokio::sync::mpsc;

use crate::daemon::Daemon;
pub(crate) use another::KeptKeys;
pub(crate) use copies::OpenCopy;
use hold::{hold, resume};
pub(crate) use new_cells::NewCells;

impl Answers for Daemon {
    fn answer<'a>(&'a self, request: Request, parts: &'a mpsc::Sender<Answer>) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(perform(self, request, parts))
    }
}

async fn perform(daemon: &Daemon, request: Request, parts: &mpsc::Sender<Answer>) -> Result<(), Error> {
    let shared = &daemon.shared;
    let one = match request {
        Request::Position => position(shared).await?,
        Request::Applied { wanted, patience_ms } => applied::applied(shared, &wanted, patience_ms).await,
        Request::Hold { to } => hold(shared, to).map(|()| Answer::Done)?,
        Request::Resume { to } => resume(shared, to).map(|()| Answer::Done)?,
        Request::MemberStatus => Answer::MemberStatus(join::member_status(shared)?),
        Request::CanGiveCopy => copies::require_source(daemon).map(|()| Answer::Done)?,
        Request::OnlyHere => Answer::Problems(synapse_engine_context::only_here::only_here(shared).await?),
        Request::CopyTables => tables_to_copy(daemon).await?,
        Request::CopyOpen { joiner, members } => return copies::open(daemon, joiner, members, parts).await,
        Request::CopyTable { copy, table } => return copies::table(daemon, copy, &table, parts).await,
        Request::CopyDisplaced { copy, schema, table } => {
            return copies::aside(daemon, copy, (&schema, &table), DisplacedTable::Displaced, parts).await;
        }
        Request::CopyRivals { copy, schema, table } => {
            return copies::aside(daemon, copy, (&schema, &table), DisplacedTable::Rivals, parts).await;
        }
        Request::CopySchema => return schema::send_dump(shared, parts).await,
        Request::SchemaHistory => return schema::history(shared, parts).await,
        Request::FilledViews => Answer::Views(schema::filled_views(shared).await?),
        Request::Tables => tables(shared).await?,
        Request::Digest { part, buckets } => return verify::read::digests(shared, &part, buckets, parts).await,
        Request::Keys { part, buckets, wanted } => {
            return verify::read::keys(shared, &part, buckets, &wanted, parts).await;
        }
        Request::Rows { part, keys } => return verify::read::rows(shared, &part, &keys, parts).await,
        Request::Values { part, keys } => return verify::read::values(shared, &part, &keys, parts).await,
        Request::Blocks { origin, after, until } => return blocks::blocks(shared, origin, after, until, parts).await,
        Request::Written { part, keys } => return repair::written(shared, &part, &keys, parts).await,
        Request::Repair(rows) => repair::execute(shared, &rows).await?,
        Request::CheckPolicy { schema, table, policy } => {
            Answer::Problems(policies::problems(shared, &schema, &table, &read(&policy)?).await?)
        }
        Request::SetPolicy { schema, table, policy } => {
            // Setting a policy asks this node too. The future is boxed, because otherwise it would contain itself.
            policies::agree::given(Box::pin(policies::set::give(shared, &schema, &table, &read(&policy)?)).await)
        }
        Request::CheckForeignKeys { schema, table } => {
            Answer::Problems(policies::foreign_keys::problems(shared, &schema, &table).await?)
        }
        Request::SetForeignKeys { schema, table, rule } => {
            let rule = read(&rule)?;
            policies::agree::given(Box::pin(policies::foreign_keys::give(shared, &schema, &table, rule)).await)
        }
        Request::Drops { schema, table } => Answer::Drops(drops::drops(shared, &schema, &table).await?),
        Request::HeardDrops { origin, schema, table } => drops::heard(shared, origin, &schema, &table)?,
        Request::KnowsResends => Answer::Done,
        Request::InDoubt => Answer::InDoubt(shared.is_in_doubt()),
        // A node that is being copied has no values that others lack. Its capture does not run, so nothing may wait for that.
        Request::RowBefore(_) | Request::RowTexts { known: Some(_), .. } if !shared.state().join.streams() => {
            Answer::RowTexts(None)
        }
        Request::RowBefore(wanted) => Answer::RowTexts(before::row(shared, &wanted).await?),
        Request::Writes { allowed } => hold::writes(daemon, allowed).await?,
        Request::Problems => crate::status::report(daemon).await,
        Request::Schema => return synapse_engine_schema::describe(shared, parts).await,
        Request::SchemaChange(question) => Answer::SchemaChange(daemon.schema.answer(question).await?),
        Request::StandingRows(wanted) => return texts::standing(daemon, &wanted, texts::Rows::One, parts).await,
        Request::ManyStandingRows(wanted) => return texts::standing(daemon, &wanted, texts::Rows::Many, parts).await,
        Request::RowTexts {
            schema,
            table,
            key,
            columns,
            known,
        } => Answer::RowTexts(texts::row(shared, (&schema, &table), &key, &columns, known).await?),
    };
    // An error means that the asker is gone and does not want the answer.
    let _ = parts.send(one).await;
    Ok(())
}

async fn tables(shared: &Shared) -> Result<Answer, Error> {
    let tables = catalog(shared).await?.tables;
    let shapes = tables.iter().map(|table| shape(table, |_| true));
    Ok(Answer::Tables(shapes.collect()))
}

async fn tables_to_copy(daemon: &Daemon) -> Result<Answer, Error> {
    refresh(&daemon.shared, &mut sql::connect(&daemon.shared, "tables").await?).await?;
    Ok(Answer::Tables(copies::to_copy(daemon)))
}

async fn position(shared: &Shared) -> Result<Answer, Error> {
    let lsn = captured::last(shared, &sql::connect(shared, "wait").await?).await?;
    Ok(Answer::Position { origin: shared.me, lsn })
}

/// Reads a policy, or a rule for foreign keys.
fn read<T: FromStr<Err: ToString>>(text: &str) -> Result<T, Error> {
    text.parse().map_err(|error: T::Err| Error::Refused(error.to_string()))
}

/// The shape of a table, with the columns that are wanted.
fn shape(table: &Table, is_wanted: fn(&Column) -> bool) -> TableShape {
    let columns = table.columns.iter().filter(|column| is_wanted(column));
    TableShape {
        schema: table.schema.clone(),
        table: table.name.clone(),
        columns: columns.map(|column| column.name.clone()).collect(),
        key: table.key().map_or_else(Vec::new, |key| key.columns.clone()),
    }
}
