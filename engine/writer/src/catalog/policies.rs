//! Keeps the text of the policies of sharded tables.
//!
//! To print a policy, the server locks its table and those that it reads. A migration may hold such a lock while its next
//! statement waits for the catalogue. So a policy is printed only when it has changed, or a name in it.

use std::sync::Arc;

use tokio_postgres::Client;

use crate::error::Error;

/// The parameter `$1`, if that is [`Printed::json`].
pub(super) const PRINTED: &str = "(SELECT convert_from($1, getdatabaseencoding())::jsonb)";

fn renewal() -> String {
    format!(
        "WITH tables (relation, shard_key, version) AS (
            SELECT polrelid, shard_key,
                   hashtextextended(concat(shard_key, array_agg(concat_ws(' ', p.oid, p.xmin, identity) ORDER BY p.oid, identity)), 0)
              FROM pg_policy p JOIN synapse.all_kinds ON relation = polrelid
              JOIN pg_depend ON (classid, objid) = (p.tableoid, p.oid), pg_identify_object(refclassid, refobjid, refobjsubid)
             WHERE shard_key IS NOT NULL GROUP BY 1, 2)
        SELECT convert_to(coalesce(jsonb_object_agg(relation::text,
                   CASE WHEN before -> 'version' = to_jsonb(version) THEN before
                        ELSE (SELECT jsonb_build_object('version', version, 'key', synapse.key_of_policies(relation, shard_key),
                                         'using', jsonb_object_agg(oid::text, pg_get_expr(polqual, polrelid)),
                                         'with_check', jsonb_object_agg(oid::text, pg_get_expr(polwithcheck, polrelid)))
                                FROM pg_policy WHERE polrelid = relation) END), '{{}}')::text, getdatabaseencoding())
          FROM tables, jsonb_extract_path({PRINTED}, relation::text) AS before"
    )
}

/// By a table's OID: its `key` from `synapse.key_of_policies`, and the clauses `using` and `with_check` by a policy's OID.
#[derive(Clone, Debug, Default)]
pub(super) struct Printed(Option<Arc<[u8]>>);

impl Printed {
    /// In the database's encoding, because one in `SQL_ASCII` may hold bytes that are no UTF-8.
    pub(super) fn json(&self) -> Option<&[u8]> {
        self.0.as_deref()
    }

    pub(super) async fn renewed(&self, session: &Client) -> Result<Self, Error> {
        let row = session.query_one(&renewal(), &[&self.json()]).await?;
        Ok(Printed(Some(row.try_get::<_, &[u8]>(0)?.into())))
    }
}
