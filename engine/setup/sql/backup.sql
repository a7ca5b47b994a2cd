-- Base backups read the data directory. A role with REPLICATION can read it anyway.
DO $$
BEGIN
    EXECUTE (SELECT format('GRANT EXECUTE ON FUNCTION %s TO %I',
                           string_agg(oid::regprocedure::text, ', '), current_setting('synapse.role'))
               FROM pg_proc
              WHERE pronamespace = 'pg_catalog'::regnamespace
                AND proname IN ('pg_backup_start', 'pg_backup_stop', 'pg_start_backup', 'pg_stop_backup',
                                'pg_ls_dir', 'pg_stat_file', 'pg_read_binary_file'));
END $$;
