-- Runs the statements of peers, each as the role that ran it there.
--
-- Functions of trusted roles can reach the daemon's role (decision 18).
-- So these functions also ask for a key that only the daemon has.

CREATE OR REPLACE FUNCTION synapse.accepts_key(p_key bytea) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    -- Only a client can leave a key, not a function that runs in the daemon's session.
    IF NOT EXISTS (SELECT FROM synapse.ddl_key) AND starts_with(current_query(), 'SELECT synapse.accepts_key($1)') THEN
        INSERT INTO synapse.ddl_key (digest) VALUES (sha256(p_key)) ON CONFLICT DO NOTHING;
    END IF;
    RETURN EXISTS (SELECT FROM synapse.ddl_key WHERE digest = sha256(p_key));
END $$;

CREATE OR REPLACE FUNCTION synapse.require_key(p_key bytea) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM synapse.ddl_key WHERE digest = sha256(p_key)) THEN
        RAISE insufficient_privilege USING
            MESSAGE = 'this is not the key of the node''s daemon; '
                      'the script of `synapsed --admin-script` admits a new one';
    END IF;
END $$;

-- After SET ROLE a function could say RESET ROLE. In a SECURITY DEFINER function it cannot. That function is redefined
-- each time, because its owner could alter it, and it takes no text, because other roles' code could call it.
-- The SET clauses undo the statement's settings, and give it the planner that an ordinary session has.
CREATE OR REPLACE FUNCTION synapse.run_as(p_role name, p_settings jsonb, p_text text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET TimeZone = 'UTC' SET DateStyle = 'ISO'
SET IntervalStyle = postgres SET standard_conforming_strings = on SET array_nulls = on
SET xmloption = content SET transform_null_equals = off SET extra_float_digits = 3 SET bytea_output = hex
SET default_tablespace = '' SET default_table_access_method = heap SET default_toast_compression = pglz
SET default_text_search_config = 'pg_catalog.simple' SET lc_monetary = 'C' SET check_function_bodies = off
SET row_security = on SET enable_seqscan = on SET enable_hashjoin = on SET enable_mergejoin = on
SET cpu_tuple_cost = 0.01
SET enable_bitmapscan = on SET enable_material = on SET plan_cache_mode = auto SET lc_numeric = 'C'
SET lc_time = 'C' SET timezone_abbreviations = 'Default' SET xmlbinary = base64 SET quote_all_identifiers = off
AS $$
DECLARE
    v_trusted text := synapse.secret_setting('trusted');
    v_outer   text := current_setting(v_trusted, true);
    v_stored  text[] := synapse.begin_script(p_text);
BEGIN
    -- Its owner must not be able to drop plpgsql with it (dump.sql).
    DELETE FROM pg_depend
     WHERE (classid, objid, deptype) = ('pg_proc'::regclass, to_regprocedure('synapse.running()'), 'e');
    EXECUTE format('CREATE OR REPLACE FUNCTION synapse.running() RETURNS void LANGUAGE plpgsql SECURITY DEFINER AS %L; '
                   'REVOKE ALL ON FUNCTION synapse.running() FROM PUBLIC; ALTER FUNCTION synapse.running() OWNER TO %I',
                   format('BEGIN PERFORM synapse.take_settings(%L); EXECUTE %L; END', p_settings, p_text), p_role);
    -- See trust.sql.
    PERFORM set_config(v_trusted, concat(p_settings ->> 'synapse.ddl_trusted'), true);
    EXECUTE 'SELECT synapse.running()';
    -- The statement may have left any path.
    SET LOCAL search_path = pg_catalog, pg_temp;
    PERFORM set_config(v_trusted, concat(v_outer), true), synapse.end_script(v_stored), synapse.end_running();
END $$;

-- The function is emptied, not dropped: a session keeps each one that it has compiled, and a transaction the lock of
-- each that it drops.
CREATE OR REPLACE FUNCTION synapse.end_running() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET synapse.ddl = 'ignore' SET client_min_messages = warning
AS $$
BEGIN
    IF (SELECT proacl = ARRAY[makeaclitem(proowner, proowner, 'EXECUTE', false)]
          FROM pg_proc
         WHERE oid = to_regprocedure('synapse.running()')) THEN
        CREATE OR REPLACE FUNCTION synapse.running() RETURNS void LANGUAGE plpgsql AS 'BEGIN END';
        ALTER FUNCTION synapse.running() OWNER TO CURRENT_USER;
        INSERT INTO pg_depend SELECT 'pg_proc'::regclass, to_regprocedure('synapse.running()'), 0, tableoid, oid, 0, 'e'
          FROM pg_extension WHERE extname = 'plpgsql';
        PERFORM synapse.hide_from_dumps()
           FROM pg_proc p
          WHERE oid = to_regprocedure('synapse.running()')
            AND proacl IS DISTINCT FROM (
                    SELECT initprivs FROM pg_init_privs WHERE (objoid, classoid) = (p.oid, p.tableoid));
    ELSE
        DROP FUNCTION IF EXISTS synapse.running();
    END IF;
END $$;

-- So that all nodes have it, and their dumps are equal.
DO $$ BEGIN
    IF pg_catalog.to_regprocedure('synapse.running()') IS NULL THEN
        CREATE FUNCTION synapse.running() RETURNS void LANGUAGE plpgsql AS 'BEGIN END';
    END IF;
END $$;

-- A locale or a tablespace that this server lacks is left out. If the result depends on it, the fingerprint says so.
CREATE OR REPLACE FUNCTION synapse.take_settings(p_settings jsonb, p_local boolean DEFAULT true) RETURNS void
LANGUAGE plpgsql
AS $$
DECLARE
    v_setting record;
BEGIN
    FOR v_setting IN SELECT * FROM pg_catalog.jsonb_each_text(p_settings) LOOP
        BEGIN
            PERFORM pg_catalog.set_config(v_setting.key, v_setting.value, p_local);
        EXCEPTION WHEN invalid_parameter_value THEN
            IF v_setting.key OPERATOR(pg_catalog.!~) '^(lc_.*|default_tablespace)$' THEN
                RAISE;
            END IF;
        END;
    END LOOP;
END $$;

-- This node may count in a window that a sequence's new bounds leave out, and the server would refuse them. The
-- sequence restarts then, and the statement's own event finds it another window (sequence/place.sql).
CREATE OR REPLACE FUNCTION synapse.fit_sequences(p_sequences jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET synapse.adopting = 'on'
AS $$
DECLARE
    q record;
BEGIN
    FOR q IN SELECT seqrelid::regclass AS name, min, max, least(greatest(start, seqmin), seqmax) AS start
               FROM jsonb_to_recordset(p_sequences) AS new(name text, min bigint, max bigint, start bigint)
               JOIN pg_sequence ON seqrelid = to_regclass(new.name)
    LOOP
        IF (synapse.read_sequence(q.name)).last_value NOT BETWEEN q.min AND q.max THEN
            EXECUTE format('ALTER SEQUENCE %s RESTART %s', q.name, q.start);
        END IF;
    END LOOP;
END $$;

-- Runs another node's statement, with its settings and these. Its types get the OIDs that they have there.
CREATE OR REPLACE FUNCTION synapse.run_statement(p_body jsonb, p_settings jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM synapse.expect_oids(p_body -> 'oids');
    PERFORM synapse.run_as((p_body ->> 'role')::name, p_body -> 'settings' || p_settings, p_body ->> 'text');
    PERFORM synapse.forget_oids(p_body -> 'oids');
END $$;

-- Carries out a row of a peer's synapse.ddl_outbox.
CREATE OR REPLACE FUNCTION synapse.replay(p_key bytea, p_kind text, p_summary text, p_body jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET synapse.ddl = 'replay' SET enable_hashjoin = on
AS $$
DECLARE
    v_said text;
    v_id   text;
BEGIN
    PERFORM synapse.require_key(p_key);
    PERFORM synapse.remember(p_kind, p_summary, p_body) WHERE p_kind IN ('run', 'later');
    CASE p_kind
    WHEN 'later' THEN
        INSERT INTO synapse.ddl_jobs (summary, body) VALUES (p_summary, p_body);
        PERFORM synapse.fence_until_unique(to_regclass(p_body ->> 'unique on'))
           FROM synapse.node WHERE writer_place IS NOT NULL;
    WHEN 'refresh' THEN
        PERFORM pg_advisory_xact_lock({lock refresh});
        PERFORM synapse.run_as((p_body ->> 'role')::name, p_body -> 'settings', p_body ->> 'text');
        PERFORM synapse.compare_contents(p_body);
    WHEN 'drawn' THEN
        PERFORM synapse.replay_positions(p_body);
    WHEN 'declare' THEN
        UPDATE synapse.ddl_count SET changes = changes + 1, last = pg_current_xact_id() WHERE NOT synapse.has_turn();
        PERFORM synapse.set_kinds(p_body);
    WHEN 'refill' THEN
        PERFORM synapse.on_all_rows((p_body ->> 'table')::regclass,
                                    format('DELETE FROM ONLY %s', (p_body ->> 'table')::regclass),
                                    p_body -> 'settings');
    WHEN 'run' THEN
        SELECT string_agg(format('CREATE ROLE %I%s;', key, CASE WHEN value::boolean THEN ' LOGIN' END), ' ') INTO v_said
          FROM jsonb_each(p_body -> 'roles') WHERE to_regrole(quote_ident(key)) IS NULL;
        IF v_said IS NOT NULL THEN
            RAISE undefined_object USING
                MESSAGE = 'roles are replicated only through an endpoint, and this node needs: ' || v_said;
        END IF;
        UPDATE synapse.ddl_count SET changes = changes + 1, last = pg_current_xact_id() WHERE NOT synapse.has_turn();
        PERFORM synapse.note('dropped', NULL), synapse.note('replaying', p_body ->> 'tag'),
                synapse.fit_sequences(p_body -> 'sequences');
        PERFORM synapse.run_statement(p_body, '{}');
        PERFORM synapse.compare_contents(p_body) WHERE p_body ? 'view';
        SELECT string_agg(m, '; ') INTO v_said FROM (SELECT synapse.mismatches(p_body -> 'print') LIMIT 5) AS first(m);
        IF v_said IS NOT NULL THEN
            v_id := to_hex(jsonb_hash(p_body));
            IF NOT EXISTS (SELECT FROM synapse.ddl_state WHERE strpos(accepted, v_id) > 0) THEN
                RAISE EXCEPTION 'the result differs: %; to accept that: SELECT synapse.accept_difference(''%'')',
                                v_said, v_id;
            END IF;
        END IF;
    END CASE;
END $$;

CREATE OR REPLACE FUNCTION synapse.accept_difference(id text) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp
AS $$ UPDATE synapse.ddl_state SET accepted = concat_ws(' ', accepted, id) $$;

-- No function can run CREATE INDEX CONCURRENTLY, so the daemon's session takes the role. PostgreSQL itself confines the
-- code that this statement runs.
-- The membership is granted and revoked in one transaction, so no other session ever has it.
CREATE OR REPLACE FUNCTION synapse.lend_role(p_key bytea, p_role text, p_lend boolean) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    -- From 16 on a member may lack the right to take the role. A superuser's grants all come from the first one, 10.
    v_has_options boolean := current_setting('server_version_num')::integer >= 160000;
BEGIN
    PERFORM synapse.require_key(p_key);
    IF p_lend AND NOT pg_has_role(session_user, p_role, CASE WHEN v_has_options THEN 'SET' ELSE 'MEMBER' END) THEN
        PERFORM synapse.note('lent_part',
                             (SELECT 'option' FROM pg_auth_members
                               WHERE (pg_get_userbyid(roleid), pg_get_userbyid(member), grantor)
                                     = (p_role, session_user, 10)));
        EXECUTE format('GRANT %I TO %I %s',
                       synapse.note('lent', p_role), session_user, CASE WHEN v_has_options THEN 'WITH SET TRUE' END);
    ELSIF NOT p_lend AND synapse.noted('lent', NULL) = p_role THEN
        EXECUTE format('REVOKE %s %I FROM %I',
                       CASE WHEN synapse.noted('lent_part', NULL) IS NOT NULL THEN 'SET OPTION FOR' END,
                       p_role, session_user);
    END IF;
END $$;

CREATE OR REPLACE FUNCTION synapse.end_job(p_key bytea, p_id bigint) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT synapse.require_key(p_key);
    DELETE FROM synapse.ddl_jobs WHERE id <= p_id AND body = (SELECT body FROM synapse.ddl_jobs WHERE id = p_id);
    SELECT synapse.lower_unique_fences();
$$;
