//! Reads which code each name of the database can run.

use std::collections::BTreeSet;

use synapse_shard_classify::{Code, CustomNames, Leaves, Reach, Use};
use synapse_shard_sql::Events;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Row};

use crate::error::Error;

const REACH: &str = include_str!("../../sql/reach.sql");
const HAS_CACHED_SEQUENCE: &str = "SELECT EXISTS (SELECT FROM pg_sequence JOIN pg_class c ON c.oid = seqrelid WHERE seqcache > 1 AND relpersistence <> 't')";
const IS_CUSTOM: &str =
    "SELECT current_setting($1, true) IS NULL OR NOT EXISTS (SELECT FROM pg_settings WHERE lower(name) = $1)";

/// The rows about lasting objects, and those about the temporary objects of all sessions.
pub(crate) async fn rows(session: &Client) -> Result<[Vec<Row>; 2], Error> {
    let mut both = [Vec::new(), Vec::new()];
    for row in session.query(REACH, &[]).await? {
        both[usize::from(row.try_get::<_, bool>("is_temporary")?)].push(row);
    }
    Ok(both)
}

/// `rows` are the lasting ones. A temporary name stays unknown, so its own session is inspected after it.
pub(crate) async fn read(session: &Client, rows: Vec<Row>) -> Result<Reach, Error> {
    let mut all = off_thread(move || rows.iter().map(code).collect::<Result<Vec<_>, _>>()).await??;
    let custom = custom_settings(session, &all).await?;
    for (.., code) in &mut all {
        code.settings.retain(|name| custom.contains(name));
    }
    let mut reach = off_thread(move || Reach::of(&all)).await?;
    reach.has_cached_sequence = session.query_one(HAS_CACHED_SEQUENCE, &[]).await?.try_get(0)?;
    Ok(reach)
}

/// Megabytes of sources must not hold up the renewal of the lease.
pub(crate) async fn off_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
    tokio::task::spawn_blocking(work).await.map_err(Error::Task)
}

/// The settings that this code names, and that the server cannot list.
pub(super) async fn custom_settings(session: &Client, all: &[(Use, String, Code)]) -> Result<BTreeSet<String>, Error> {
    let mut custom = BTreeSet::new();
    for name in BTreeSet::from_iter(all.iter().flat_map(|(.., code)| code.settings.clone())) {
        custom.extend(is_custom(session, &name).await?.then_some(name));
    }
    Ok(custom)
}

/// The server lists an extension's settings itself, and a client may have no right to read one.
async fn is_custom(session: &Client, setting: &str) -> Result<bool, Error> {
    match session.query_typed_one(IS_CUSTOM, &[(&setting, Type::TEXT)]).await {
        Err(error) if error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE) => Ok(false),
        row => Ok(row?.try_get(0)?),
    }
}

pub(crate) fn way(word: &str) -> Use {
    match word {
        "call" => Use::Call,
        "read" | "using" => Use::Read,
        "login" => Use::Login,
        _ if events(word).is_some() => Use::Write,
        _ => Use::Implicit,
    }
}

/// `None` unless the word is one for a write.
pub(crate) fn events(word: &str) -> Option<Events> {
    match word {
        "write" => Some(Events::ALL),
        "insert" => Some(Events::INSERT),
        "update" => Some(Events::UPDATE),
        "store" | "with_check" => Some(Events::INSERT.or(Events::UPDATE)),
        "delete" => Some(Events::DELETE),
        "truncate" => Some(Events::TRUNCATE),
        _ => None,
    }
}

pub(crate) fn code(row: &Row) -> Result<(Use, String, Code), Error> {
    let how = row.try_get("how")?;
    let code = match (row.try_get("kind")?, row.try_get("what")) {
        // A database in SQL_ASCII may hold bytes that are no UTF-8.
        (_, Err(_)) => Code::default().with(Leaves::OPAQUE),
        ("known", _) => Code::default(),
        ("immutable", _) => Code::default().with(Leaves::IMMUTABLE),
        ("unlogged", _) => Code::default().with(Leaves::UNLOGGED),
        ("catalogue", _) => Code::default().with(Leaves::CATALOGUE),
        ("writes", _) => Code::default().with(Leaves::WRITES),
        ("typed", _) => Code::default().with(Leaves::BINDS_TYPES),
        ("source", Ok(source)) => Code::scan(source).without_false_state(source).with(Leaves::USER_CODE),
        ("opaque", Ok(source)) => Code::scan_other_language(source),
        ("setting", Ok(numbers)) => showing(numbers).reading(CustomNames::None),
        ("unguarded", Ok("")) => Code::default().reading(CustomNames::Any),
        ("unguarded", Ok(numbers)) => Code::default().reading(showing(numbers).reads),
        // A column's default has the triggers of its table.
        ("call", Ok(name @ ("nextval" | "setval"))) if way(how) != Use::Write => {
            Code::using(Use::Call, name).with(Leaves::MOVES_SEQUENCE)
        }
        (how, Ok(name)) => Code::using(way(how), name),
    };
    Ok((way(how), row.try_get("name")?, code.on(events(how).unwrap_or_default())))
}

/// Code that reads the setting whose name has these bytes.
fn showing(numbers: &str) -> Code {
    let bytes = numbers.split(' ').filter_map(|number| number.parse::<i16>().ok());
    let name = Vec::from_iter(bytes.map(|byte| byte.to_le_bytes()[0]));
    Code::scan(&format!("SHOW {}", String::from_utf8_lossy(&name)))
}
