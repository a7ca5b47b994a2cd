-- Which definition of the table `rel` this is: its id, and the transactions that wrote the rows of its columns and
-- indexes. ANALYZE and VACUUM leave these as they are, and so does a change of the replica identity between the primary
-- key and all columns.
(SELECT rel.oid || '.' || coalesce(sum(hashint8extended((a.xmin::text::bigint << 16) + a.attnum, 0)), 0)
   FROM pg_attribute a WHERE a.attrelid = rel.oid AND a.attnum > 0)
|| (SELECT '.' || coalesce(sum(hashint8extended(i.xmin::text::bigint, i.indexrelid::bigint)), 0)
      FROM pg_index i WHERE i.indrelid = rel.oid)
-- To validate a NOT NULL can give the table a key, and writes none of those rows.
|| (SELECT coalesce('.' || sum(o.oid::bigint), '')
      FROM pg_constraint o WHERE o.conrelid = rel.oid AND o.contype = 'n' AND NOT o.convalidated)
