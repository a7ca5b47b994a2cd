//! The statement that writes conflicts into `synapse.conflict_log`.

use postgres_protocol::escape::escape_literal;
use synapse_engine_identity::ColumnId;
use synapse_engine_plan::Table;
use synapse_engine_replication::Kind;

use crate::conflicts::IMAGE_BYTES_MAX;
use crate::foreign_key::text_of;
use crate::name::{relation, text_array};

/// Columns that are sent beside the key: table, kind, policy, verdict, remote image, and two stamps.
pub(super) const COLUMNS: usize = 5 + 2 * STAMP_COLUMNS;
/// Node, position, time, transaction.
const STAMP_COLUMNS: usize = 4;

/// Kinds in which the write met a delete. For them no local image is logged: if the conflict is found late, the row may
/// have changed since.
const MET_A_DELETE: [Kind; 3] = [Kind::InsertDeleted, Kind::UpdateDeleted, Kind::DeleteMissing];

/// Inserts the conflicts that were sent, each with the current row of that key, if there is one and the write did not
/// meet a delete. Answers with the new ids in the order sent. Values are printed by their types' output functions, as
/// in the stream: a cast to text gives something else for a boolean and for a padded string.
pub(super) fn log(table: &Table, key: &[ColumnId], rows: &str, key_equals: &str) -> String {
    let sent = |at: usize| format!("u.c{}", key.len() + at);
    let writable = || table.columns.iter().filter(|column| column.writable);
    let image = text_array(writable().map(|column| text_of("t", &column.name)));
    let image_names = text_array(writable().map(|column| escape_literal(&column.name)));
    let key_names = text_array(key.iter().map(|id| escape_literal(&table.at(*id).name)));
    let key_values = text_array((0..key.len()).map(|at| format!("u.c{at}")));
    let [table_name, kind, policy, verdict, remote] = std::array::from_fn(sent);
    let met_a_delete = MET_A_DELETE.map(|kind| escape_literal(kind.name())).join(", ");
    // OFFSET keeps the image from being computed once for each use.
    format!(
        "INSERT INTO synapse.conflict_log (table_name, key, kind, policy, verdict, remote, local_stamp, remote_stamp, local) \
         SELECT {table_name}, jsonb_object({key_names}, {key_values}), {kind}, {policy}, {verdict}, {remote}::jsonb, {}, {}, \
         CASE WHEN t.ctid IS NULL OR {kind} IN ({met_a_delete}) THEN NULL \
         WHEN pg_column_size(i.v) > {IMAGE_BYTES_MAX} THEN to_jsonb(format('left out: %s bytes', pg_column_size(i.v))) \
         ELSE jsonb_object({image_names}, i.v) END \
         FROM {rows} LEFT JOIN ONLY {} AS t ON {key_equals} CROSS JOIN LATERAL (SELECT {image} AS v OFFSET 0) AS i \
         ORDER BY u.ord RETURNING id",
        stamp(&sent, 5),
        stamp(&sent, 5 + STAMP_COLUMNS),
        relation(table),
    )
}

/// A stamp as JSON; a hybrid time counts microseconds from 2000 on.
fn stamp(sent: &impl Fn(usize) -> String, first: usize) -> String {
    let [node, lsn, time, txn] = std::array::from_fn(|at| sent(first + at));
    format!(
        "jsonb_build_object('node', {node}, 'lsn', {lsn}, 'time', \
         (timestamptz '2000-01-01 00:00:00+00' + {time}::bigint * interval '1 microsecond')::text, 'transaction', {txn})"
    )
}
