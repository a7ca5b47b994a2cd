use tokio_postgres::Client;

use crate::sweep::{Change, Outcome, Pass, parse, sweep};
use crate::{Error, Result};

/// The functions of `sql/sequence` that a node's role calls.
pub(crate) const FUNCTIONS: &str = "synapse.stray_sequences(oid, integer), synapse.stray_sequences_of(oid), \
     synapse.bring_back(oid), synapse.drawn_sequences(), synapse.pass_sequence(text, text, bigint, boolean), \
     synapse.guard_table, synapse.await_draws, synapse.plan_reservation, synapse.confirm_reservation, synapse.begin_writing, \
     synapse.take_sequences, synapse.known_drawn, synapse.own_drawn, synapse.note_drawn";

/// How many sequences one query checks. Each of them takes a place in the server's lock table until the query ends.
const LOOK_MAX: i32 = 250;

/// What a node that is filled from another one must know about one of that node's sequences.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Drawn {
    /// Its schema.
    pub schema: String,
    /// Its name.
    pub name: String,
    /// Values up to this one may have been drawn on other nodes.
    pub last: i64,
}

/// The result of checking some sequences.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Looked {
    /// The oid of the last sequence that was checked. `None` if there were no more.
    pub last: Option<u32>,
    /// The sequences that [`bring_back`] has to move.
    pub strays: Vec<u32>,
}

/// Checks the next sequences after the oid `after`, in the order of their oids: whether each draws from a window of
/// this node. Reads only.
///
/// # Errors
/// PostgreSQL's own, also if a sequence is dropped meanwhile.
pub async fn stray_sequences(client: &Client, after: u32) -> Result<Looked> {
    let sql = "SELECT looked, strays FROM synapse.stray_sequences($1, $2)";
    let rows = client.query(sql, &[&after, &LOOK_MAX]).await;
    let rows = rows.map_err(Error::doing("look at the sequences"))?;
    let mut found = Looked::default();
    for row in rows {
        let looked = row.get(0);
        found.last = Some(looked);
        if row.get(1) {
            found.strays.push(looked);
        }
    }
    Ok(found)
}

/// Returns those sequences that number the rows of a table and that [`bring_back`] has to move. Reads only.
///
/// # Errors
/// PostgreSQL's own, also if the table is dropped meanwhile.
pub async fn stray_sequences_of(client: &Client, table: u32) -> Result<Vec<u32>> {
    let sql = "SELECT synapse.stray_sequences_of($1)";
    let rows = client.query(sql, &[&table]).await;
    let rows = rows.map_err(Error::doing("look at the sequences of a table"))?;
    Ok(rows.iter().map(|row| row.get(0)).collect())
}

/// Moves a sequence into a window of this node, past all values that were drawn there. Returns `None` if it was in one
/// already.
///
/// # Errors
/// PostgreSQL's own, also if the sequence is dropped meanwhile.
pub async fn bring_back(client: &Client, sequence: u32) -> Result<Option<Change>> {
    let sql = "SELECT $1::oid::regclass::text, synapse.bring_back($1)";
    let row = client.query_one(sql, &[&sequence]).await;
    let row = row.map_err(Error::doing("bring a sequence back"))?;
    change(&row)
}

/// Moves every sequence that draws from another node's window back into a window of this node.
///
/// # Errors
/// As [`crate::install`]; the database must be set up.
pub async fn align_sequences(client: &mut Client) -> Result<Vec<Change>> {
    let mut changes = sweep(client, Pass::Adopt).await?;
    let mut after = Some(0);
    while let Some(from) = after {
        let looked = stray_sequences(client, from).await?;
        for sequence in looked.strays {
            changes.extend(bring_back(client, sequence).await?);
        }
        after = looked.last;
    }
    Ok(changes)
}

/// Returns the names of the sequences that have no values for this node alone.
///
/// # Errors
/// PostgreSQL's own; the database must be set up.
pub async fn shared_sequences(client: &Client) -> Result<Vec<String>> {
    let sql = "SELECT r.sequence::text FROM synapse.reserved r JOIN pg_catalog.pg_class c ON c.oid = r.sequence \
               WHERE r.state IN ('exhausted', 'too_narrow') ORDER BY 1";
    let rows = client.query(sql, &[]).await;
    let rows = rows.map_err(Error::doing("read the sequences that are shared"))?;
    Ok(rows.iter().map(|row| row.get(0)).collect())
}

