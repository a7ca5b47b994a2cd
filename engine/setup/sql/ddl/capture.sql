-- The event triggers' functions. Unlike those of event.sql they fail the statement: what cannot travel must not commit.

-- Only a function without SECURITY DEFINER and SET sees the caller's role and settings. It runs right before each
-- function that reads its note, so no code of the caller comes between them.
-- The caller chooses the search path, so every name has its schema.
CREATE OR REPLACE FUNCTION synapse.note_caller() RETURNS event_trigger
LANGUAGE plpgsql
AS $$
DECLARE
    v_refusal pg_catalog.text := synapse.require_trust(current_user, tg_event, tg_tag);
BEGIN
    IF v_refusal IS NOT NULL THEN
        RAISE insufficient_privilege USING MESSAGE = v_refusal, HINT = synapse.how_to_trust(current_user);
    END IF;
    IF tg_event OPERATOR(pg_catalog.=) 'ddl_command_end'
       AND tg_tag OPERATOR(pg_catalog.~) '^(CREATE|REFRESH) MATERIALIZED VIEW$' THEN
        PERFORM synapse.note_contents();
    END IF;
    -- See scripts.sql.
    IF pg_catalog.current_setting('synapse.ddl_in_script', true) OPERATOR(pg_catalog.=) 'true' THEN
        PERFORM pg_catalog.set_config('search_path',
                                      synapse.path_in_script(pg_catalog.current_setting('search_path')), true);
    END IF;
    IF pg_catalog.current_setting('synapse.ddl', true)
       OPERATOR(pg_catalog.=) ANY ('{ignore, replay}'::pg_catalog.text[]) THEN
        RETURN;
    END IF;
    PERFORM pg_catalog.set_config('synapse.ddl_caller', pg_catalog.concat(pg_catalog.jsonb_build_object(
                'role', current_user, 'schemas', pg_catalog.concat(pg_catalog.current_schemas(true)),
                'settings', pg_catalog.jsonb_object_agg(name, pg_catalog.current_setting(name)))), true)
       FROM pg_catalog.unnest(
                '{search_path, TimeZone, DateStyle, IntervalStyle, standard_conforming_strings, array_nulls, xmloption,
                  transform_null_equals, extra_float_digits, bytea_output, default_tablespace,
                  default_table_access_method, default_toast_compression, default_text_search_config, lc_monetary,
                  lc_numeric, lc_time, timezone_abbreviations, xmlbinary,
                  quote_all_identifiers}'::pg_catalog.text[]) AS name;
END $$;

CREATE OR REPLACE FUNCTION synapse.emit(p_kind text, p_summary text DEFAULT NULL,
                                        p_body jsonb DEFAULT NULL, p_table oid DEFAULT NULL)
RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
AS $$
DECLARE
    v_id    uuid;
    v_names text[] := (pg_identify_object_as_address('pg_class'::regclass, p_table, 0)).object_names;
BEGIN
    p_body := synapse.with_id(p_kind, p_body);
    PERFORM synapse.remember(p_kind, p_summary, p_body) WHERE p_kind IN ('run', 'later', 'end');
    PERFORM synapse.audit(p_kind, p_summary, p_body);
    INSERT INTO synapse.ddl_outbox (kind, summary, body, schema_name, table_name)
    VALUES (p_kind, p_summary, p_body, v_names[1], v_names[2])
    RETURNING id INTO v_id;
    DELETE FROM synapse.ddl_outbox WHERE id = v_id;
END $$;

-- Whether a statement is one of its own. Those that an extension's script or a REFRESH runs are not: the peer's run
-- them again. p_step is 1 at a start, -1 at an end, and 0 between them.
CREATE OR REPLACE FUNCTION synapse.is_captured(p_tag text, p_step integer) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_depth integer;
BEGIN
    IF synapse.ddl_way() IN ('ignore', 'replay') OR p_tag ~ 'PUBLICATION|SUBSCRIPTION|REINDEX' THEN
        RETURN false;
    END IF;
    v_depth := synapse.noted('depth', '0');
    IF p_tag IN ('CREATE EXTENSION', 'ALTER EXTENSION', 'REFRESH MATERIALIZED VIEW') THEN
        v_depth := least(v_depth, synapse.note('depth', (v_depth + p_step)::text)::integer);
    END IF;
    RETURN v_depth = 0;
