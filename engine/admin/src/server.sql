-- What decides how a server becomes a node. $1 is the database, and $2 the role that the daemon would like to have.
SELECT inet_server_port() IS NULL AS by_socket, current_setting('port') AS port,
       -- This session has its own value.
       coalesce((SELECT setting FROM pg_file_settings WHERE name = 'synchronous_commit' ORDER BY seqno DESC LIMIT 1),
                'on') AS synchronous_commit,
       current_setting('synchronous_standby_names') AS standbys,
       (SELECT auth_method FROM pg_hba_file_rules WHERE type = 'local' AND user_name && ARRAY['all', $2::text]
           AND database && ARRAY['all', $1::text] ORDER BY line_number LIMIT 1) AS socket_login,
       (SELECT count(DISTINCT database)::int FROM pg_replication_slots
         WHERE slot_name ~ '^synapse_' AND database <> $1 AND NOT temporary) AS other_clusters,
       ARRAY(SELECT slot_name::text FROM pg_replication_slots WHERE database <> $1) AS other_slots,
       EXISTS (SELECT FROM pg_roles r WHERE rolname = $2 AND (NOT rolreplication OR EXISTS (
           SELECT FROM pg_shdepend JOIN pg_database d ON d.oid = dbid WHERE refobjid = r.oid AND datname <> $1)))
           AS is_role_taken,
       ARRAY(SELECT datname::text FROM pg_database
              WHERE NOT datistemplate AND datname NOT IN ('postgres', $1)
                AND NOT EXISTS (SELECT FROM pg_replication_slots WHERE database = datname AND slot_name ~ '^synapse_')
              ORDER BY 1) AS other_databases
