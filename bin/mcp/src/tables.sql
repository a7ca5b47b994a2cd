-- The tables and views that this role may use.
-- $1 is a part of their names, $2 one table or empty, and $3 the most rows.
SELECT pg_catalog.json_build_object(
           'name', pg_catalog.format('%I.%I', nspname, relname),
           'kind', CASE relkind WHEN 'v' THEN 'view'
                                WHEN 'm' THEN 'materialized view'
                                WHEN 'f' THEN 'foreign table'
                                ELSE 'table' END,
           'comment', pg_catalog.obj_description(c.oid, 'pg_class'), 'distribution', k.kind, 'shard_key', k.shard_key,
           'may_insert', pg_catalog.has_any_column_privilege(c.oid, 'INSERT'))
  FROM pg_catalog.pg_class c
  JOIN pg_catalog.pg_namespace n ON n.oid = relnamespace
  LEFT JOIN synapse.table_kinds k ON k."table" = c.oid
 WHERE relkind IN ('r', 'p', 'v', 'm', 'f') AND pg_catalog.has_schema_privilege(n.oid, 'USAGE')
   AND pg_catalog.has_any_column_privilege(c.oid, 'SELECT, INSERT')
   AND CASE WHEN $2 = '' THEN
                nspname !~ '^(pg_|(synapse|information_schema)$)'
                AND pg_catalog.strpos(pg_catalog.lower(nspname || '.' || relname), pg_catalog.lower($1)) > 0
                AND NOT (relispartition
                         AND pg_catalog.has_any_column_privilege(pg_catalog.pg_partition_root(c.oid), 'SELECT'))
            ELSE c.oid = pg_catalog.to_regclass(NULLIF($2, '')) END
 ORDER BY nspname, relname LIMIT $3