/// Returns what a node that is filled from this one must know about its sequences. The first entry says whether nodes
/// of this cluster have counted in steps, as those of version 0.1.0 do. Nodes of that version do not have this entry.
///
/// # Errors
/// PostgreSQL's own; the database must be set up.
pub async fn drawn_sequences(client: &Client) -> Result<Vec<Drawn>> {
    let sql = "SELECT schema_name, sequence_name, last FROM synapse.drawn_sequences()";
    let rows = client.query(sql, &[]).await;
    let rows = rows.map_err(Error::doing("read the sequences"))?;
    let drawn = rows.iter().map(|row| Drawn {
        schema: row.get(0),
        name: row.get(1),
        last: row.get(2),
    });
    Ok(drawn.collect())
}

/// Moves this node's sequences past the values that another node reports for its sequences of the same names, each in a
/// window of this node. Returns the sequences that were moved.
///
/// # Errors
/// PostgreSQL's own; the database must be set up.
pub async fn pass_sequences(client: &mut Client, drawn: &[Drawn]) -> Result<Vec<Change>> {
    let doing = || Error::doing("move a sequence on");
    let windows = drawn
        .iter()
        .find(|of| of.schema == crate::SCHEMA && of.name == "strided");
    let steps = windows.is_none_or(|of| of.last != 0);
    if steps {
        let sql = "UPDATE synapse.node SET strided = true WHERE NOT strided";
        client.execute(sql, &[]).await.map_err(doing())?;
    }
    if has_writer_sequences(client).await? {
        note_places(client, drawn).await.map_err(doing())?;
    }
    let mut changes = align_sequences(client).await?;
    let sql = "SELECT format('%I.%I', $1::text, $2::text), synapse.pass_sequence($1, $2, $3, $4)";
    for Drawn { schema, name, last } in drawn.iter().filter(|of| of.schema != crate::SCHEMA) {
        let row = client.query_one(sql, &[schema, name, last, &windows.is_none()]).await;
        changes.extend(change(&row.map_err(doing())?)?);
    }
    Ok(changes)
}

/// Takes over what the other node knows of the writers, and of the nodes of each place.
async fn note_places(client: &Client, drawn: &[Drawn]) -> std::result::Result<(), tokio_postgres::Error> {
    let own = drawn.iter().filter(|of| of.schema == crate::SCHEMA);
    if let Some(place) = own.clone().find(|of| of.name == "writer") {
        client
            .execute("UPDATE synapse.node SET writer_place = $1::int8", &[&place.last])
            .await?;
    }
    let (names, places, ends): (Vec<&str>, Vec<i32>, Vec<i64>) = own
        .filter_map(|of| {
            let (place, name) = of.name.split_once(' ')?;
            Some((name, place.parse::<i32>().ok()?, of.last))
        })
        .collect();
    client
        .execute(
            "SELECT synapse.note_drawn($1, $2, $3, false)",
            &[&names, &places, &ends],
        )
        .await
        .map(drop)
}

/// Whether the database has what lets sequences follow the writer. One that version 0.1.0 has set up lacks it.
///
/// # Errors
/// PostgreSQL's own.
pub async fn has_writer_sequences(client: &Client) -> Result<bool> {
    let row = client
        .query_typed_one("SELECT to_regclass('synapse.spans') IS NOT NULL", &[])
        .await;
    Ok(row.map_err(Error::doing("look at the database"))?.get(0))
}

/// Gives the tables that a sequence numbers their triggers. Returns the names of those that were locked.
///
/// # Errors
/// PostgreSQL's own.
pub async fn guard_tables(client: &Client) -> Result<Vec<String>> {
    if !has_writer_sequences(client).await? {
        return Ok(Vec::new());
    }
    let doing = || Error::doing("put triggers on the tables of sequences");
    let lacking = "SELECT DISTINCT relation, relation::regclass::text FROM synapse.unguarded";
    let tables = client.query(lacking, &[]).await.map_err(doing())?;
    if tables.is_empty() {
        return Ok(Vec::new());
    }
    for table in tables {
        let table: u32 = table.get(0);
        client
            .execute("SELECT synapse.guard_table($1)", &[&table])
            .await
            .map_err(doing())?;
    }
    let left = client.query(lacking, &[]).await.map_err(doing())?;
    Ok(left.iter().map(|row| row.get(1)).collect())
}

fn change(row: &tokio_postgres::Row) -> Result<Option<Change>> {
    let Some(outcome) = row.get::<_, Option<&str>>(1) else {
        return Ok(None);
    };
    let outcome: Outcome = parse(outcome)?;
    Ok(Some(Change {
        object: row.get(0),
        outcome,
    }))
}
