-- Triggers that keep an INSERT to this node's numbers, also right after setval and while no daemon runs (decision 26).
-- They are internal ones, as those of foreign keys are, so pg_dump and the tools that compare schemas leave them out.

-- A restored copy of the database has no slot. Its sequences are its own.
CREATE OR REPLACE FUNCTION synapse.is_node() RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN EXISTS (SELECT FROM pg_replication_slots
                    WHERE database = current_database() AND starts_with(slot_name, 'synapse_'));
END $$;

CREATE OR REPLACE FUNCTION synapse.drawn_by_session(p_sequence oid) RETURNS bigint
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN CASE p_sequence WHEN 0 THEN lastval() ELSE currval(p_sequence) END;
EXCEPTION WHEN object_not_in_prerequisite_state THEN
    RETURN NULL;
END $$;

-- The sequences of the cluster that stand beyond their reservation. It keeps no locks.
CREATE OR REPLACE FUNCTION synapse.unreserved() RETURNS oid[]
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '1ms' SET jit = off
AS $$
DECLARE
    v_found oid[];
BEGIN
    v_found := ARRAY(
        SELECT seqrelid
          FROM synapse.reserved r JOIN pg_sequence ON seqrelid = r.sequence LEFT JOIN synapse.spans p USING (sequence)
         WHERE CASE WHEN counts = 'cluster' AND state <> 'borrowed'
                    THEN (pg_sequence_last_value(seqrelid) BETWEEN p.low AND p.high) IS NOT TRUE
                         AND pg_sequence_last_value(seqrelid) IS NOT NULL END);
    RAISE SQLSTATE 'SY000';
EXCEPTION
    WHEN SQLSTATE 'SY000' THEN RETURN v_found;
    WHEN lock_not_available THEN
        RETURN ARRAY(SELECT seqrelid FROM synapse.reserved JOIN pg_sequence ON seqrelid = sequence
                      WHERE counts = 'cluster' AND state <> 'borrowed');
END $$;

-- Sequence 0 stands for any: the table has a key that its defaults do not fill, and the client may have called
-- nextval for it.
CREATE OR REPLACE FUNCTION synapse.await_any_reserved() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF EXISTS (SELECT FROM synapse.reserved WHERE counts = 'cluster') AND synapse.drawn_by_session(0) IS NOT NULL THEN
        PERFORM synapse.require_kept(NULL);
        PERFORM synapse.await_reserved(s, synapse.drawn_by_session(s)) FROM unnest(synapse.unreserved()) AS s;
    END IF;
END $$;

-- A place beyond max-nodes has no windows of its own. Its sequences stand in those of another, and must not be drawn.
CREATE OR REPLACE FUNCTION synapse.require_range(p_sequence oid) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_writes boolean;
BEGIN
    SELECT counts = 'cluster' AND synapse.is_writer() INTO v_writes FROM synapse.reserved, synapse.node n
     WHERE sequence = p_sequence AND greatest(n.ordinal, writer_place) >= max_nodes
       AND CASE WHEN counts = 'cluster' AND synapse.is_writer() THEN writer_place >= max_nodes AND state <> 'borrowed'
                ELSE n.ordinal >= max_nodes END;
    IF FOUND AND synapse.is_node() THEN
        PERFORM synapse.refuse_own_window(p_sequence);
        RAISE feature_not_supported USING
            MESSAGE = format('this %s has no range of sequence %s, because it has joined beyond max-nodes',
                             CASE WHEN v_writes THEN 'cell' ELSE 'node' END, p_sequence::regclass),
            HINT = CASE WHEN v_writes THEN 'Give the sequence CACHE 1, NO CYCLE and a positive INCREMENT.'
                        ELSE 'Write through an endpoint.' END;
    END IF;
END $$;

CREATE OR REPLACE FUNCTION synapse.before_insert() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_sequence oid := tg_argv[0];
    v_noted    record;
    v_at       bigint;
