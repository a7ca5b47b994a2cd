-- The daemon's role. One that exists keeps its attributes and memberships.
DO $$
DECLARE
    v_role text := current_setting('synapse.role');
BEGIN
    IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = v_role) THEN
        EXECUTE format('CREATE ROLE %I LOGIN REPLICATION BYPASSRLS', v_role);
        -- Before 15 only a superuser may set session_replication_role.
        IF current_setting('server_version_num')::int < 150000 THEN
            EXECUTE format('ALTER ROLE %I SUPERUSER', v_role);
        ELSE
            EXECUTE format('GRANT pg_read_all_data, pg_write_all_data, pg_monitor TO %I', v_role);
            EXECUTE format('GRANT SET ON PARAMETER session_replication_role, deadlock_timeout TO %I', v_role);
        END IF;
    END IF;
    -- These belong to the database, so a role from pg_dumpall --globals-only lacks them.
    EXECUTE format('GRANT CONNECT, CREATE ON DATABASE %I TO %I', current_database(), v_role);
    EXECUTE (SELECT format('GRANT EXECUTE ON FUNCTION %s TO %I', string_agg(oid::regprocedure::text, ', '), v_role)
               FROM pg_proc WHERE pronamespace = 'pg_catalog'::regnamespace AND proname ~ '^pg_.*replication_origin');
END $$;
