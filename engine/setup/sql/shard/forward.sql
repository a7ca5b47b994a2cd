-- An AFTER trigger that needs main and no sharded table is *forwarded* (decision 46): the row's cell queues its events
-- instead of firing it, and the endpoint has main fire it before the statement ends. This is the side of the row's
-- cell. fire.sql is that of main, and shard/coordinator/src/forwarding.rs that of the endpoint.

-- No row is committed.
CREATE UNLOGGED TABLE IF NOT EXISTS synapse.trigger_events (
    writer xid8   NOT NULL DEFAULT pg_catalog.pg_current_xact_id(),
    number bigint NOT NULL,
    event  text   NOT NULL,
    PRIMARY KEY (writer, number)
);
DO $$ BEGIN PERFORM synapse.keep_to_owners('synapse.trigger_events'); END $$;

-- The triggers whose form allows that. Endpoints know which of them need it, and name their functions by `label`.
DO $$ BEGIN PERFORM synapse.define_view('synapse.forwardable', $view$
    SELECT t.oid AS trigger, tgrelid AS relation, tgfoid AS function, tgtype & 1 = 1 AS is_of_row,
           pg_catalog.left(pg_catalog.md5(proname), 12) COLLATE "default" AS label
      FROM pg_catalog.pg_trigger t JOIN synapse.kinds ON (relation::oid, kind) = (tgrelid, 'sharded')
      JOIN pg_catalog.pg_proc p ON p.oid = tgfoid JOIN pg_catalog.pg_language l ON l.oid = prolang
     WHERE NOT tgisinternal AND tgtype & 66 = 0 AND tgtype & 28 <> 0 AND NOT tgdeferrable AND tgenabled IN ('O', 'D')
       AND coalesce(tgoldtable, tgnewtable) IS NULL AND lanname = 'plpgsql'
       AND pronamespace <> 'synapse'::pg_catalog.regnamespace
$view$); END $$;

-- Their definitions in a cell other than main. `mention` is above 0 while one is forwarded, and `rest` adds the
-- application's own WHEN to a condition. The row triggers of a partitioned table are those of its partitions.
CREATE OR REPLACE FUNCTION synapse.spell_forwardable()
RETURNS TABLE (trigger oid, relation oid, prefix text, moment text, level text, mention text, rest text)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off SET enable_nestloop = on
SET standard_conforming_strings = on SET DateStyle = 'ISO, MDY' SET TimeZone = 'UTC' SET extra_float_digits = 3
AS $$
    SELECT trigger, relation,
           -- The cast leaves 20 bytes of a name free.
           substr((repeat(' ', 20) || tgname)::name, 21) COLLATE "default" || ' synapse_shard_'
               || lpad(row_number() OVER (PARTITION BY relation ORDER BY tgname)::text, 3, '0'),
           'AFTER ' || concat_ws(' OR ', CASE WHEN tgtype & 4 <> 0 THEN 'INSERT' END,
                                 CASE WHEN tgtype & 8 <> 0 THEN 'DELETE' END,
                                 CASE WHEN tgtype & 16 <> 0 THEN concat('UPDATE', ' OF ' || columns) END),
           CASE WHEN is_of_row THEN 'row' ELSE 'statement' END,
           format('strpos(concat(current_setting(''synapse.ddl_forwarded''::text, true)), %L::text)', label),
           concat(' AND COALESCE(' || substring({trigger} FROM ' FOR EACH \w+ WHEN \((.*)\) EXECUTE FUNCTION ') || ')')
      FROM synapse.forwardable JOIN pg_trigger t ON t.oid = trigger JOIN pg_class c ON c.oid = relation,
           LATERAL (SELECT string_agg(quote_ident(attname), ', ' ORDER BY attnum) FROM pg_attribute
                     WHERE attrelid = relation AND attnum = ANY (tgattr)) AS its (columns)
     WHERE (relkind = 'r' OR NOT is_of_row) AND NOT synapse.is_main()
