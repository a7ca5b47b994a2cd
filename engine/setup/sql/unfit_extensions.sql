-- The verdicts on extensions: a sentence with the way out for each that a cluster cannot have. It needs nothing to be
-- installed. `is_of_server`: another server may judge otherwise.
--
-- Types, functions and rows are replicated, whoever has made them. To run jobs, or to change what a statement does, an
-- extension has to be preloaded. So such a one needs a verdict.
SELECT format('the extension %s, which %s; hint: %s', extension, why, hint) AS sentence, is_of_server
  FROM unnest({wanted}) AS extension
  LEFT JOIN pg_extension e ON extname = extension,
       LATERAL (VALUES
           (extension = 'timescaledb', false,
            'makes its chunks without statements that other nodes could repeat',
            'move the rows of its hypertables into partitioned tables, which pg_partman can keep, and do without it'),
           (extension = 'pg_repack', false,
            'would stop the writes to a table, and rebuild it on one node only',
            'do without it: run VACUUM FULL or CLUSTER on one node after the other, while it is not the writer'),
           (extension = 'pg_cron'
            AND (extversion ~ '^1[.][0-2]$'
                 OR EXISTS (SELECT FROM pg_settings WHERE (name, setting) = ('cron.log_run', 'off'))), true,
            'could run its jobs on any node unless it logs them',
            'use version 1.3 or later, and set cron.log_run = on'),
           (extension <> ALL ('{timescaledb, pg_repack, pg_cron, pg_partman, postgis, postgis_raster, postgis_sfcgal,
                                postgis_topology, plpgsql, pg_prewarm, pg_stat_statements, pgaudit}')
            AND extension <> ALL (regexp_split_to_array(concat(current_setting('synapse.accepted_extensions', true)),
                                                        '[[:space:],]+'))
            AND EXISTS (SELECT FROM pg_settings, regexp_split_to_table(setting, '[[:space:],"]+') AS path,
                                    regexp_replace(path, '^.*/|[.]so$', '', 'g') AS library
                         WHERE name = 'shared_preload_libraries'
                           AND (library = extension
                                OR library IN (SELECT regexp_replace(probin, '^.*/|[.]so$', '', 'g')
                                                 FROM pg_depend JOIN pg_proc p ON (p.tableoid, p.oid) = (classid, objid)
                                                WHERE (refclassid, refobjid, deptype) = (e.tableoid, e.oid, 'e')))),
            true,
            'is preloaded, and so may run jobs on each node or change one alone',
            format('if it does neither, add it to this list, and connect again: '
                   'ALTER DATABASE %I SET synapse.accepted_extensions = %L', current_database(),
                   concat_ws(', ', nullif(current_setting('synapse.accepted_extensions', true), ''), extension)))
       ) AS verdicts (applies, is_of_server, why, hint)
 WHERE applies
 ORDER BY 1
