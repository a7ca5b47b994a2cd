-- The application's unlogged tables, each as COPY names it. `fires`: a trigger of it fires for a replica's insert.
SELECT c.oid::regclass::text AS name,
       concat(c.oid::regclass, (SELECT ' (' || string_agg(quote_ident(attname), ', ') || ')' FROM pg_attribute
                                 WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped
                                   AND attgenerated = '')) AS with_columns,
       pg_relation_size(c.oid) > 0 AS has_pages,
       EXISTS (SELECT FROM pg_trigger JOIN pg_proc p ON p.oid = tgfoid
                WHERE tgrelid = c.oid AND tgenabled IN ('A', 'R') AND tgtype & 4 <> 0
                  AND pronamespace <> 'synapse'::regnamespace) AS fires,
       EXISTS (SELECT FROM synapse.emptied WHERE (relation, file) = (c.oid, relfilenode)) AS was_emptied
  FROM pg_class c
 WHERE relpersistence = 'u' AND relkind = 'r' AND relnamespace <> 'synapse'::regnamespace
