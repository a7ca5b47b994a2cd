-- Unlogged tables that were less than a day old, in their present form, when this node took over.
-- They may be part of a bulk load.
CREATE TABLE IF NOT EXISTS synapse.emptied (relation regclass PRIMARY KEY, file oid, at timestamptz NOT NULL);

-- A crash would have ended the session of such a load.
-- An endpoint keeps it, so SET LOGGED is where it learns of the loss.
CREATE OR REPLACE FUNCTION synapse.refuse_emptied(p_table regclass) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp
AS $$
    SELECT synapse.refuse_ddl(format('unlogged table %s lost its rows when the writer changed at %s',
                                     p_table, date_trunc('second', at)),
                              'TRUNCATE it and load it again; the former writer''s own port may still show the rows. '
                              'To keep it as it is: SET synapse.accept_emptied = on.',
                              '55000')
      FROM synapse.emptied
     WHERE (relation, file) = (p_table, pg_relation_filenode(p_table)) AND at > now() - interval '1 day'
       AND current_setting('synapse.accept_emptied', true) IS DISTINCT FROM 'on'
$$;

-- Empties the unlogged tables, as a crash does, before this node becomes the writer. Returns those that had pages.
CREATE OR REPLACE FUNCTION synapse.empty_unlogged(p_key bytea) RETURNS text[]
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET session_replication_role = replica SET lock_timeout = '200ms'
AS $$
DECLARE
    v_all    regclass[] := ARRAY(SELECT oid FROM pg_class
                                  WHERE relkind = 'r' AND relpersistence = 'u'
                                    AND relnamespace <> 'synapse'::regnamespace
                                  ORDER BY oid);
    v_filled regclass[];
BEGIN
    PERFORM synapse.require_key(p_key);
    IF v_all = '{}' THEN
        RETURN '{}';
    END IF;
    -- No session may hold up a failover, or commit old rows afterwards. Those that only read go on.
    PERFORM pg_terminate_backend(pid, 1000)
       FROM (SELECT DISTINCT pid
               FROM pg_locks l JOIN pg_stat_activity a USING (pid)
              WHERE l.database = a.datid AND datname = current_database()
                AND relation = ANY (v_all::oid[]) AND mode <> 'AccessShareLock'
                AND NOT (usename = session_user AND application_name LIKE 'synapsed %')) AS writing;
    DELETE FROM synapse.emptied;
    INSERT INTO synapse.emptied SELECT oid, relfilenode, now() FROM pg_class
     WHERE oid = ANY (v_all::oid[]) AND pg_xact_commit_timestamp(xmin) > now() - interval '1 day';
    v_filled := ARRAY(SELECT t FROM unnest(v_all) AS t WHERE pg_relation_size(t) > 0);
    IF v_filled = '{}' THEN
        RETURN '{}';
    END IF;
    BEGIN
        EXECUTE format('LOCK TABLE ONLY %s', array_to_string(v_all, ', ONLY '));
        -- Such a trigger would run with this function's rights.
        IF EXISTS (SELECT FROM pg_trigger
                    WHERE tgrelid = ANY (v_all::oid[]) AND tgenabled IN ('A', 'R') AND tgtype & 32 <> 0) THEN
            RAISE feature_not_supported;
        END IF;
        EXECUTE format('TRUNCATE ONLY %s', array_to_string(v_all, ', ONLY '));
    EXCEPTION WHEN lock_not_available OR deadlock_detected OR feature_not_supported THEN
        PERFORM synapse.on_all_rows(t, format('DELETE FROM ONLY %s', t), '{}') FROM unnest(v_filled) AS t;
    END;
    UPDATE synapse.emptied SET file = pg_relation_filenode(relation);
    RETURN v_filled::text[];
END $$;
