-- New code commits only when the endpoints know that their copy of the catalogue is outdated
-- (engine/writer/src/catalog/announce.rs).
--
-- The daemon holds the advisory lock `cached_catalog` while endpoints trust their copy. A transaction takes `new_code`
-- to say that it is about to commit code, and waits for `cached_catalog`. It does so in a deferred trigger, because
-- endpoints are slow until it has ended.

CREATE OR REPLACE FUNCTION synapse.announce_code() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '3s'
AS $$
BEGIN
    -- SET CONSTRAINTS has called it, and the transaction's next statement needs a route.
    -- Its last take_broadcast calls it again.
    IF synapse.noted('broadcasts', NULL) IS NOT NULL THEN
        PERFORM synapse.note('announce_code', NULL), synapse.note('announces_later', 'on');
        RETURN NULL;
    END IF;
    PERFORM pg_advisory_xact_lock_shared({lock new_code});
    BEGIN
        PERFORM pg_advisory_xact_lock_shared({lock cached_catalog});
    EXCEPTION WHEN lock_not_available THEN
        -- The daemon is frozen. All connections of endpoints pass through it.
    END;
    RETURN NULL;
END $$;

-- Whether a statement may give a name more code to run. A table needs a function for that, or set_config (2078).
CREATE OR REPLACE FUNCTION synapse.on_code() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
    IF tg_tag !~ '^(CREATE|ALTER) (?!SEQUENCE)' OR synapse.noted('announce_code', NULL) IS NOT NULL
       OR current_setting('synapse.ddl', true) = 'ignore' OR current_setting('synapse.adopting', true) = 'on' THEN
        RETURN;
    ELSIF EXISTS (
        SELECT FROM pg_event_trigger_ddl_commands() WHERE object_identity !~ '(^| )(pg_temp[_0-9]*|synapse)[.]' AND (
            tg_tag !~ 'TABLE|INDEX|SCHEMA|TYPE'
            OR EXISTS (SELECT FROM pg_proc WHERE oid >= 16384 AND pronamespace <> 'synapse'::regnamespace)
            OR EXISTS (SELECT FROM pg_attrdef WHERE adrelid = objid AND adbin::text LIKE '%:funcid 2078 %')
            OR EXISTS (SELECT FROM pg_constraint WHERE conrelid = objid AND conbin::text LIKE '%:funcid 2078 %'))) THEN
        PERFORM synapse.at_commit('announce_code');
    END IF;
END $$;

-- Whether the server has written WAL since this session's last call. The daemon's waiting functions look less often on
-- a server that has not.
CREATE OR REPLACE FUNCTION synapse.has_wal_grown() RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_before text := synapse.noted('wal_end', '');
BEGIN
    RETURN set_config('synapse.ddl_wal_end', pg_current_wal_insert_lsn()::text, false) <> v_before;
END $$;

-- For the daemon: whether code is about to commit. It returns when that is not p_was, or after a quarter of a second.
-- It takes the lock `cached_catalog` when the last such transaction has ended.
CREATE OR REPLACE FUNCTION synapse.await_code(p_was boolean) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_rounds  integer := CASE WHEN synapse.has_wal_grown() OR p_was THEN 12 ELSE 4 END;
    v_changes boolean;
BEGIN
    FOR v_round IN 1 .. v_rounds LOOP
        v_changes := NOT pg_try_advisory_lock({lock new_code});
        IF NOT v_changes THEN
            v_changes := CASE WHEN p_was THEN NOT pg_try_advisory_lock({lock cached_catalog}) ELSE false END;
            PERFORM pg_advisory_unlock({lock new_code});
        END IF;
        EXIT WHEN v_changes <> p_was;
        PERFORM pg_sleep(0.24 / v_rounds);
    END LOOP;
    RETURN v_changes;
END $$;

DO $$ BEGIN
    PERFORM synapse.create_at_commit('announce_code');
    IF NOT EXISTS (SELECT FROM pg_catalog.pg_event_trigger WHERE evtname = 'synapse_code') THEN
        CREATE EVENT TRIGGER synapse_code ON ddl_command_end EXECUTE FUNCTION synapse.on_code();
        ALTER EVENT TRIGGER synapse_code ENABLE ALWAYS;
    END IF;
END $$;
