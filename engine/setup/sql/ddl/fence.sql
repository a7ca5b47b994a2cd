-- Keeps applications from a table while a peer changes it (decision 21).
--
-- The fence is two triggers. They are committed, so they outlive a crash of the daemon or of the server. The gate
-- before it makes applications wait, so that they do not run into it.

CREATE OR REPLACE FUNCTION synapse.fenced() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF pg_replication_origin_session_is_setup() AND current_setting('application_name') LIKE 'synapsed %'
       OR NOT synapse.has_slot()
       -- Its owner may have to mend the rows that the change fails on.
       OR current_setting('synapse.ddl', true) = 'alone'
          AND pg_has_role(synapse.session_role(), (SELECT relowner FROM pg_class WHERE oid = tg_relid), 'USAGE') THEN
        RETURN CASE tg_op WHEN 'DELETE' THEN old ELSE new END;
    END IF;
    RAISE serialization_failure USING
        MESSAGE = format('table %s is being changed on node %s', tg_relid::regclass, tg_argv[0]),
        HINT = 'Retry the transaction. If this lasts, synapsectl status says why.';
END $$;

CREATE OR REPLACE FUNCTION synapse.fences() RETURNS TABLE (relation regclass, name name, raised boolean, turn text)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN QUERY
    SELECT tgrelid::regclass, tgname, tgenabled <> 'D', split_part(encode(tgargs, 'escape'), chr(92) || '000', 2)
      FROM pg_depend d JOIN pg_trigger t ON t.oid = d.objid
     WHERE (d.refclassid, d.refobjid, d.classid)
           = ('pg_proc'::regclass, 'synapse.fenced()'::regprocedure, 'pg_trigger'::regclass)
     ORDER BY 1, 2;
END $$;

-- When this has committed, every earlier write to the tables has ended.
CREATE OR REPLACE FUNCTION synapse.raise_fences(p_tables oid[], p_node text, p_turn text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET synapse.adopting = 'on' SET session_replication_role = replica
AS $$
DECLARE
    t record;
BEGIN
    -- A row trigger also meets rows that come through a parent.
    FOR t IN SELECT c.oid::regclass AS relation, v.*
               FROM pg_class c,
                    (VALUES ('synapse_fence', 'TRUNCATE', 'STATEMENT'),
                            ('synapse_fence_rows', 'INSERT OR UPDATE OR DELETE', 'ROW')) AS v(name, events, level)
              WHERE c.oid = ANY (synapse.shared_tables(ARRAY(
                        SELECT unnest(p_tables) EXCEPT SELECT relation FROM synapse.fences() WHERE raised)))
                AND (c.relkind = 'r' OR level = 'STATEMENT')
    LOOP
        -- An internal trigger is in no dump, and cannot be replaced.
        UPDATE pg_trigger SET tgisinternal = false WHERE (tgrelid, tgname) = (t.relation, t.name);
        EXECUTE format('CREATE OR REPLACE TRIGGER %1$s BEFORE %2$s ON %3$s FOR EACH %4$s '
                       'EXECUTE FUNCTION synapse.fenced(%5$L, %6$L); ALTER TABLE ONLY %3$s ENABLE ALWAYS TRIGGER %1$s',
                       t.name, t.events, t.relation, t.level, p_node, p_turn);
        UPDATE pg_trigger SET tgisinternal = true WHERE (tgrelid, tgname) = (t.relation, t.name);
    END LOOP;
END $$;

-- Keeps the gates shut until this transaction ends, whatever becomes of the session that holds them.
-- Returns the fenced tables.
CREATE OR REPLACE FUNCTION synapse.take_over_gates() RETURNS TABLE (schema text, name text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_table regclass;
BEGIN
    FOR v_table, schema, name IN SELECT DISTINCT relation, nspname, relname
                                   FROM synapse.fences()
                                   JOIN pg_class c ON c.oid = relation
                                   JOIN pg_namespace n ON n.oid = relnamespace
                                  WHERE raised LOOP
        EXECUTE format('LOCK TABLE ONLY %s IN ROW SHARE MODE', v_table);
        RETURN NEXT;
    END LOOP;
END $$;

-- A long reader keeps a trigger from being dropped. It is disabled then, and dropped by a later call.
CREATE OR REPLACE FUNCTION synapse.lower_fences() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET synapse.adopting = 'on' SET session_replication_role = replica
AS $$
DECLARE
    f record;
BEGIN
    PERFORM synapse.take_over_gates();
    FOR f IN SELECT * FROM synapse.fences() LOOP
        IF synapse.try_lock(f.relation, 'ACCESS EXCLUSIVE', '80ms') THEN
            EXECUTE format('DROP TRIGGER IF EXISTS %I ON %s', f.name, f.relation);
        ELSIF f.raised THEN
            EXECUTE format('ALTER TABLE ONLY %s DISABLE TRIGGER %I', f.relation, f.name);
        END IF;
    END LOOP;
END $$;

CREATE OR REPLACE FUNCTION synapse.try_lock(p_table regclass, p_mode text, p_patience text) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = 0 SET log_lock_waits = off
AS $$
BEGIN
    PERFORM set_config('lock_timeout', p_patience, true);
    EXECUTE format('LOCK TABLE ONLY %s IN %s MODE', p_table, p_mode);
    RETURN true;
EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
    RETURN false;
END $$;

-- A gate is a request for a table's lock that is never granted: later sessions queue behind it, and hold nothing. One
-- session, the anchor, holds a weak lock that keeps it waiting. The anchor in turn waits for the daemon's other
-- sessions. So if one of those queues at the gate, the deadlock detector sees a cycle, and ends it by moving that
-- session to the front (storage/lmgr/README).
--
-- 'anchor' takes the weak lock. 'wait' is the gate. 'idle' says whether those who came before the gate have ended.
CREATE OR REPLACE FUNCTION synapse.gate(p_act text, p_table oid, p_readers boolean) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET deadlock_timeout = '5ms'
AS $$
DECLARE
    v_mode text := CASE WHEN p_readers THEN 'ACCESS EXCLUSIVE' ELSE 'EXCLUSIVE' END;
    v_done boolean := false;
BEGIN
    IF p_act = 'anchor' THEN
        RETURN synapse.try_lock(p_table, 'ROW SHARE', '30ms');
    END IF;
    v_done := synapse.try_lock(p_table, v_mode, CASE p_act WHEN 'wait' THEN '0' ELSE '30ms' END);
    RAISE SQLSTATE 'SY000';
EXCEPTION WHEN SQLSTATE 'SY000' OR query_canceled OR undefined_table OR invalid_schema_name THEN
    -- The rollback has released the lock.
    RETURN v_done;
END $$;

-- The anchor's wait. Returns false when a session of the daemon needs the anchor's own locks: the change has come.
CREATE OR REPLACE FUNCTION synapse.let_daemon_pass() RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET deadlock_timeout = '1ms' SET lock_timeout = '4ms' SET log_lock_waits = off
AS $$
BEGIN
    PERFORM pg_advisory_xact_lock({lock gate_pass});
    RETURN false;
EXCEPTION
    WHEN lock_not_available OR query_canceled THEN RETURN true;
    WHEN deadlock_detected THEN RETURN false;
END $$;
