-- This prints no expression: that would wait for the lock of a table whose migration waits for the daemon.
WITH RECURSIVE rel AS (
    SELECT c.oid, n.nspname, c.relname, c.relkind, c.relpersistence, c.relreplident, c.relispartition,
           c.relrowsecurity, c.relforcerowsecurity
      FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
     WHERE c.relkind IN ('r', 'p', 'f') AND c.oid >= 16384
       AND (n.nspname NOT IN ('synapse', 'information_schema') AND n.nspname !~ '^pg_'
            OR n.nspname = 'synapse'
               AND c.relname IN ('policies', 'schema_versions', 'placement', 'balance', 'cells',
                                 'commits', 'past_commits', 'parts', 'spares', 'displaced', 'rivals',
                                 'feeds', 'feed_rounds', 'feed_publications'))
       AND ($1::text[] IS NULL OR c.relname = ANY ($1::name[]))
),
base(domain, oid, constrained) AS (
    SELECT t.oid, t.oid, false FROM pg_type t WHERE t.typtype <> 'd'
    UNION ALL
    SELECT t.oid, b.oid, true FROM pg_type t JOIN base b ON b.domain = t.typbasetype WHERE t.typtype = 'd'
),
cols AS (
    SELECT a.attrelid,
           json_agg(json_build_object(
                        'name', a.attname, 'attnum', a.attnum,
                        'type_name', format_type(a.atttypid, a.atttypmod), 'type_oid', a.atttypid::bigint,
                        'type_kind',
                        CASE t.typtype WHEN 'b' THEN 'base'
                                       WHEN 'c' THEN 'composite'
                                       WHEN 'd' THEN 'domain'
                                       WHEN 'e' THEN 'enum'
                                       WHEN 'r' THEN 'range'
                                       WHEN 'm' THEN 'multirange'
                                       ELSE 'pseudo' END,
                        'type_category', t.typcategory,
                        'base', json_build_object(
                            'name', format_type(u.oid, NULL), 'oid', u.oid::bigint,
                            'kind', CASE u.typtype
                                        WHEN 'b' THEN 'base'
                                        WHEN 'c' THEN 'composite'
                                        WHEN 'e' THEN 'enum'
                                        WHEN 'r' THEN 'range'
                                        WHEN 'm' THEN 'multirange'
                                        ELSE 'pseudo' END,
                            'category', u.typcategory,
                            'element_oid', CASE WHEN u.typcategory = 'A' AND u.typlen = -1 AND u.typelem <> 0
                                                THEN u.typelem::bigint END,
                            'element_name', CASE WHEN u.typcategory = 'A' AND u.typlen = -1 AND u.typelem <> 0
                                                 THEN format_type(u.typelem, NULL) END),
                        'not_null', a.attnotnull,
                        'generated', CASE a.attgenerated WHEN 's' THEN 'stored' WHEN 'v' THEN 'virtual' ELSE 'no' END,
                        'identity', CASE a.attidentity WHEN 'a' THEN 'always' WHEN 'd' THEN 'by_default' ELSE 'no' END,
                        'deterministic', coalesce(l.collisdeterministic, true),
                        'toastable', a.attlen = -1 AND a.attstorage <> 'p')
                    ORDER BY a.attnum) AS columns
      FROM rel
      JOIN pg_attribute a ON a.attrelid = rel.oid AND a.attnum > 0 AND NOT a.attisdropped
      JOIN pg_type t ON t.oid = a.atttypid
      JOIN base b ON b.domain = t.oid
      JOIN pg_type u ON u.oid = b.oid
      LEFT JOIN pg_collation l ON l.oid = a.attcollation
     GROUP BY a.attrelid
),
keys AS (
    SELECT i.indrelid, i.indisprimary, i.indisreplident, i.indisexclusion, x.relname AS index, k.sent, k.whole,
           i.indimmediate AND k.whole AND k.sent AND i.indpred IS NULL AND i.indexprs IS NULL AS is_key, k.sorted,
           json_build_object('name', x.relname, 'columns', k.columns, 'deferrable', NOT i.indimmediate) AS key,
           json_build_object('name', x.relname, 'columns', k.columns, 'deferrable', NOT i.indimmediate,
               'expressions', i.indexprs IS NOT NULL,
               'nulls_distinct', NOT coalesce((to_jsonb(i) ->> 'indnullsnotdistinct')::boolean, false)) AS unique_index,
           json_build_object('name', x.relname, 'columns', k.columns, 'deferrable', NOT i.indimmediate) AS exclusion,
           i.indisunique
      FROM rel
      JOIN pg_index i ON i.indrelid = rel.oid AND i.indisvalid
      JOIN pg_class x ON x.oid = i.indexrelid
      CROSS JOIN LATERAL (
                     SELECT coalesce(json_agg(a.attname ORDER BY p.position), '[]') AS columns,
                            string_agg(a.attname, ',' ORDER BY a.attname COLLATE "C") AS sorted,
                            -- From 18 on a column can be NOT NULL for new rows only.
                            bool_and(a.attnotnull
                                     AND NOT EXISTS (SELECT FROM pg_constraint o
                                                      WHERE o.conrelid = a.attrelid AND o.contype = 'n'
                                                        AND NOT o.convalidated AND o.conkey[1] = a.attnum)) AS whole,
                            coalesce(bool_and(a.attgenerated = ''), true) AS sent
                       FROM unnest(i.indkey::int2[]) WITH ORDINALITY AS p(attnum, position)
                       JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = p.attnum
                      WHERE p.position <= i.indnkeyatts) k
     WHERE i.indisunique OR i.indisexclusion
),
key_lists AS (
    SELECT indrelid, (json_agg(key) FILTER (WHERE indisprimary AND sent)) -> 0 AS primary_key,
           (json_agg(key) FILTER (WHERE indisreplident AND sent AND whole)) -> 0 AS identity_index,
           (json_agg(key ORDER BY sorted COLLATE "C")
                FILTER (WHERE is_key AND indisunique AND NOT indisprimary AND NOT indisexclusion)) -> 0 AS unique_key,
           json_agg(unique_index ORDER BY index)
               FILTER (WHERE indisunique AND (NOT indisprimary OR NOT sent) AND NOT indisexclusion) AS unique_indexes,
           json_agg(exclusion ORDER BY index) FILTER (WHERE indisexclusion) AS exclusions
      FROM keys GROUP BY indrelid
),
links AS (
    SELECT rel.oid, bool_or(o.conrelid = rel.oid) AS foreign_keys, bool_or(o.confrelid = rel.oid) AS referenced
      FROM rel JOIN pg_constraint o ON o.contype = 'f' AND (o.conrelid = rel.oid OR o.confrelid = rel.oid)
     GROUP BY rel.oid
),
firing AS (
    SELECT tgrelid, json_agg(tgname ORDER BY tgname) AS triggers
      FROM pg_trigger WHERE tgenabled IN ('A', 'R') AND NOT tgisinternal AND tgname !~ '^synapse_fence' GROUP BY tgrelid
),
called AS (
    -- Functions in constraints, indexes, generated columns and domains; PostgreSQL's own leave no dependency.
    SELECT o.conrelid AS relation
      FROM pg_depend d JOIN pg_constraint o ON o.oid = d.objid AND o.contype = 'c' AND o.conrelid <> 0
     WHERE d.refclassid = 'pg_proc'::regclass AND d.classid = 'pg_constraint'::regclass
    UNION SELECT a.attrelid FROM pg_depend d JOIN pg_constraint o ON o.oid = d.objid AND o.contypid <> 0
      JOIN pg_attribute a ON a.atttypid = o.contypid AND NOT a.attisdropped
     WHERE d.refclassid = 'pg_proc'::regclass AND d.classid = 'pg_constraint'::regclass
    UNION SELECT i.indrelid FROM pg_depend d JOIN pg_index i ON i.indexrelid = d.objid
     WHERE d.refclassid = 'pg_proc'::regclass AND d.classid = 'pg_class'::regclass
    UNION SELECT f.adrelid FROM pg_depend d JOIN pg_attrdef f ON f.oid = d.objid
      JOIN pg_attribute a ON a.attrelid = f.adrelid AND a.attnum = f.adnum AND a.attgenerated <> ''
     WHERE d.refclassid = 'pg_proc'::regclass AND d.classid = 'pg_attrdef'::regclass
    UNION SELECT tgrelid FROM firing
),
owners AS (
    -- As the owner's own sessions have it in this database; what postgresql.conf says of it only a superuser may ask.
    SELECT c.oid,
           json_build_object(
               'path', concat_ws(
                   ', ', 'pg_catalog',
                   replace(coalesce(
                               (SELECT nullif(split_part(e, '=', 2), '')
                                  FROM pg_db_role_setting s CROSS JOIN unnest(s.setconfig) AS e
                                 WHERE s.setrole IN (r.oid, 0) AND starts_with(e, 'search_path=')
                                   AND s.setdatabase IN (
                                           0, (SELECT d.oid FROM pg_database d WHERE d.datname = current_database()))
                                 ORDER BY s.setrole <> 0 DESC, s.setdatabase <> 0 DESC LIMIT 1),
                               '"$user", public'),
                           '"$user"', quote_ident(r.rolname)),
                   'pg_temp'),
               'role',
               CASE WHEN pg_has_role(r.oid,
                                     CASE WHEN current_setting('server_version_num')::int >= 160000 THEN 'SET'
                                          ELSE 'MEMBER' END)
                         AND r.rolname <> current_user AND NOT r.rolsuper AND NOT c.relforcerowsecurity
                         AND has_schema_privilege(r.oid, c.relnamespace, 'USAGE')
                         AND has_table_privilege(r.oid, c.oid, 'SELECT') AND has_table_privilege(r.oid, c.oid, 'INSERT')
                         AND has_table_privilege(r.oid, c.oid, 'UPDATE') AND has_table_privilege(r.oid, c.oid, 'DELETE')
                    THEN r.rolname END) AS owner
      FROM called JOIN pg_class c ON c.oid = called.relation JOIN pg_roles r ON r.oid = c.relowner
)
SELECT json_build_object(
           'oid', rel.oid::bigint, 'schema', rel.nspname, 'name', rel.relname, 'version', {version},
           'kind', CASE WHEN rel.relispartition THEN 'partition' ELSE 'ordinary' END,
           'replica_identity', CASE rel.relreplident WHEN 'f' THEN 'full' WHEN 'n' THEN 'nothing'
                                    WHEN 'i' THEN 'index' ELSE 'default' END,
           'columns', coalesce(cols.columns, '[]'),
           'primary_key', k.primary_key, 'identity_index', k.identity_index, 'unique_key', k.unique_key,
           'unique_indexes', coalesce(k.unique_indexes, '[]'), 'exclusions', coalesce(k.exclusions, '[]'),
           'foreign_keys', coalesce(links.foreign_keys, false), 'referenced', coalesce(links.referenced, false),
           'apply_triggers', coalesce(firing.triggers, '[]'), 'owner', owners.owner,
           'row_security', CASE WHEN rel.relrowsecurity AND rel.relforcerowsecurity THEN 'forced'
                                WHEN rel.relrowsecurity THEN 'on' ELSE 'off' END)::text AS body,
       CASE WHEN rel.relkind = 'p' THEN 'partitioned'
            WHEN rel.relkind = 'f' AND rel.relispartition THEN 'foreign_partition'
            WHEN rel.relkind = 'f' THEN 'foreign'
            WHEN rel.relpersistence = 'u' THEN 'unlogged'
            WHEN rel.relpersistence = 't' THEN 'temporary'
            ELSE 'replicated' END AS standing
  FROM rel
  LEFT JOIN cols ON cols.attrelid = rel.oid
  LEFT JOIN key_lists k ON k.indrelid = rel.oid
  LEFT JOIN links ON links.oid = rel.oid
  LEFT JOIN firing ON firing.tgrelid = rel.oid
  LEFT JOIN owners ON owners.oid = rel.oid
 ORDER BY rel.nspname, rel.relname
