//! Explains to an operator why a transaction cannot be applied, beyond the server's own message.

use std::collections::BTreeMap;

use synapse_engine_change::{Change, Value};
use synapse_engine_identity::ColumnId;
use synapse_engine_plan::{Mapping, Tables};

use super::Applier;
use crate::batch::Failure;
use crate::feed::Next;

/// How many changes are searched for a value that does not fit.
const VALUES_MAX: usize = 10_000;
/// "canceling statement due to lock timeout".
const LOCK_NOT_AVAILABLE: &str = "55P03";

impl Applier {
    /// The failure, and what to do about it.
    pub(super) async fn explain(&self, next: &Next, failure: &Failure) -> String {
        let text = failure.to_string();
        let Some(code) = failure.code() else { return text };
        let on = next.stamp().txn.origin.node;
        if code.starts_with("22")
            && let Some((column, its_type)) = self.misfit(next).await
        {
            return format!(
                "a value of column {column} does not fit its type {its_type} here (SQLSTATE {code}); hint: make this \
                 type's definition match the one on {on} (for an enum: ALTER TYPE … ADD VALUE); it is then retried \
                 automatically"
            );
        }
        let align = format!(
            "make this table's definition match the one on {on}, or skip the transaction with `synapsectl apply skip`"
        );
        let hint = match code {
            "42501" => {
                "`synapsed --check` lists the missing privileges of the daemon's role, with the statements to run"
            }
            "23502" => &align,
            "23514" => &format!(
                "changes of several nodes may together break the constraint: drop it on every node; or {align}"
            ),
            "22003" => {
                "numbers that several nodes have added up may not fit the column: give it a larger type on every node"
            }
            "42883" | "42P01" | "42704" => {
                "a function used by the table may refer to an object outside its search path"
            }
            _ => return text,
        };
        format!("{text}; {on} could write it; hint: {hint}; this is retried automatically")
    }

    /// The first column that does not accept a value of the transaction, with its type.
    async fn misfit(&self, next: &Next) -> Option<(String, String)> {
        let directory = self.shared.directory();
        let mut brought: BTreeMap<(&str, &str, ColumnId), Vec<&str>> = BTreeMap::new();
        for change in next.block.changes_of(next.at).take(VALUES_MAX) {
            let (Change::Insert { new, .. } | Change::Update { new, .. }) = change else {
                continue;
            };
            let relation = change.relation();
            let mapping = Mapping::of_applied(relation, &directory.find(relation)?).ok()?;
            for (value, at) in mapping.row(new).into_iter().zip(0..) {
                if let Value::Text(text) = value {
                    let values = brought
                        .entry((&relation.schema, &relation.name, ColumnId(at)))
                        .or_default();
                    values.extend(std::str::from_utf8(text));
                }
            }
        }
        for ((schema, name, column), values) in brought {
            let column = directory.get(schema, name)?.at(column).clone();
            let sql = format!("SELECT count(u.v::{}) FROM unnest($1::text[]) AS u(v)", column.type_sql);
            let too_long = length(&column.type_sql).is_some_and(|max| values.iter().any(|v| v.chars().count() > max));
            if too_long || self.catalog.query_one(&sql, &[&values]).await.is_err() {
                return Some((format!("{schema}.{name}.{}", column.name), column.type_sql));
            }
        }
        None
    }

    /// Who holds locks on the tables that a transaction writes, if the attempt failed because it waited for a lock in
    /// vain.
    pub(super) async fn lock_holder(&self, next: &Next, failure: &Failure) -> Option<String> {
        if failure.code() != Some(LOCK_NOT_AVAILABLE) {
            return None;
        }
        let relations = next.block.changes_of(next.at).map(|change| change.relation());
        let (schemas, names): (Vec<&str>, Vec<&str>) = relations
            .take(VALUES_MAX)
            .map(|relation| (relation.schema.as_str(), relation.name.as_str()))
            .unzip();
        let sql = "SELECT CASE WHEN x.gid IS NOT NULL THEN 'the prepared transaction ' || quote_literal(x.gid) \
                          ELSE format('process %s of %s, %s', a.pid, coalesce(nullif(a.application_name, ''), a.usename), a.state) END \
                     FROM unnest($1::text[], $2::text[]) AS u(schema, name) \
                     JOIN pg_namespace n ON n.nspname = u.schema \
                     JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = u.name \
                     JOIN pg_locks l ON l.relation = c.oid AND l.granted AND l.mode <> 'AccessShareLock' \
                      AND l.database = (SELECT oid FROM pg_database WHERE datname = current_database()) \
                     LEFT JOIN pg_stat_activity a ON a.pid = l.pid \
                     LEFT JOIN pg_prepared_xacts x ON l.pid IS NULL AND l.virtualtransaction IN \
                          (SELECT v.virtualtransaction FROM pg_locks v WHERE v.transactionid = x.transaction AND v.granted) \
                    WHERE x.gid IS NOT NULL OR a.application_name NOT LIKE 'synapsed %' \
                    ORDER BY coalesce(x.prepared, a.xact_start) LIMIT 1";
        let row = self.catalog.query_opt(sql, &[&schemas, &names]).await.ok()??;
        row.try_get(0).ok()
    }
}

/// The greatest length of a string type. A cast cuts off longer text, and a column refuses it.
fn length(type_sql: &str) -> Option<usize> {
    let (name, rest) = type_sql.split_once('(')?;
    let is_string = name == "character varying" || name == "character";
    rest.split_once(')')?.0.parse().ok().filter(|_| is_string)
}
