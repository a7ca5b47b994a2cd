-- The tables that are partitioned by the hash of an enum, or of a type that has one in it. The server hashes the OID of
-- a label, which each node gives by itself. So a row would belong into another partition there.
WITH RECURSIVE hashed (relation, type) AS (
    SELECT partrelid, it
      FROM pg_catalog.pg_partitioned_table,
           unnest(partattrs::int2[], partclass::oid[]) AS keys (number, class)
           JOIN pg_catalog.pg_opclass o ON o.oid = class JOIN pg_catalog.pg_type input ON input.oid = opcintype,
           LATERAL (SELECT atttypid FROM pg_catalog.pg_attribute WHERE (attrelid, attnum) = (partrelid, number)
                    UNION ALL
                    SELECT m[1]::oid FROM pg_catalog.regexp_matches(partexprs::text, 'type(?:id)? ([0-9]+)', 'g') AS m
                     WHERE number = 0) AS types (it)
     WHERE partstrat = 'h' AND typtype = 'p' AND o.oid < 16384 AND {wanted}
    UNION
    SELECT relation, it
      FROM hashed JOIN pg_catalog.pg_type t ON t.oid = type,
           LATERAL (VALUES (typbasetype), (typelem)
                    UNION ALL SELECT atttypid FROM pg_catalog.pg_attribute WHERE attrelid = typrelid
                    UNION ALL
                    SELECT rngsubtype FROM pg_catalog.pg_range WHERE type IN (rngtypid, rngmultitypid)) AS parts (it))
SELECT DISTINCT relation::pg_catalog.regclass::text
  FROM hashed JOIN pg_catalog.pg_type t ON t.oid = type
 WHERE typtype = 'e' ORDER BY 1