$$;

-- For synapse.shard_triggers. The first of each pair runs as the writing role, and the second may write the queue.
-- Their names sort right behind that of their trigger, and end with the initials of their level and their function.
DO $$ BEGIN PERFORM synapse.define_view('synapse.forward_triggers', $view$
    SELECT relation, (prefix || pg_catalog.left(level, 1) || pg_catalog.left(function, 1))::name AS name,
           moment, mention || ' > 0' || CASE function WHEN 'queue_event' THEN rest ELSE '' END AS condition, function,
           trigger || ' ' || pg_catalog.md5(moment || mention || rest) AS argument
      FROM synapse.spell_forwardable(), (VALUES ('note_writer'::name), ('queue_event')) AS pair (function)
$view$); END $$;

-- Adds to each trigger's WHEN that it is not forwarded just now. That needs nothing of ours, so it does no harm in a
-- dump. CREATE OR REPLACE would take neither a partition's trigger nor a constraint's.
CREATE OR REPLACE FUNCTION synapse.extend_conditions(p_table oid) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off
AS $$
DECLARE
    v_condition pg_node_tree;
    f           record;
BEGIN
    FOR f IN SELECT * FROM synapse.spell_forwardable()
              WHERE (relation = p_table) IS NOT FALSE AND strpos(pg_get_triggerdef(trigger), mention) = 0 LOOP
        BEGIN
            EXECUTE format('CREATE TRIGGER synapse_shard_trial %s ON %s FOR EACH %s WHEN (%s = 0%s) '
                           'EXECUTE FUNCTION synapse.note_writer()',
                           f.moment, f.relation::regclass, f.level, f.mention, f.rest);
            SELECT tgqual INTO v_condition FROM pg_trigger
             WHERE (tgrelid, tgname) = (f.relation, 'synapse_shard_trial');
            RAISE SQLSTATE 'SY000';
        EXCEPTION WHEN SQLSTATE 'SY000' THEN
            UPDATE pg_trigger SET tgqual = v_condition WHERE oid = f.trigger;
            -- Sessions read the table's triggers again.
            UPDATE pg_attribute SET attnum = attnum WHERE (attrelid, attname) = (f.relation, 'ctid');
        END;
    END LOOP;
END $$;