END $$;

-- The kind of row that goes before a statement whose rows come before its end.
CREATE OR REPLACE FUNCTION synapse.opening(p_tag text, s synapse.statement) RETURNS text
LANGUAGE sql IMMUTABLE
AS $$
    SELECT CASE WHEN p_tag IN ('CREATE EXTENSION', 'ALTER EXTENSION') THEN 'script'
                WHEN p_tag IN ('CREATE TABLE AS', 'SELECT INTO') AND NOT synapse.makes_temporary(s) THEN 'ahead' END
$$;

-- Only this node has the index that a failed CONCURRENTLY has left.
-- IF NOT EXISTS would take it for a finished one, and a rewrite would finish it.
CREATE OR REPLACE FUNCTION synapse.refuse_invalid(p_indexes oid[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM synapse.refuse_ddl(format('index %s is invalid, and the other nodes may lack it', c.oid::regclass),
                               format('Run DROP INDEX CONCURRENTLY IF EXISTS %s on this node, then try again.',
                                      c.oid::regclass),
                               '55000')
       FROM pg_index JOIN pg_class c ON c.oid = indexrelid
      WHERE indexrelid = ANY (p_indexes) AND NOT indisvalid AND relkind = 'i' AND relpersistence <> 't'
        AND NOT EXISTS (SELECT FROM pg_stat_progress_create_index WHERE relid = indrelid);
END $$;

-- REINDEX fires no event. It would make an index valid whose failed creation has not reached the peers.
CREATE OR REPLACE FUNCTION synapse.before_reindex() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    -- REINDEX CONCURRENTLY works on the twin of a valid index, which the peers have too.
    PERFORM synapse.refuse_invalid(ARRAY(
                SELECT indexrelid FROM pg_index i
                 WHERE NOT indisvalid AND NOT EXISTS (
                           SELECT FROM pg_index
                            WHERE indisvalid
                              AND (indrelid, indisunique, indkey, indclass, indcollation)
                                  = (i.indrelid, i.indisunique, i.indkey, i.indclass, i.indcollation)
                              AND concat(pg_get_expr(indexprs, indrelid), pg_get_expr(indpred, indrelid))
                                  = concat(pg_get_expr(i.indexprs, indrelid), pg_get_expr(i.indpred, indrelid)))));
END $$;

CREATE OR REPLACE FUNCTION synapse.ddl_starts() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET lc_messages = 'C' SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
    v_context text;
    s         synapse.statement;
    v_behind  oid[];
    v_table   regclass;
    v_hint    text;
BEGIN
    IF tg_tag = 'REFRESH MATERIALIZED VIEW' THEN
        PERFORM synapse.around_refresh(true);
    ELSIF synapse.may_leak(tg_tag) THEN
        PERFORM synapse.note_leaks();
    END IF;
    IF NOT synapse.is_captured(tg_tag, 1) OR synapse.ddl_way() = 'alone' THEN
        PERFORM synapse.lock_for_grant(tg_tag);
        RETURN;
    END IF;
    GET DIAGNOSTICS v_context = PG_CONTEXT;
    s := synapse.present_ddl(tg_tag, v_context, false);
    PERFORM synapse.refuse_scans();
    PERFORM synapse.refuse_extensions(s) WHERE tg_tag = 'CREATE EXTENSION';
    -- A function or a type that uses a temporary table is on this node alone. Once it is dropped, nothing shows that.
    IF tg_tag LIKE 'DROP %' AND pg_my_temp_schema() <> 0 THEN
        PERFORM synapse.note('on_temporary', array_agg(objid)::text)
           FROM pg_type t JOIN pg_depend ON (refclassid, refobjid) = (t.tableoid, t.oid)
          WHERE typnamespace = pg_my_temp_schema() AND classid IN ('pg_proc'::regclass, 'pg_type'::regclass);
    END IF;
    -- Up to 15 a rule does that, but only for a table without triggers.
    IF s.shape ~ '^create rule [^ ]+ as on select to ' AND EXISTS (SELECT FROM synapse.one_writer) THEN
        PERFORM synapse.refuse_ddl('a table cannot become a view', 'Drop the table, and use CREATE OR REPLACE VIEW.');
    END IF;
    -- The statement may need roles that this transaction has changed.
    PERFORM synapse.follow_roles(true)
       FROM synapse.roles_before
      WHERE pid = pg_backend_pid() AND started = synapse.session_start();
    PERFORM synapse.note('dropped', NULL), synapse.note('idle', synapse.idle_table(tg_tag, s)),
            synapse.note('seen', changes::text)
       FROM synapse.ddl_count;
    -- A new type reaches a column's sequence before DROP IDENTITY does, and no event names that sequence afterwards.
    IF tg_tag = 'ALTER TABLE' AND s.shape ~ ' drop identity' THEN
        PERFORM synapse.note('identities',
                             jsonb_agg(jsonb_build_object('name', seqrelid::regclass, 'min', seqstart,
                                                          'max', seqstart, 'start', seqstart))::text)
           FROM synapse.named(s) n
           JOIN pg_depend ON (classid, refclassid, refobjid, deptype)
                             = ('pg_class'::regclass, 'pg_class'::regclass, n.relation, 'i')
           JOIN pg_sequence ON seqrelid = objid;
    END IF;
    -- An index of a partitioned table would take over an invalid one of a partition.
    IF tg_tag = 'CREATE INDEX' THEN
        PERFORM synapse.refuse_invalid(ARRAY(
                    SELECT indexrelid
                      FROM synapse.named(s) n JOIN pg_partitioned_table ON partrelid = n.relation,
                           synapse.with_heirs(partrelid) AS part JOIN pg_index ON indrelid = part
                     WHERE lead = 'on'));
    END IF;
    IF s.shape ~ '^(alter|comment on) index ' THEN
        PERFORM synapse.refuse_invalid(ARRAY(SELECT relation FROM synapse.named(s)));
    ELSIF tg_tag = 'CREATE INDEX' AND s.shape ~ '^create[a-z ]* if not exists ' THEN
        PERFORM synapse.refuse_invalid(ARRAY(
                    SELECT indexrelid
                      FROM synapse.named(s) n
                      JOIN pg_index ON indrelid = n.relation
                      JOIN pg_class c ON c.oid = indexrelid
                     WHERE c.relname = synapse.bare(s.words[array_position(s.words, 'exists') + 1])));
    END IF;
    -- CONCURRENTLY commits on its way, and may take hours. It asks again at its end. DROP INDEX must not write before.
    IF synapse.is_concurrent(s) THEN
        PERFORM synapse.require_writer(NULL), synapse.require_each_cell() WHERE NOT synapse.seems_local(tg_tag, s);
        PERFORM synapse.ask('{}', '{}', synapse.roles_of(s))
          WHERE tg_tag <> 'DROP INDEX' AND NOT synapse.seems_local(tg_tag, s);
    ELSIF tg_tag <> 'REFRESH MATERIALIZED VIEW' AND NOT synapse.seems_local(tg_tag, s)
          AND synapse.noted('idle', NULL) IS NULL THEN
        PERFORM synapse.require_writer(NULL), synapse.refuse_during_import();
        -- Names have their meaning once the earlier changes of peers are here.
        PERFORM synapse.must_broadcast('schema change refused: it'), synapse.ask('{}', '{}', synapse.roles_of(s));
        PERFORM synapse.lock_for_grant(tg_tag);
        v_behind := synapse.shared_tables(ARRAY(SELECT synapse.tables_behind(tg_tag, s)));
        PERFORM synapse.note('adds', synapse.only_adds(tg_tag, s)::text) WHERE synapse.misses_nodes();
        PERFORM synapse.ask(synapse.shared_tables(array_agg(oid)) || v_behind,
                            synapse.shared_tables(array_agg(oid) FILTER (WHERE readers)), '{}')
           FROM synapse.tables_ahead(tg_tag, s);
        PERFORM synapse.note('adds', NULL);
        -- A local writer must not commit rows of the old form behind this statement.
        FOREACH v_table IN ARRAY v_behind LOOP
            EXECUTE format('LOCK TABLE ONLY %s IN SHARE MODE', v_table);
        END LOOP;
        PERFORM synapse.find_now(s) WHERE s.shape ~ '^alter table .* type (pg_catalog [.] )?(date|time|ts).* using ';
        IF s.shape ~ '^alter .* (rename(?! constraint)|set schema|type) ' THEN
            PERFORM synapse.check_renaming(s, v_behind || ARRAY(SELECT oid FROM synapse.tables_ahead(tg_tag, s)));
        END IF;
    END IF;
    IF synapse.opening(tg_tag, s) IS NOT NULL THEN
        PERFORM synapse.refuse_nested(), synapse.emit(synapse.note('opened', synapse.opening(tg_tag, s)));
        PERFORM synapse.note('stored', synapse.database_settings()::text);
    END IF;
EXCEPTION WHEN OTHERS THEN
    IF SQLERRM NOT LIKE 'schema change refused: %' THEN
        RAISE;
    END IF;
    GET STACKED DIAGNOSTICS v_hint = PG_EXCEPTION_HINT;
    RAISE USING ERRCODE = SQLSTATE, MESSAGE = SQLERRM, HINT = v_hint;
END $$;

CREATE OR REPLACE FUNCTION synapse.refuse_nested() RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp
AS $$
    SELECT synapse.refuse_ddl('a function changes the schema while CREATE TABLE AS runs',
                              'Call the function in a statement of its own.')
     WHERE synapse.noted('opened', NULL) IS NOT NULL
$$;

-- Whether all objects that the transaction has made, changed or dropped are temporary.
CREATE OR REPLACE FUNCTION synapse.note_temporary(p_are boolean) RETURNS text
LANGUAGE sql SET search_path = pg_catalog, pg_temp
AS $$
    SELECT synapse.note('temporary', (p_are AND synapse.noted('temporary', 'true')::boolean)::text)
     WHERE p_are IS NOT NULL
$$;

CREATE OR REPLACE FUNCTION synapse.ddl_drops() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off
AS $$
BEGIN
    PERFORM synapse.note_temporary(bool_and(is_temporary))
       FROM pg_event_trigger_dropped_objects() WHERE original OR classid = 'pg_class'::regclass;
    IF synapse.ddl_way() = 'replay' AND synapse.noted('replaying', '') !~ 'EXTENSION'
       OR synapse.is_captured(tg_tag, 0) THEN
        PERFORM synapse.note('dropped',
                             jsonb_agg(jsonb_build_object(
                                 'oid', objid, 'type', object_type, 'identity', object_identity,
                                 'name', object_type || ' ' || array_to_string(address_names, '.'),
                                 'original', original AND objsubid = 0))::text)
           FROM pg_event_trigger_dropped_objects()
          WHERE (original OR normal OR object_type ~ '^table( column)?$|view$') AND NOT is_temporary
            AND objid <> ALL (synapse.noted('on_temporary', '{}')::oid[])
            AND object_identity !~ 'pg_temp[_0-9]*[.]' AND coalesce(schema_name, address_names[1]) <> 'synapse';
    END IF;
END $$;

-- Takes the DDL lock and the fences that the start has not foreseen.
-- The locks of this transaction say which tables it may have changed.
CREATE OR REPLACE FUNCTION synapse.secure(p_tag text, s synapse.statement, p_objects oid[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_late    boolean := NOT synapse.has_turn();
    -- A lock is twice its relation, plus one if it stops readers.
    v_seen    bigint[] := synapse.noted('locks', '{}');
    v_new     bigint[];
    v_dropped oid[] := ARRAY(SELECT (d ->> 'oid')::oid
                               FROM jsonb_array_elements(synapse.noted('dropped', '[]')::jsonb) AS d
                              WHERE d ->> 'type' = 'table'
                             EXCEPT SELECT unnest(synapse.noted('made', '{}')::oid[]));
BEGIN
    PERFORM synapse.note('left', CASE p_tag WHEN 'ALTER TABLE' THEN 'The partition is half detached here: use FINALIZE.'
                                            ELSE 'An invalid index is left here: drop it.' END)
      WHERE synapse.is_concurrent(s);
    PERFORM synapse.ask('{}', '{}', synapse.roles_of(s));
    IF synapse.is_concurrent(s) THEN
        RETURN;
    ELSIF v_late
          AND (SELECT changes - 1 FROM synapse.ddl_count) IS DISTINCT FROM synapse.noted('seen', NULL)::bigint THEN
        PERFORM synapse.refuse_ddl('another schema change ran at the same time', 'Run it again.', '40001');
    END IF;
    IF p_tag IN ('CREATE TABLE', 'CREATE TABLE AS', 'SELECT INTO') THEN
        PERFORM synapse.note('made', (synapse.noted('made', '{}')::oid[] || p_objects)::text);
    END IF;
    IF synapse.misses_nodes() THEN
        PERFORM synapse.note('adds', synapse.only_adds(p_tag, s)::text);
        -- The lock that an earlier statement has taken on a table would hide this one's.
        PERFORM synapse.require_all_nodes(synapse.shared_tables(ARRAY(SELECT (unnest(v_seen) / 2)::oid)))
          WHERE p_tag ~ '^(ALTER (?!SEQUENCE)|DROP |CREATE (INDEX|TRIGGER|POLICY|RULE))';
    END IF;
    SELECT array_agg(item) INTO v_new
      FROM (SELECT relation::bigint * 2 + (mode = 'AccessExclusiveLock')::integer
              FROM pg_locks
             WHERE pid = pg_backend_pid() AND locktype = 'relation'
               AND mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')
            EXCEPT SELECT unnest(v_seen)) AS locks(item);
    PERFORM synapse.note('locks', (v_seen || v_new)::text),
            synapse.ask(synapse.shared_tables(array_agg((item / 2)::oid)),
                        synapse.shared_tables(array_agg((item / 2)::oid) FILTER (WHERE item % 2 = 1)) || v_dropped,
                        '{}')
       FROM unnest(v_new) AS item;
    PERFORM synapse.note('adds', NULL);
END $$;

-- For logs. It ends before the first literal, which may be a password.
CREATE OR REPLACE FUNCTION synapse.summary(s synapse.statement) RETURNS text
LANGUAGE sql IMMUTABLE
AS $$
    SELECT regexp_replace(left(s.text, least(s.starts[array_position(s.words, '''')] - 1, 100)),
                          E'[ \t\r\n]+', ' ', 'g')
           || CASE WHEN '''' = ANY (s.words) OR length(s.text) > 100 THEN '...' ELSE '' END
$$;

-- Sends the statement that has just ended. Returns whether there was anything to send.
CREATE OR REPLACE FUNCTION synapse.send(p_tag text, s synapse.statement) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_body    jsonb := synapse.noted('caller', NULL)::jsonb - 'schemas';
    v_dropped jsonb := jsonb_path_query_array(synapse.noted('dropped', '[]')::jsonb,
                                              '$[*] ? (@.original == true).identity');
    v_summary text := synapse.summary(s);
    o         record;
    v_table   oid :=
        (SELECT objid FROM pg_event_trigger_ddl_commands() WHERE object_type ~ 'table$|^index$|view$' LIMIT 1);
    v_text    text;
BEGIN
    IF synapse.noted('idle', NULL) IS NOT NULL AND synapse.noted('idle', NULL) = synapse.idle_table(p_tag, s) THEN
        RETURN false;
    END IF;
    SELECT coalesce(array_agg(class), '{}') AS classes,
           coalesce(array_agg(object), '{}') AS objects, bool_and(local) AS all_local,
           bool_or(local OR pg_my_temp_schema() <> 0 AND synapse.uses_temporary(class, object)) AS some_local
      INTO o
      FROM synapse.objects_of(p_tag, s);
    IF o.all_local OR s.shape ~ '^(grant|revoke) .* on (large object|[a-z]+ (pg_temp|synapse) [.]) '
       OR p_tag <> 'DROP OWNED' AND v_dropped = '[]' AND NOT EXISTS (SELECT FROM pg_event_trigger_ddl_commands())
          AND (p_tag LIKE 'DROP %' OR s.shape ~ '^[a-z ]* if (not )?exists ') THEN
        -- A CONCURRENTLY that has failed in another cell has left its index there only.
        IF s.shape ~ '^drop index if exists ' AND o.all_local IS NOT TRUE
           AND synapse.noted('broadcasts', NULL) IS NOT NULL THEN
            PERFORM synapse.keep('run', v_body || jsonb_build_object('text', s.text))
              WHERE synapse.must_broadcast('schema change refused: it');
        END IF;
        RETURN false;
    ELSIF s.text IS NULL THEN
        PERFORM synapse.refuse_ddl(
                    format('the text of this %s is not known', p_tag),
                    'Run it directly or from PL/pgSQL. A function in LANGUAGE sql needs a name that no other has.');
    ELSIF o.some_local
          OR p_tag !~ '^(DROP|CREATE TABLE AS|SELECT INTO)' AND pg_my_temp_schema() <> 0
             AND (s.shape ~ ' pg_temp [.] '
                  OR EXISTS (SELECT FROM synapse.named(s) WHERE temporary AND lead = 'like')) THEN
        PERFORM synapse.refuse_ddl('it uses a temporary object, which the other nodes do not have',
                                   'Make that object an ordinary one, and drop it afterwards.');
    END IF;
    PERFORM synapse.admit_write(NULL), synapse.refuse_nested();
    PERFORM synapse.refuse_unfit(s, o.objects, v_table);
    PERFORM synapse.refuse_hashed_enum(objid) FROM pg_event_trigger_ddl_commands()
      WHERE s.shape ~ ' hash ' AND command_tag = 'CREATE TABLE';
    v_body := jsonb_set(v_body, '{settings}',
                        synapse.with_trust(v_body -> 'settings' || synapse.own_settings(s, v_table),
                                           (v_body ->> 'role')::name));
    IF p_tag IN ('CREATE MATERIALIZED VIEW', 'REFRESH MATERIALIZED VIEW') THEN
        v_body := v_body || jsonb_build_object('view', v_table::regclass, 'contents', synapse.noted('contents', NULL));
    END IF;
    IF p_tag = 'REFRESH MATERIALIZED VIEW' THEN
        PERFORM synapse.emit('refresh', v_summary,
                             v_body || jsonb_build_object('text', synapse.spell_staged(v_table) || s.text));
        DELETE FROM synapse.stale_views WHERE view = v_table;
        RETURN true;
    END IF;
    PERFORM synapse.secure(p_tag, s, o.objects);
    IF p_tag = 'CREATE INDEX' AND synapse.is_concurrent(s) THEN
        v_body := jsonb_set(v_body, '{settings, default_tablespace}',
                            to_jsonb(concat((SELECT spcname
                                               FROM pg_class c JOIN pg_tablespace t ON t.oid = reltablespace
                                              WHERE c.oid = v_table))));
        PERFORM synapse.emit('later', v_summary,
                             v_body
                             || jsonb_build_object(
                                 'index', v_table::regclass,
                                 'unique on',
                                 (SELECT indrelid::regclass FROM pg_index WHERE indexrelid = v_table AND indisunique),
                                 'text', regexp_replace(pg_get_indexdef(v_table), ' INDEX ', ' INDEX CONCURRENTLY ')));
        RETURN true;
    END IF;
    v_text := CASE WHEN p_tag IN ('CREATE TABLE AS', 'SELECT INTO') THEN synapse.table_text(v_table)
                   -- Its list may name temporary objects, or an index that a failed CONCURRENTLY has left.
                   WHEN p_tag IN ('DROP TABLE', 'DROP VIEW', 'DROP SEQUENCE', 'DROP INDEX')
                   THEN concat(p_tag, ' IF EXISTS ',
                               (SELECT string_agg(d, ', ') FROM jsonb_array_elements_text(v_dropped) AS d),
                               substring(s.shape FROM ' cascade$'))
                   ELSE synapse.portable(p_tag, s, v_table) END;
    PERFORM synapse.empty_first(s);
    v_body := v_body || jsonb_build_object(
        'tag', p_tag, 'text', v_text,
        'roles',
        (SELECT jsonb_object_agg(rolname, rolcanlogin) FROM pg_roles WHERE oid IN (SELECT unnest(synapse.roles_of(s)))),
        'sequences', ARRAY(
            SELECT jsonb_build_object('name', seqrelid::regclass, 'min', seqmin, 'max', seqmax, 'start', seqstart)
              FROM pg_sequence
             WHERE ('pg_class'::regclass::oid, seqrelid) IN (SELECT * FROM unnest(o.classes, o.objects))
               AND p_tag LIKE 'ALTER %'
            UNION ALL
            SELECT gone FROM jsonb_array_elements(synapse.noted('identities', '[]')::jsonb) AS gone
             WHERE s.shape ~ ' drop identity' AND to_regclass(gone ->> 'name') IS NULL),
        'print', synapse.fingerprint(p_tag, o.classes, o.objects)) || synapse.oids_to_send(p_tag);
    PERFORM synapse.refuse_now(s, v_body #> '{print, facts}'), synapse.emit('run', v_summary, v_body);
    IF NOT synapse.is_concurrent(s) THEN
        PERFORM synapse.keep('run', v_body) WHERE synapse.must_broadcast('schema change refused: it');
        PERFORM synapse.note_meanings(p_tag, s.shape, v_table);
    END IF;
    IF p_tag IN ('ALTER TABLE', 'ALTER TYPE') THEN
        PERFORM synapse.settle(p_tag, s, v_table);
        PERFORM synapse.check_counters(v_table) WHERE EXISTS (SELECT FROM synapse.policies);
        PERFORM synapse.send_rows(s, v_table);
    ELSIF p_tag = 'ALTER SCHEMA' THEN
        PERFORM synapse.settle(p_tag, s, NULL);
    END IF;
    RETURN true;
END $$;

CREATE OR REPLACE FUNCTION synapse.ddl_ends() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET lc_messages = 'C' SET jit = off SET plan_cache_mode = force_generic_plan
SET DateStyle = 'ISO, MDY' SET extra_float_digits = 3 SET quote_all_identifiers = off
AS $$
DECLARE
    v_context text;
    s         synapse.statement;
    v_hint    text;
BEGIN
    PERFORM synapse.note_temporary(bool_and(schema_name IS NOT DISTINCT FROM 'pg_temp'))
       FROM pg_event_trigger_ddl_commands();
    IF tg_tag ~ '^(CREATE |ALTER (TABLE|VIEW)|SELECT INTO|REVOKE)' THEN
        PERFORM synapse.grant_presets()
          WHERE EXISTS (SELECT FROM pg_default_acl WHERE defaclrole = 'pg_read_all_data'::regrole);
        PERFORM synapse.close_new_leaks() WHERE synapse.may_leak(tg_tag);
    ELSIF tg_tag = 'REFRESH MATERIALIZED VIEW' THEN
        PERFORM synapse.around_refresh(false);
    END IF;
    IF NOT synapse.is_captured(tg_tag, -1) THEN
        RETURN;
    END IF;
    GET DIAGNOSTICS v_context = PG_CONTEXT;
    s := synapse.present_ddl(tg_tag, v_context, true);
    -- Only main keeps the result of their query.
    PERFORM synapse.refuse_scans() WHERE tg_tag ~ '^(CREATE TABLE AS|SELECT INTO|(CREATE|REFRESH) MATERIALIZED VIEW)$';
    IF synapse.ddl_way() = 'alone' THEN
        PERFORM synapse.audit('alone', coalesce(synapse.summary(s), tg_tag), NULL)
          WHERE NOT EXISTS (SELECT FROM pg_event_trigger_ddl_commands() WHERE schema_name = 'pg_temp');
        RETURN;
    ELSIF synapse.opening(tg_tag, s) IS NULL THEN
        PERFORM synapse.send(tg_tag, s);
    ELSE
        PERFORM synapse.note('opened', NULL);
        PERFORM synapse.refuse_extensions(s) WHERE tg_tag = 'CREATE EXTENSION';
        IF NOT synapse.send(tg_tag, s) THEN
            PERFORM synapse.emit('end');
        ELSIF synapse.opening(tg_tag, s) = 'script' THEN
            PERFORM synapse.send_script_settings(synapse.noted('stored', NULL)::text[]);
        END IF;
    END IF;
    PERFORM synapse.note('dropped', NULL);
EXCEPTION WHEN OTHERS THEN
    IF SQLERRM NOT LIKE 'schema change refused: %' THEN
        RAISE;
    END IF;
    GET STACKED DIAGNOSTICS v_hint = PG_EXCEPTION_HINT;
    RAISE USING ERRCODE = SQLSTATE, MESSAGE = SQLERRM, HINT = v_hint;
END $$;