BEGIN
    SELECT counts, bounds, state, upto AS lent,
           (SELECT greatest(ordinal, writer_place) >= max_nodes FROM synapse.node) AS may_lack_range,
           synapse.noted('claims', '') <> 'all'
           AND EXISTS (SELECT FROM synapse.kinds WHERE relation = tg_relid::regclass AND key IS NOT NULL)
               AS is_unclaimed
      INTO v_noted
      FROM synapse.reserved LEFT JOIN synapse.loans USING (sequence) WHERE sequence = v_sequence;
    -- The first test finds a sequence that was dropped.
    IF pg_table_is_visible(v_sequence) IS NULL OR v_noted.bounds IS NULL THEN
        RETURN NULL;
    ELSIF v_noted.may_lack_range THEN
        PERFORM synapse.require_range(v_sequence);
    END IF;
    IF v_noted.counts = 'cluster' AND NOT synapse.is_writer() THEN
        PERFORM synapse.refuse_own_window(v_sequence),
                synapse.await_reserved(v_sequence, synapse.drawn_by_session(v_sequence)), synapse.bring_back(v_sequence)
          WHERE synapse.is_node();
        RETURN NULL;
    ELSIF v_noted.counts = 'node' THEN
        PERFORM synapse.refuse_own_window(v_sequence);
    ELSIF v_noted.state = 'borrowed' THEN
        PERFORM synapse.look_at_loan(v_sequence),
                CASE WHEN v_noted.is_unclaimed THEN synapse.announce_draws(v_sequence, false) END;
        RETURN NULL;
    END IF;
    v_at := coalesce(pg_sequence_last_value(v_sequence), (synapse.position_of(v_sequence)).at);
    IF v_noted.is_unclaimed THEN
        PERFORM synapse.announce_draws(v_sequence, false), synapse.watch_skips(v_sequence, v_at);
    END IF;
    IF v_at < v_noted.lent AND v_noted.counts = 'cluster' THEN
        PERFORM synapse.await_reserved(v_sequence, v_at);
    END IF;
    IF NOT v_at::numeric <@ v_noted.bounds AND synapse.is_node() THEN
        PERFORM synapse.place_sequence(v_sequence, false);
    END IF;
    RETURN NULL;
END $$;

CREATE OR REPLACE FUNCTION synapse.after_insert() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_sequence oid := tg_argv[0];
    v_at       bigint := CASE WHEN pg_table_is_visible(v_sequence) IS NOT NULL
                              THEN pg_sequence_last_value(v_sequence) END;
    v_loan     bigint[] := synapse.loan_note(v_sequence);
BEGIN
    IF v_sequence = 0 THEN
        PERFORM synapse.await_any_reserved();
        RETURN NULL;
    ELSIF v_loan IS NOT NULL AND v_loan[1] IS DISTINCT FROM 9223372036854775807 THEN
        IF v_loan[6] IS NOT NULL OR (v_at <= v_loan[1]) IS NOT TRUE THEN
            PERFORM synapse.end_draws(v_sequence, v_loan);
        END IF;
        RETURN NULL;
    END IF;
    IF synapse.is_watching(v_sequence) THEN
        -- The rows of a spool are in no table yet.
        PERFORM CASE WHEN synapse.noted('spooled_table', NULL) = tg_relid::text
                     THEN synapse.refuse_skipped(v_sequence, coalesce(synapse.drawn_by_session(v_sequence), v_at), NULL)
                     ELSE synapse.refuse_skipped(v_sequence, v_at, tg_relid) END;
    END IF;
    PERFORM FROM synapse.spans WHERE sequence = v_sequence AND v_at BETWEEN low AND high;
    IF NOT FOUND THEN
        PERFORM synapse.await_reserved(v_sequence, v_at);
    END IF;
    RETURN NULL;
END $$;