-- An endpoint calls it before a statement. p_settings are the custom settings that a trigger may read.
CREATE OR REPLACE FUNCTION synapse.begin_forwarding(p_labels text, p_settings text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF EXISTS (TABLE synapse.old_guards) THEN
        PERFORM synapse.refuse_old_triggers();
    END IF;
    PERFORM synapse.note('forwarded', p_labels),
            synapse.note('forwarded_settings', rtrim('search_path TimeZone DateStyle row_security ' || p_settings));
END $$;

CREATE OR REPLACE FUNCTION synapse.refuse_old_triggers() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RAISE object_not_in_prerequisite_state USING
        MESSAGE = 'a trigger has to fire in cell main, and the upgrade has not prepared it for that yet',
        HINT = 'Retry later. synapsectl status names the tables that the upgrade waits for.';
END $$;

-- A function around the write may have changed the role or a setting. This one changes neither.
CREATE OR REPLACE FUNCTION synapse.note_writer() RETURNS trigger
LANGUAGE plpgsql
AS $$
BEGIN
    PERFORM pg_catalog.set_config('synapse.ddl_writer', pg_catalog.jsonb_build_object(
                'role', CURRENT_USER,
                'settings', pg_catalog.jsonb_object_agg(it, pg_catalog.current_setting(it, true)))::pg_catalog.text,
                true)
       FROM pg_catalog.string_to_table(pg_catalog.current_setting('synapse.ddl_forwarded_settings'), ' ') AS it;
    RETURN NULL;
END $$;

-- A cast to text could be a function of the table's owner, and concat() uses none.
CREATE OR REPLACE FUNCTION synapse.queue_event() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET DateStyle = 'ISO, MDY'
SET IntervalStyle = postgres SET extra_float_digits = 3 SET lc_monetary = 'C'
AS $$
BEGIN
    INSERT INTO synapse.trigger_events (number, event)
    SELECT synapse.note('queued_events', (synapse.noted('queued_events', '0')::bigint + 1)::text)::bigint,
           jsonb_strip_nulls(synapse.noted('writer', NULL)::jsonb || jsonb_build_object(
               'table', tg_relid::regclass, 'trigger', tgname, 'op', tg_op, 'level', tg_level,
               'old', nullif(concat(old), ''), 'new', nullif(concat(new), ''), 'depth', pg_trigger_depth(),
               'time', statement_timestamp(),
               'query', CASE WHEN strpos(lower(prosrc), 'current_query') > 0 THEN current_query() END))::text
      FROM pg_trigger t JOIN pg_proc p ON p.oid = tgfoid
     WHERE t.oid = split_part(tg_argv[0], ' ', 1)::oid AND tgenabled <> 'D';
    -- Anybody can forge the note of at_commit().
    IF current_setting(synapse.secret_setting('events'), true) IS DISTINCT FROM 'on' THEN
        PERFORM set_config(synapse.secret_setting('events'), 'on', true), synapse.note('end_events', NULL),
                synapse.at_commit('end_events');
    END IF;
    RETURN NULL;
END $$;

-- After the statement: how many events are in the queue.
CREATE OR REPLACE FUNCTION synapse.end_forwarding() RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM synapse.note('forwarded', NULL);
    RETURN synapse.noted('queued_events', '0')::bigint - synapse.noted('taken_events', '0')::bigint;
END $$;

-- About a megabyte of events as JSON in hex, and how many are left. The client may have no right to read these rows,
-- and has none to keep them from an audit. So the daemon has to admit p_word.
CREATE OR REPLACE FUNCTION synapse.take_events(p_word text, OUT batch text, OUT others bigint)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
AS $$
DECLARE
    v_writer xid8 := pg_current_xact_id_if_assigned();
    v_last   bigint := synapse.noted('taken_events', '0');
    v_all    text[] := '{}';
    v_bytes  bigint := 0;
    v_event  text;
BEGIN
    PERFORM synapse.require_admitted(p_word, NULL);
    others := synapse.end_forwarding();
    WHILE others > 0 AND v_bytes < 1048576 LOOP
        v_last := v_last + 1;
        DELETE FROM synapse.trigger_events WHERE (writer, number) = (v_writer, v_last)
        RETURNING event INTO STRICT v_event;
        v_all := v_all || v_event;
        v_bytes := v_bytes + octet_length(v_event);
        others := others - 1;
    END LOOP;
    IF v_bytes > 64 << 20 THEN
        RAISE program_limit_exceeded USING HINT = 'Keep such values in a table without that trigger.',
            MESSAGE = 'a trigger has to fire in cell main, and its OLD and NEW have more than 64 MB';
    END IF;
    PERFORM synapse.note('taken_events', v_last::text);
    batch := encode(convert_to('[' || array_to_string(v_all, ',') || ']', getdatabaseencoding()), 'hex');
END $$;

-- The law **no write commits without its triggers**.
CREATE OR REPLACE FUNCTION synapse.end_events() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
AS $$
BEGIN
    IF EXISTS (SELECT FROM synapse.trigger_events WHERE writer = pg_current_xact_id()) THEN
        RAISE feature_not_supported USING HINT = 'Send the write through an endpoint, as a statement of its own.',
            MESSAGE = 'a trigger has to fire in cell main, and no endpoint has taken it there';
    END IF;
    PERFORM set_config(synapse.secret_setting('events'), '', true);
    RETURN NULL;
END $$;

DO $$ BEGIN PERFORM synapse.create_at_commit('end_events'); END $$;
