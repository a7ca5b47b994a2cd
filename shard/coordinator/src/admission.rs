//! Some queries of the endpoint do what the session's role may not. The cell's writer has to admit their first value, which a
//! client cannot have it do.

use ring::digest::{SHA256, digest};
use synapse_engine_identity::CellName;
use synapse_shard_relay::{Keep, Row};
use synapse_shard_twophase::WriterRequest;

use crate::branches::Branches;
use crate::branches::ask::Failure;
use crate::others::kept;
use crate::port::{Cells, Connection, Host, Node, WriterAnswer};

/// The row of such a query.
pub(crate) async fn ask_admitted(
    branches: &mut Branches<'_, impl Cells>,
    cell: CellName,
    sql: &str,
    values: &[&str],
) -> Result<Row, Failure> {
    admit(branches.connections.get(cell)?, values[0]).await?;
    let values = Vec::from_iter(values.iter().map(|value| value.as_bytes()));
    branches.put(cell, &kept(sql, &values))?;
    let mut answer = branches.answer(cell, Keep::Values).await?;
    answer.rows.pop().ok_or(Failure::Lost)
}

/// The same for one whose only value is a random word.
pub(crate) async fn ask_with_word(
    branches: &mut Branches<'_, impl Cells>,
    cell: CellName,
    sql: &str,
) -> Result<Row, Failure> {
    let word = format!("{:032x}", branches.host.random());
    let row = ask_admitted(branches, cell, sql, &[&word]).await;
    // The client may have seen the word in a message of its server.
    admit_digest(branches.connections.get(cell)?, [0; 32]).await?;
    row
}

/// It lasts for the connection's transaction, and takes the place of what was admitted before.
pub(crate) async fn admit(connection: &mut impl Connection, value: &str) -> Result<(), Failure> {
    let mut sum = [0; 32];
    sum.copy_from_slice(digest(&SHA256, value.as_bytes()).as_ref());
    admit_digest(connection, sum).await
}

async fn admit_digest(connection: &mut impl Connection, sum: [u8; 32]) -> Result<(), Failure> {
    let (node, request) = (connection.node().clone(), WriterRequest::Admit(sum, connection.pid()));
    let is_admitted = node.ask(request).await == Some(WriterAnswer::Whether(true));
    is_admitted.then_some(()).ok_or(Failure::Lost)
}