-- The triggers that tables lack. Only a cluster with one writer needs those after the statement, and that of
-- one_writer.sql.
DO $$ BEGIN PERFORM synapse.define_view('synapse.unguarded', $view$
    SELECT n.relation, n.sequence, moment, trigger FROM synapse.numbered n
      JOIN pg_catalog.pg_class c ON c.oid = n.relation AND relkind IN ('r', 'p') AND relpersistence = 'p'
     CROSS JOIN (VALUES ('before'), ('after')) AS m (moment)
     CROSS JOIN LATERAL (SELECT ('synapse_' || moment || '_' || n.sequence)::name) AS t (trigger)
     WHERE (moment = 'before' OR (SELECT writer_place IS NOT NULL FROM synapse.node))
       AND (SELECT true FROM synapse.reserved r WHERE r.sequence = n.sequence)
       AND NOT EXISTS (SELECT FROM pg_catalog.pg_trigger WHERE tgrelid = n.relation AND tgname = trigger)
    UNION ALL
    SELECT c.oid, 0, 'after', 'synapse_after_0'
      FROM pg_catalog.pg_class c
     WHERE relkind IN ('r', 'p') AND relpersistence = 'p' AND c.oid >= 16384
       AND NOT synapse.is_local_schema(relnamespace::regnamespace::name)
       AND (SELECT writer_place IS NOT NULL FROM synapse.node) AND EXISTS (SELECT FROM synapse.reserved)
       AND NOT EXISTS (SELECT FROM pg_catalog.pg_trigger WHERE tgrelid = c.oid AND tgname = 'synapse_after_0')
       AND EXISTS (SELECT FROM pg_catalog.pg_index
                     JOIN pg_catalog.pg_attribute ON attrelid = indrelid AND attnum = ANY (indkey)
                     JOIN pg_catalog.pg_type t ON t.oid = atttypid
                    WHERE indrelid = c.oid AND indisunique AND typcategory IN ('N', 'S') AND attidentity = ''
                      AND NOT EXISTS (
                              SELECT FROM pg_catalog.pg_attrdef
                               WHERE (adrelid, adnum) = (attrelid, attnum) AND adbin::text LIKE '%:funcid 1574 %'))
    UNION ALL
    SELECT c.oid, 0, 'write', 'synapse_admit'
      FROM pg_catalog.pg_class c
     WHERE relkind IN ('r', 'p') AND c.oid >= 16384 AND EXISTS (SELECT FROM synapse.one_writer)
       AND relpersistence <> 't' AND NOT synapse.is_local_schema(relnamespace::regnamespace::name)
       AND NOT EXISTS (SELECT FROM pg_catalog.pg_trigger WHERE tgrelid = c.oid AND tgname = 'synapse_admit')
$view$); END $$;

CREATE OR REPLACE FUNCTION synapse.guard_table(p_table oid) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET synapse.ddl = 'ignore'
SET lock_timeout = '50ms' SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off SET jit = off
AS $$
DECLARE
    v_role text := synapse.mute_event_triggers();
    t      record;
BEGIN
    FOR t IN SELECT DISTINCT * FROM synapse.unguarded WHERE relation = p_table LOOP
        BEGIN
            IF (SELECT NOT relhastriggers AND NOT synapse.is_own_xid(xmin) FROM pg_class WHERE oid = p_table) THEN
                LOCK TABLE synapse.grants_lock IN SHARE MODE;
            END IF;
            IF t.moment = 'write' THEN
                PERFORM synapse.create_before_write(p_table, t.trigger);
            ELSE
                -- An endpoint sees nextval in its clients' statements.
                EXECUTE format('CREATE TRIGGER %I %s INSERT ON %s %s EXECUTE FUNCTION synapse.%2$s_insert(%5$L)',
                               t.trigger, t.moment, p_table::regclass,
                               CASE t.sequence WHEN 0 THEN
                                   'WHEN (current_setting(''synapse.on_writer'', true) IS DISTINCT FROM ''on'')' END,
                               t.sequence);
            END IF;
            UPDATE pg_trigger SET tgisinternal = true WHERE (tgrelid, tgname) = (p_table, t.trigger);
        EXCEPTION WHEN lock_not_available OR deadlock_detected OR duplicate_object THEN
            -- The daemon tries again, and names the table in status meanwhile.
            EXIT;
        END;
    END LOOP;
    PERFORM set_config('session_replication_role', v_role, true);
