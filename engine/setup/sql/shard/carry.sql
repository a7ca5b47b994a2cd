-- A change of all cells is prepared, and its changes reach the peers in a provisional commit of the daemon, its
-- carrier. The prepared transaction commits when that stands (decision 38).

-- The prepared transactions of this server whose carriers have committed. Capture skips their own commits.
-- `ended` is a position behind their end.
CREATE TABLE IF NOT EXISTS synapse.carried (xid bigint PRIMARY KEY, name text NOT NULL, ended pg_lsn);
DO $$ BEGIN PERFORM synapse.keep_to_owners('synapse.carried'); END $$;

-- The last statement of a carrier. A row goes when capture will not read its transaction again.
CREATE OR REPLACE FUNCTION synapse.carry(p_key bytea, p_name text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM synapse.require_key(p_key);
    DELETE FROM synapse.carried
     WHERE ended < (SELECT confirmed_flush_lsn FROM synapse.ddl_state JOIN pg_replication_slots ON slot_name = slot);
    UPDATE synapse.carried SET ended = pg_current_wal_insert_lsn()
     WHERE ended IS NULL AND name NOT IN (SELECT gid FROM pg_prepared_xacts);
    INSERT INTO synapse.carried SELECT transaction::text::bigint, gid FROM pg_prepared_xacts WHERE gid = p_name
        ON CONFLICT (xid) DO UPDATE SET (name, ended) = (p_name, NULL);
    IF NOT FOUND THEN
        RAISE undefined_object USING MESSAGE = format('%s is no longer prepared', p_name);
    END IF;
END $$;

-- Whether PREPARE TRANSACTION would take the open transaction. No function shows its notifications, so code that may
-- send one counts. Nor could its rows be read while it locks a catalogue, or a row type that a column has.
CREATE OR REPLACE FUNCTION synapse.may_prepare() RETURNS boolean
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
    SELECT current_setting('max_prepared_transactions')::integer > (SELECT count(*) FROM pg_prepared_xacts)
           AND pg_my_temp_schema() = 0
           AND NOT EXISTS (SELECT FROM pg_locks JOIN pg_class c ON c.oid = relation
                            WHERE pid = pg_backend_pid() AND mode = 'AccessExclusiveLock'
                              AND (c.oid < 16384 OR relkind = 'c'
                                   OR EXISTS (SELECT FROM pg_depend JOIN pg_type t ON refobjid IN (t.oid, typarray)
                                               WHERE t.oid = reltype AND refclassid = 'pg_type'::regclass
                                                 AND deptype = 'n' AND classid <> 'pg_proc'::regclass)))
           AND NOT EXISTS (SELECT FROM pg_cursors WHERE is_holdable AND creation_time >= transaction_timestamp())
           AND NOT EXISTS (
               SELECT FROM pg_proc p
                WHERE oid >= 16384 AND pronamespace <> 'synapse'::regnamespace
                  AND (prosrc ~* 'notif|listen'
                       OR prosqlbody::text LIKE '%:funcid ' || 'pg_notify'::regproc::oid || ' %')
                  AND (prorettype <> 'trigger'::regtype
                       OR p.oid IN (SELECT tgfoid
                                      FROM pg_trigger JOIN pg_locks ON relation = tgrelid AND pid = pg_backend_pid())))
$$;

-- What a transaction has done to temporary objects needs no undoing. True if it has otherwise only written rows.
CREATE OR REPLACE FUNCTION synapse.forget_temporary() RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF synapse.has_turn() OR EXISTS (
        SELECT FROM pg_locks JOIN pg_class c ON c.oid = relation
         WHERE pid = pg_backend_pid() AND (relation = 'synapse.ddl_outbox'::regclass AND mode = 'RowExclusiveLock'
                                           OR relpersistence = 'p' AND mode = 'AccessExclusiveLock')) THEN
        RETURN false;
    END IF;
    PERFORM synapse.note('replicates', NULL);
    RETURN true;
END $$;

-- For the deciding branch of a change of all cells that cannot be prepared. It asks to commit, and takes the DDL lock
-- for that. True if it has only written rows and temporary objects, and its commit is provisional instead.
CREATE OR REPLACE FUNCTION synapse.decide_unprepared() RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF NOT synapse.forget_temporary() THEN
        PERFORM synapse.note('carried', NULL), synapse.ask('{}', '{}', '{}');
        IF synapse.ends_with_term() THEN
            PERFORM synapse.ask_to_commit();
            RETURN false;
        END IF;
    ELSIF synapse.provisional(false) THEN
        RETURN true;
    END IF;
    RAISE serialization_failure USING MESSAGE = 'this node is no longer the writer', HINT = 'Retry the transaction.';
END $$;

-- For a writer that makes a prepared branch again. The DDL lock and the fences of its predecessor last until that
-- branch has ended.
CREATE OR REPLACE FUNCTION synapse.inherit_turn(p_key bytea) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM synapse.require_key(p_key), pg_advisory_xact_lock({lock broadcast}), pg_advisory_xact_lock({lock roles});
    PERFORM synapse.queue_for_turn(), synapse.count_change(), synapse.note('inherited', 'on'), synapse.lower_fences();
END $$;

CREATE OR REPLACE FUNCTION synapse.has_inherited_turn() RETURNS boolean
LANGUAGE sql
AS $$ SELECT synapse.noted('inherited', NULL) IS NOT NULL AND synapse.is_following() $$;

-- A stored branch has what the triggers of the application have done. This turns off those that would fire for the
-- daemon, and returns them. With that result it turns them on again.
-- Checks of domains that are NOT VALID are paused too.
CREATE OR REPLACE FUNCTION synapse.pause_triggers(p_key bytea, p_paused jsonb) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_found jsonb := (SELECT jsonb_object_agg(g.oid, tgenabled)
                        FROM pg_trigger g
                        JOIN synapse.kinds ON relation = tgrelid
                        JOIN pg_proc p ON p.oid = tgfoid AND pronamespace <> 'synapse'::regnamespace
                       WHERE tgenabled IN ('A', 'R') AND p_paused IS NULL);
BEGIN
    PERFORM synapse.require_key(p_key);
    PERFORM synapse.set_triggers(array_agg(key::oid), array_agg(CASE WHEN p_paused IS NOT NULL THEN value::"char" END))
       FROM jsonb_each_text(coalesce(p_paused, v_found)) HAVING count(*) > 0;
    RETURN CASE WHEN synapse.pause_domain_checks(p_paused IS NULL) THEN coalesce(v_found, '{}') ELSE v_found END;
END $$;
