-- What stands in the way on a source, and what an operator should know. A row with no names does not count, and an
-- empty name stands for the server. $1 has the superusers of the new server.
WITH tables AS ({tables}),
me AS (SELECT * FROM pg_roles WHERE rolname = current_user),
here AS (SELECT * FROM pg_database WHERE datname = current_database()),
-- A subscription finds a row without a key by all its columns, and needs = for each.
incomparable AS (
    SELECT DISTINCT name, pg_stat_get_tuples_updated(t.oid) + pg_stat_get_tuples_deleted(t.oid) > 0 AS changes
      FROM tables t JOIN pg_attribute ON attrelid = t.oid AND attnum > 0 JOIN pg_type y ON y.oid = atttypid
     WHERE is_published AND key IS NULL
       AND ARRAY[y.oid, typelem, typbasetype]
           && '{json, jsonpath, xml, point, line, lseg, box, path, polygon, circle}'::regtype[]::oid[])
SELECT is_obstacle, what, hint, array_remove(names, '')
  FROM (VALUES
      (true, 'wal_level is not logical',
       'set it, on RDS by rds.logical_replication = 1 and on Cloud SQL by cloudsql.logical_decoding, and restart',
       ARRAY(SELECT '' WHERE current_setting('wal_level') <> 'logical')),
      (true, 'it is a standby', 'name the primary', ARRAY(SELECT '' WHERE pg_is_in_recovery())),
      (true, 'it is a node of SynapseDB', 'let the new server join that cluster',
       ARRAY(SELECT '' WHERE to_regnamespace('synapse') IS NOT NULL)),
      (true, 'the role may not replicate', 'give it REPLICATION, or on RDS grant it rds_replication',
       ARRAY(SELECT rolname::text FROM me
              WHERE NOT (rolreplication OR rolsuper
                         OR coalesce(pg_has_role(to_regrole('rds_replication')::oid, 'USAGE'), false)))),
      (true, 'the role could not end the sessions of applications at the switch', 'grant it pg_signal_backend',
       ARRAY(SELECT rolname::text FROM me WHERE NOT pg_has_role('pg_signal_backend', 'USAGE'))),
      (true, 'the role does not own the database', 'grant it the owner''s role',
       ARRAY(SELECT datname::text FROM here WHERE NOT pg_has_role(datdba, 'USAGE'))),
      (true, 'the role does not own these tables', 'grant it their owners'' roles',
       ARRAY(SELECT format('%s of %s', name, relowner::regrole) FROM tables
              WHERE NOT pg_has_role(relowner, 'USAGE') ORDER BY name)),
      (true, 'the role may not read these sequences', 'grant it SELECT on them',
       ARRAY(SELECT name FROM ({sequences}) AS it WHERE NOT has_table_privilege(oid, 'SELECT') ORDER BY 1)),
      (true, 'policies hide rows of these tables from the role',
       'give it BYPASSRLS, or run ALTER TABLE name NO FORCE ROW LEVEL SECURITY',
       ARRAY(SELECT name FROM tables, me WHERE hides_rows AND NOT (rolbypassrls OR rolsuper) ORDER BY 1)),
      (true, 'it lacks replication slots or WAL senders', 'make room for three of each',
       ARRAY(SELECT '' WHERE to_regnamespace('synapse_import') IS NULL AND 3 > least(
                 current_setting('max_replication_slots')::int - (SELECT count(*) FROM pg_replication_slots),
                 current_setting('max_wal_senders')::int - (SELECT count(*) FROM pg_stat_replication)))),
      (true, 'it has large objects, which are not replicated', 'convert them to bytea, and run vacuumlo',
       ARRAY(SELECT '' WHERE EXISTS (SELECT FROM pg_largeobject_metadata))),
      -- From 18 on the source would refuse their updates.
      (true, 'a generated column would have to tell the rows of these tables apart',
       'give them a primary key, or a replica identity, without one',
       ARRAY(SELECT DISTINCT name FROM tables t JOIN pg_attribute ON attrelid = t.oid
              WHERE is_published AND attgenerated <> '' AND NOT attisdropped
                AND coalesce(attnum = ANY (key), current_setting('server_version_num')::int >= 180000) ORDER BY 1)),
      (true, 'these publications would send our own tables to subscribers that lack them',
       'replace FOR ALL TABLES by a list of tables or schemas',
       ARRAY(SELECT pubname::text FROM pg_publication WHERE puballtables ORDER BY 1)),
      (true, 'only a superuser can own these on the new server', 'drop them, and create them again after the switch',
       ARRAY(SELECT 'event trigger ' || evtname FROM pg_event_trigger e
              WHERE pg_get_userbyid(evtowner) <> ALL ($1::text[])
                AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (e.tableoid, e.oid, 'e'))
             UNION ALL
             SELECT 'foreign-data wrapper ' || fdwname FROM pg_foreign_data_wrapper w
              WHERE pg_get_userbyid(fdwowner) <> ALL ($1::text[])
                AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (w.tableoid, w.oid, 'e')))),
      (true, 'these tables have no key, and a column like json keeps a subscription from finding their changed rows',
       'give them a primary key that is not deferrable', ARRAY(SELECT name FROM incomparable WHERE changes ORDER BY 1)),
      (true, 'with these settings of the database a subscription would misread values',
       'reset them until the switch',
       ARRAY(SELECT format('%s = %s', option_name, option_value)
               FROM pg_db_role_setting JOIN here ON (setdatabase, setrole) = (here.oid, 0),
                    pg_options_to_table(setconfig)
              WHERE CASE option_name WHEN 'xmloption' THEN lower(option_value) = 'document'
                                     WHEN 'array_nulls' THEN NOT option_value::bool END)),
      (true, 'these roles have their own default_transaction_read_only, so their clients would stay on the source',
       'reset it until the switch',
       ARRAY(SELECT DISTINCT setrole::regrole::text
               FROM pg_db_role_setting JOIN here ON setdatabase IN (0, here.oid) JOIN pg_roles r ON r.oid = setrole,
                    pg_options_to_table(setconfig)
              WHERE NOT rolsuper
                AND CASE option_name WHEN 'default_transaction_read_only' THEN NOT option_value::bool END
              ORDER BY 1)),
      (false, 'these sequences are far from their START, and may leap over much of what is left of them',
       'run ALTER SEQUENCE name START WITH its present value first',
       ARRAY(SELECT name FROM ({sequences}) AS it JOIN pg_sequence ON seqrelid = it.oid
              WHERE CASE WHEN has_table_privilege(it.oid, 'SELECT')
                         THEN abs(pg_sequence_last_value(it.oid)::numeric - seqstart) END
                    > CASE seqtypid WHEN 'int2'::regtype THEN 14400 WHEN 'int4'::regtype THEN 1.44e9 ELSE 9e11 END
              ORDER BY 1)),
      (false, 'an UPDATE or a DELETE of these tables would stop the import or a way back, '
              'because of a column like json',
       'give them a primary key, unless rows are only inserted',
       ARRAY(SELECT name FROM incomparable WHERE NOT changes ORDER BY 1)),
      (false, 'these tables have no key, or a deferrable one, and get REPLICA IDENTITY FULL until the import ends',
       'their updates and deletes arrive slowly',
       ARRAY(SELECT name FROM tables WHERE is_published AND key IS NULL ORDER BY 1)),
      (false, 'indexes, constraints or generated columns call these functions, and a subscription has no search path',
       'if one names an object without its schema, run ALTER FUNCTION name SET search_path = public first',
       ARRAY(SELECT DISTINCT p.oid::regprocedure::text
               FROM pg_proc p JOIN pg_language l ON l.oid = prolang
               JOIN pg_depend d ON (refclassid, refobjid) = (p.tableoid, p.oid)
              WHERE lanname NOT IN ('c', 'internal') AND prosqlbody IS NULL AND concat(proconfig) !~ 'search_path='
                AND (classid::regclass::text IN ('pg_class', 'pg_constraint')
                     OR EXISTS (SELECT FROM pg_attrdef f JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum)
                                 WHERE (f.tableoid, f.oid) = (classid, objid) AND attgenerated <> ''))
              ORDER BY 1)),
      (false, 'these tables are unlogged, and begin empty', 'run ALTER TABLE name SET LOGGED first, to keep their rows',
       ARRAY(SELECT name FROM tables WHERE is_unlogged ORDER BY 1)),
      (false, 'rows that you have added to these tables of extensions stay behind', 'add them again after the switch',
       ARRAY(SELECT it::regclass::text FROM pg_extension, unnest(extconfig) AS it ORDER BY 1)),
      (false, 'the options of these user mappings may be hidden', 'set them again after the switch',
       ARRAY(SELECT format('%s on %s', usename, srvname) FROM pg_user_mappings WHERE umoptions IS NULL ORDER BY 1)),
      (false, 'these publications and subscriptions stay behind', 'point their other ends at the cluster, or drop them',
       ARRAY(SELECT pubname::text FROM pg_publication WHERE pubname <> 'synapse_import'
             UNION ALL SELECT subname::text FROM pg_subscription, here WHERE subdbid = here.oid ORDER BY 1)),
      (false, 'these materialized views are refreshed while the writes are stopped', 'applications wait for that',
       ARRAY(SELECT oid::regclass::text FROM pg_class WHERE relkind = 'm' AND relispopulated ORDER BY 1))
  ) AS found (is_obstacle, what, hint, names)
 WHERE cardinality(names) > 0
