-- How main fires the triggers that other cells forward (decision 46, forward.sql).
--
-- Only a trigger can call a trigger's function. So each has a *copy* here, which gets NEW, OLD and the TG_ variables as
-- arguments. A function with SECURITY DEFINER also has a *wrapper*, which belongs to its owner. Anybody may call these,
-- but a wrapper takes only events that accept_events() has signed.

-- An error's context shows it.
CREATE OR REPLACE FUNCTION synapse.name_of_copy(p_function oid, p_name name) RETURNS name
LANGUAGE sql IMMUTABLE
RETURN pg_catalog.concat('forwarded_', p_function, '_', p_name)::name;

-- Calls that ask for the client's statement or its transaction get the answers of the row's cell.
CREATE OR REPLACE FUNCTION synapse.source_of_copy(p_source text) RETURNS text
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp SET standard_conforming_strings = on
AS $$
    SELECT string_agg(CASE WHEN word = 'statement_timestamp()' THEN ' $13 '
                           WHEN word = 'current_query()' THEN ' $14 '
                           WHEN word IN ('now()', 'transaction_timestamp()') THEN 'synapse.' || word
                           WHEN word ~ '^(current_(date|time|timestamp)|localtime|localtimestamp)$'
                           THEN format('synapse.%s()', word)
                           ELSE token[1] END, '' ORDER BY at)
      FROM regexp_matches(p_source, '[eE]''(?:[^''\\]|\\.|'''')*''|''[^'']*''|"[^"]*"|--[^\n]*|'
                                    '/\*(?:[^*]|\*+[^*/])*\*+/|\$\w*\$[^$]*\$\w*\$|[aA][sS]\s+\w+|'
                                    '[\w.]+(?:\s*\(\s*\d*\s*\))?|\s+|.', 'g') WITH ORDINALITY AS tokens (token, at),
           regexp_replace(lower(token[1] COLLATE "C"), '\s|^pg_catalog\.', '', 'g') AS word
$$;

-- They are parts of fire_event(), so no dump has them. No dependency ties a wrapper to its owner, who can be dropped.
CREATE OR REPLACE FUNCTION synapse.write_copies() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET check_function_bodies = off
AS $$
DECLARE
    v_oid oid;
    f     record;
BEGIN
    FOR f IN SELECT wanted.*, present.oid::regprocedure
               FROM (SELECT its.* FROM pg_proc p, LATERAL (
                         SELECT synapse.name_of_copy(p.oid, proname),
                                '(new anyelement, old anyelement, tg_name name, tg_when text, tg_level text, '
                                'tg_op text, tg_relid oid, tg_relname name, tg_table_name name, tg_table_schema name, '
                                'tg_nargs integer, tg_argv text[], timestamptz, text) RETURNS anyelement',
                                format('/* %s */', md5(concat(prosrc, proconfig))), prosrc, proconfig, NULL::oid
                         UNION ALL
                         SELECT 'forwarded_' || p.oid, '(jsonb, bytea) RETURNS void SECURITY DEFINER', '',
                                format('BEGIN PERFORM synapse.require_signed($1, $2, %L); '
                                       'INSERT INTO synapse.firing VALUES ($1, $2); END', p.oid), NULL, proowner
                          WHERE prosecdef) AS its (name, head, version, source, settings, owner)
                      WHERE p.oid IN (SELECT function FROM synapse.forwardable)) AS wanted
               FULL JOIN (SELECT * FROM pg_proc
                           WHERE pronamespace = 'synapse'::regnamespace AND proname ~ '^forwarded_[0-9]') AS present
                 ON proname = name
              WHERE starts_with(prosrc, version) IS NOT TRUE
    LOOP
        IF f.name IS NULL THEN
            DELETE FROM pg_depend WHERE (classid, objid, deptype) = ('pg_proc'::regclass, f.oid, 'i');
            EXECUTE format('DROP FUNCTION %s', f.oid);
            CONTINUE;
        END IF;
        EXECUTE format('CREATE OR REPLACE FUNCTION synapse.%I%s LANGUAGE plpgsql AS %L',
                       f.name, f.head, f.version || synapse.source_of_copy(f.source));
        UPDATE pg_proc SET proconfig = f.settings, proowner = coalesce(f.owner, proowner), proacl = NULL
         WHERE (proname, pronamespace) = (f.name, 'synapse'::regnamespace) RETURNING oid INTO v_oid;
        INSERT INTO pg_depend
        VALUES ('pg_proc'::regclass, v_oid, 0, 'pg_proc'::regclass, 'synapse.fire_event'::regproc, 0, 'i');
    END LOOP;
END $$;

CREATE OR REPLACE FUNCTION synapse.sign_event(p_event jsonb) RETURNS bytea
LANGUAGE sql
RETURN pg_catalog.sha256(pg_catalog.convert_to(
    pg_catalog.concat_ws(' ', p_event, pg_catalog.pg_current_xact_id(), synapse.secret_setting('event')),
    pg_catalog.getdatabaseencoding()));

CREATE OR REPLACE FUNCTION synapse.require_signed(p_event jsonb, p_signature bytea, p_function oid) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF p_signature IS DISTINCT FROM synapse.sign_event(p_event) OR (p_event ->> 'function')::oid <> p_function THEN
        RAISE insufficient_privilege USING MESSAGE = 'no cell has forwarded this event of a trigger';
    END IF;
END $$;

-- The events of a batch, each with the statement that fires it in the right role. Signing gives the transaction an id.
-- So main decides the commit even if it only notifies, and no notification is lost between two commits.
CREATE OR REPLACE FUNCTION synapse.accept_events(p_batch text) RETURNS TABLE (event jsonb, signature bytea, call text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
    v_role name := synapse.session_role();
    t      record;
BEGIN
    PERFORM synapse.require_admitted(p_batch, NULL);
    FOR event IN SELECT jsonb_array_elements(convert_from(decode(p_batch, 'hex'), getdatabaseencoding())::jsonb) LOOP
        SELECT tgrelid, tgfoid, tgargs, relname, nspname, relowner, prosecdef, proowner,
               format('synapse.%I', synapse.name_of_copy(tgfoid, proname)) AS copy
          INTO STRICT t
          FROM pg_trigger JOIN pg_proc p ON p.oid = tgfoid JOIN pg_class c ON c.oid = tgrelid
          JOIN pg_namespace n ON n.oid = relnamespace
         WHERE (tgrelid, tgname) = ((event ->> 'table')::regclass, (event ->> 'trigger')::name);
        IF to_regproc(t.copy) IS NULL THEN
            PERFORM synapse.refuse_old_triggers();
        ELSIF t.prosecdef THEN
            -- REASSIGN OWNED fires no event trigger.
            UPDATE pg_proc SET proowner = t.proowner
             WHERE oid = to_regproc('synapse.forwarded_' || t.tgfoid) AND proowner <> t.proowner;
            call := format('SELECT synapse.forwarded_%s($1, $2)', t.tgfoid);
        ELSIF event ->> 'role' = v_role THEN
            call := 'INSERT INTO synapse.firing VALUES ($1, $2)';
        ELSIF event ->> 'role' = pg_get_userbyid(t.relowner)
              AND to_regproc('synapse.synapse_shard_runner_' || t.tgrelid) IS NOT NULL THEN
            event := event || jsonb_build_object('runner', t.tgrelid);
            call := 'SELECT synapse.fire_as_owner($1, $2)';
        ELSE
            RAISE feature_not_supported USING
                MESSAGE = format('trigger %I of %s has to fire in cell main, and cannot do so as role %I',
                                 event ->> 'trigger', event ->> 'table', event ->> 'role'),
                HINT = format('Run ALTER FUNCTION %s SECURITY DEFINER.', t.tgfoid::regprocedure);
        END IF;
        event := event || jsonb_build_object(
            'function', t.tgfoid, 'copy', t.copy, 'relid', t.tgrelid, 'name', t.relname, 'schema', t.nspname,
            'arguments', ARRAY(SELECT convert_from(decode(it[1], 'hex'), getdatabaseencoding())
                                 FROM regexp_matches(encode(t.tgargs, 'hex'), '((?:[^0].|.[^0])*)00', 'g') AS it));
        signature := synapse.sign_event(event);
        RETURN NEXT;
    END LOOP;
END $$;

-- lastval() is the session's own last value of the sequence that it has drawn from last. So sessions can share this
-- one, which keeps no number of theirs.
CREATE SEQUENCE IF NOT EXISTS synapse.last_value MINVALUE -9223372036854775808 START 0 CYCLE;

CREATE OR REPLACE FUNCTION synapse.set_lastval(p_value bigint) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT nextval('synapse.last_value'), setval('synapse.last_value', p_value), setval('synapse.last_value', 0, false)
$$;

-- The sequences that this transaction has drawn from since its last call, as an array in hex. Null if there is none.
CREATE OR REPLACE FUNCTION synapse.newly_drawn() RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_before jsonb := nullif(current_setting(synapse.secret_setting('drawn'), true), '');
    v_now    jsonb;
BEGIN
    SELECT jsonb_strip_nulls(jsonb_object_agg(oid::regclass, synapse.drawn_by_session(oid))) INTO v_now FROM pg_class
     WHERE oid = ANY (ARRAY(SELECT relation FROM pg_locks WHERE (pid, mode) = (pg_backend_pid(), 'RowExclusiveLock')))
       AND relkind = 'S' AND relnamespace <> 'synapse'::regnamespace;
    PERFORM set_config(synapse.secret_setting('drawn'), concat(v_now), true);
    RETURN encode(convert_to(array_agg(key)::text, getdatabaseencoding()), 'hex')
      FROM jsonb_each(v_now) WHERE value IS DISTINCT FROM v_before -> key;
END $$;

-- No client may read it.
CREATE SEQUENCE IF NOT EXISTS synapse.hidden_value CYCLE;

-- In the row's cell, after triggers have drawn from these sequences in main. Nothing can set one session's currval(),
-- so one that is outdated has to fail. p_last is null if the role may not see it, and lastval() then fails as it would.
CREATE OR REPLACE FUNCTION synapse.follow_draws(p_sequences text, p_last bigint) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF EXISTS (SELECT FROM unnest(convert_from(decode(p_sequences, 'hex'), getdatabaseencoding())::text[]) AS it
                WHERE synapse.drawn_by_session(to_regclass(it)) IS NOT NULL) THEN
        DISCARD SEQUENCES;
    END IF;
    IF p_last IS NULL THEN
        PERFORM nextval('synapse.hidden_value');
    ELSE
        PERFORM synapse.set_lastval(p_last);
    END IF;
END $$;

-- What the endpoint calls. With p_tells_draw it returns the last number that the triggers have drawn, if any, and the
-- session loses its own lastval().
CREATE OR REPLACE FUNCTION synapse.fire_events(p_batch text, p_tells_draw boolean) RETURNS bigint
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_none bigint := -9223372036854775808;
    e      record;
BEGIN
    PERFORM synapse.set_lastval(v_none), synapse.newly_drawn() WHERE p_tells_draw;
    FOR e IN SELECT * FROM synapse.accept_events(p_batch) LOOP
        EXECUTE e.call USING e.event, e.signature;
    END LOOP;
    BEGIN
        RETURN CASE WHEN p_tells_draw THEN nullif(lastval(), v_none) END;
    EXCEPTION WHEN insufficient_privilege THEN
        -- A SECURITY DEFINER function has drawn a number that this role may not see.
        RETURN NULL;
    END;
END $$;

-- A foreign key's cascade, or a SECURITY DEFINER function, has written the row as its table's owner.
CREATE OR REPLACE FUNCTION synapse.fire_as_owner(p_event jsonb, p_signature bytea) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM synapse.require_signed(p_event, p_signature, NULL);
    EXECUTE format('SELECT synapse.%I($1, $2)', 'synapse_shard_runner_' || (p_event ->> 'runner'))
      USING 'INSERT INTO synapse.firing VALUES ($1[1]::jsonb, $1[2]::bytea) RETURNING NULL::text[]',
            ARRAY[p_event::text, p_signature::text];
END $$;

CREATE OR REPLACE FUNCTION synapse.read_row(INOUT p_row anyelement, p_text text)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET IntervalStyle = postgres SET lc_monetary = 'C'
SET array_nulls = on SET xmloption = content
AS $$ BEGIN p_row := p_text; END $$;

-- It calls itself until pg_trigger_depth() is as in the row's cell, and then the copy with that cell's settings.
CREATE OR REPLACE FUNCTION synapse.fire_event() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    e           jsonb := new.event;
    v_count     integer := jsonb_array_length(e -> 'arguments');
    v_texts     text[] := ARRAY[e ->> 'new', e ->> 'old', e ->> 'query'];
    v_arguments text[];
    v_before    jsonb;
    v_call      text;
BEGIN
    PERFORM synapse.require_signed(e, new.signature, NULL);
    IF pg_trigger_depth() < (e -> 'depth')::integer THEN
        INSERT INTO synapse.firing VALUES (new.*);
        RETURN NULL;
    END IF;
    FOR i IN 0 .. v_count - 1 LOOP
        v_arguments[i] := e -> 'arguments' ->> i;
    END LOOP;
    -- The variables of a function have the collation of its arguments. An error shows this text, so it has no row.
    v_call := format('SELECT %s(synapse.read_row(NULL::%s, $1), synapse.read_row(NULL::%2$s, $2), %L, '
                     '''AFTER'' COLLATE pg_catalog."default", %L, %L, %L, %L, %7$L, %L, %s, $3, %L, $4)',
                     e ->> 'copy', e ->> 'table', e ->> 'trigger', e ->> 'level', e ->> 'op', e ->> 'relid',
                     e ->> 'name', e ->> 'schema', v_count, e ->> 'time');
    SELECT jsonb_object_agg(key, current_setting(key, true)) INTO v_before FROM jsonb_each_text(e -> 'settings');
    PERFORM set_config(key, value, true) FROM jsonb_each_text(e -> 'settings');
    EXECUTE v_call USING v_texts[1], v_texts[2], v_arguments, v_texts[3];
    PERFORM pg_catalog.set_config(key, value, true) FROM pg_catalog.jsonb_each_text(v_before);
    RETURN NULL;
END $$;

DO $$ BEGIN
    PERFORM synapse.define_view('synapse.firing', 'SELECT NULL::jsonb AS event, NULL::bytea AS signature');
    IF NOT EXISTS (SELECT FROM pg_catalog.pg_trigger WHERE tgrelid = 'synapse.firing'::pg_catalog.regclass) THEN
        CREATE TRIGGER fire INSTEAD OF INSERT ON synapse.firing FOR EACH ROW EXECUTE FUNCTION synapse.fire_event();
    END IF;
END $$;
