-- Empties the unlogged tables, as a crash does, before this node becomes the writer. Returns those that had pages.
CREATE OR REPLACE FUNCTION synapse.empty_unlogged(p_key bytea) RETURNS text[]
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET session_replication_role = replica SET lock_timeout = '200ms'
AS $$
DECLARE
    v_all    regclass[] := ARRAY(SELECT oid FROM pg_class
                                  WHERE relkind = 'r' AND relpersistence = 'u' AND relnamespace <> 'synapse'::regnamespace ORDER BY oid);
    v_filled regclass[];
BEGIN
    PERFORM synapse.require_key(p_key);
    IF v_all = '{}' THEN
        RETURN '{}';
    END IF;
    -- No session may hold up a failover, or commit old rows afterwards. Those that only read go on.
    PERFORM pg_terminate_backend(pid, 1000) FROM (
        SELECT DISTINCT pid FROM pg_locks l JOIN pg_stat_activity a USING (pid)
         WHERE l.database = a.datid AND datname = current_database() AND relation = ANY (v_all::oid[]) AND mode <> 'AccessShareLock'
           AND NOT (usename = session_user AND application_name LIKE 'synapsed %')) AS writing;
    v_filled := ARRAY(SELECT t FROM unnest(v_all) AS t WHERE pg_relation_size(t) > 0);
    IF v_filled = '{}' THEN
        RETURN '{}';
    END IF;
    BEGIN
        EXECUTE format('LOCK TABLE ONLY %s', array_to_string(v_all, ', ONLY '));
        -- Such a trigger would run with this function's rights.
        IF EXISTS (SELECT FROM pg_trigger WHERE tgrelid = ANY (v_all::oid[]) AND tgenabled IN ('A', 'R') AND tgtype & 32 <> 0) THEN
            RAISE feature_not_supported;
        END IF;
        EXECUTE format('TRUNCATE ONLY %s', array_to_string(v_all, ', ONLY '));
    EXCEPTION WHEN lock_not_available OR deadlock_detected OR feature_not_supported THEN
        PERFORM synapse.on_all_rows(t, format('DELETE FROM ONLY %s', t), '{}') FROM unnest(v_filled) AS t;
    END;
    RETURN v_filled::text[];
END $$;