END $$;

-- Only a superuser may disable an internal trigger.
-- So for DISABLE TRIGGER ALL these are ordinary ones, and are enabled again.
CREATE OR REPLACE FUNCTION synapse.on_all_triggers() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_guards regproc[] := '{synapse.before_insert, synapse.after_insert, synapse.not_unique_yet, synapse.refuse_new_key,
                            synapse.truncates, synapse.reference_changes, synapse.keep_row, synapse.refuse_unsharded,
                            synapse.refuse_unseen, synapse.number_again, synapse.check_set_ids,
                            synapse.put_times, synapse.change_key, synapse.note_writer, synapse.queue_event,
                            synapse.before_write}';
    -- Each of these has a function of its own.
    v_written text := '^!?synapse_shard_(key|child)_';
    v_text   text;
BEGIN
    IF tg_event = 'ddl_command_end' THEN
        UPDATE pg_trigger
           SET tgisinternal = true,
               tgenabled = CASE WHEN tgname ~ '^synapse_shard_(unseen|replica_)' THEN 'R'
                                WHEN starts_with(tgname, 'synapse_shard_key_') THEN 'A'
                                WHEN tgfoid = ANY (v_guards) OR tgname ~ v_written THEN 'O'
                                ELSE tgenabled END
         WHERE oid = ANY (synapse.noted('guards', '{}')::oid[])
           AND (tgfoid = ANY (v_guards || 'synapse.fenced'::regproc) OR tgname ~ v_written);
        PERFORM synapse.note('guards', NULL);
        RETURN;
    END IF;
    GET DIAGNOSTICS v_text = PG_CONTEXT;
    v_text := lower(concat(v_text, current_query()) COLLATE "C");
    IF strpos(v_text, 'trigger') > 0 AND v_text ~ 'trigger\s+all' THEN
        WITH shown AS (
            UPDATE pg_trigger t SET tgisinternal = false
              FROM pg_class c
             WHERE c.oid = tgrelid
               AND ((tgfoid = ANY (v_guards) OR tgisinternal AND tgname ~ v_written)
                    AND strpos(v_text, lower(relname)) > 0
                    OR tgfoid = 'synapse.fenced'::regproc)
            RETURNING t.oid)
        SELECT synapse.note('guards', array_agg(oid)::text) INTO v_text FROM shown;
    END IF;
END $$;

DO $$
DECLARE
    t record;
BEGIN
    -- The names put them between the statement and the triggers of ddl/triggers.sql.
    FOR t IN SELECT *
               FROM (VALUES ('zz_synapse_5', 'ddl_command_start'), ('_synapse_0', 'ddl_command_end')) AS v(name, event)
              WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_event_trigger WHERE evtname = name)
    LOOP
        EXECUTE pg_catalog.format('CREATE EVENT TRIGGER %1$s ON %2$s WHEN TAG IN (''ALTER TABLE'') '
                                  'EXECUTE FUNCTION synapse.on_all_triggers(); ALTER EVENT TRIGGER %1$s ENABLE ALWAYS',
                                  t.name, t.event);
    END LOOP;
END $$;

-- Keeps our own statements from the event triggers of others. Returns the session_replication_role to go back to.
-- Each change of that setting drops all plans of the session, so it stays as it is where there is no such trigger.
CREATE OR REPLACE FUNCTION synapse.mute_event_triggers() RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_role text := current_setting('session_replication_role');
BEGIN
    PERFORM set_config('session_replication_role', 'replica', true) FROM pg_event_trigger WHERE evtenabled = 'O';
    RETURN v_role;
END $$;
