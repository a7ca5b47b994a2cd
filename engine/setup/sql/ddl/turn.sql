-- How a transaction asks the daemon for the DDL lock, and for fences on the peers.
--
-- Nothing that it writes is visible yet, so it spells its request in advisory locks. An item of the request is a class
-- and a key in one bigint. The classes go from `wants_ddl_lock` to `needed_role`, and count from the class `cluster`.
-- A role is named by its digest: the transaction may have created it, and then nobody else sees its name.
-- Anybody can take such locks. The daemon believes those whose digest is in synapse.ddl_asked.

CREATE OR REPLACE FUNCTION synapse.ddl_digest(p_items bigint[]) RETURNS bigint
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN ('x'
            || left(encode(sha256(textsend(ARRAY(SELECT DISTINCT unnest(p_items) ORDER BY 1)::text)), 'hex'),
                    15))::bit(60)::bigint;
END $$;

CREATE OR REPLACE FUNCTION synapse.role_digest(p_role name) RETURNS oid
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN ('x' || left(encode(sha256(convert_to(p_role, 'UTF8')), 'hex'), 8))::bit(32)::bigint; END $$;

CREATE OR REPLACE FUNCTION synapse.await_answer(p_digest bigint) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_limit   timestamptz := clock_timestamp() + nullif(current_setting('lock_timeout')::interval, '0');
    v_seen    timestamptz := clock_timestamp();
    v_answer  bigint;
    v_refusal jsonb;
BEGIN
    FOR v_round IN 1 .. 2147483647 LOOP
        PERFORM pg_sleep(CASE WHEN v_round < 200 THEN 0.002 ELSE 0.02 END);
        v_answer := (SELECT last_value FROM synapse.ddl_answered);
        EXIT WHEN v_answer = p_digest;
        IF v_answer = -p_digest THEN
            -- An older snapshot does not see the reason.
            SELECT refusal INTO v_refusal FROM synapse.ddl_state WHERE refusal ->> 'digest' = p_digest::text;
            PERFORM synapse.refuse_ddl(coalesce(v_refusal ->> 'why', 'the other nodes are not ready for it'),
                                       coalesce(v_refusal ->> 'hint',
                                                'After the rollback, SELECT synapse.last_refusal() says why.'),
                                       coalesce(v_refusal ->> 'code', '55P03'));
        ELSIF clock_timestamp() > v_limit THEN
            PERFORM synapse.refuse_ddl('the other nodes were not ready within lock_timeout',
                                       'Run it again, or raise lock_timeout.', '55P03');
        ELSIF v_round = 401 THEN
            RAISE NOTICE 'synapse: this schema change waits for the other nodes'
                USING HINT = 'synapsectl status of each node shows the cause.';
        ELSIF v_round % 20 = 0 THEN
            IF EXISTS (SELECT FROM pg_locks l JOIN pg_database d ON d.oid = l.database
                                   AND d.datname = current_database()
                        WHERE (l.locktype, l.classid, l.objid) = ('advisory', {lock ddl_listener})) THEN
                v_seen := clock_timestamp();
            ELSIF clock_timestamp() > v_seen + interval '3 s' THEN
                PERFORM synapse.refuse_ddl('synapsed does not run beside this server',
                                           'Start it, or SET synapse.ddl = ''alone'' to change this node only.',
                                           '55000');
            END IF;
        END IF;
    END LOOP;
END $$;

CREATE OR REPLACE FUNCTION synapse.last_refusal() RETURNS text
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ SELECT (refusal ->> 'why') || '. ' || (refusal ->> 'hint') FROM synapse.ddl_state $$;

CREATE OR REPLACE FUNCTION synapse.ddl_items(p_class integer, p_oids oid[]) RETURNS bigint[]
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN ARRAY(SELECT (p_class::bigint << 32) + o::bigint FROM unnest(p_oids) AS o); END $$;

CREATE OR REPLACE FUNCTION synapse.has_turn() RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN EXISTS (SELECT FROM synapse.ddl_count WHERE last = pg_current_xact_id_if_assigned()); END $$;

-- What synapse.ddl_retried would hold of the present statement.
CREATE OR REPLACE FUNCTION synapse.retry_mark() RETURNS bigint
LANGUAGE sql
AS $$
    SELECT ((1000 * extract(epoch FROM clock_timestamp()))::bigint << 20)
           + (hashtext(concat(current_query())) & 1048575)
$$;

-- Local transactions queue here, where the deadlock detector sees them. One that waits under REPEATABLE READ fails to
-- serialize, and would fail again for as long as a migration runs. So the others leave it a second for its retry.
CREATE OR REPLACE FUNCTION synapse.queue_for_turn() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_age bigint;
BEGIN
    LOOP
        BEGIN
            LOCK TABLE synapse.ddl_key IN SHARE UPDATE EXCLUSIVE MODE;
            v_age := synapse.retry_mark() - pg_sequence_last_value('synapse.ddl_retried');
            IF v_age & 1048575 = 0 THEN
                PERFORM setval('synapse.ddl_retried', 0);
            ELSIF abs(v_age >> 20) < 1000 THEN
                RAISE SQLSTATE 'SY000';
            END IF;
            RETURN;
        EXCEPTION WHEN SQLSTATE 'SY000' THEN
            -- The rollback has released the lock.
            PERFORM pg_sleep(0.01);
        END;
    END LOOP;
END $$;

CREATE OR REPLACE FUNCTION synapse.count_change() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    UPDATE synapse.ddl_count SET changes = changes + 1, last = pg_current_xact_id();
EXCEPTION WHEN serialization_failure THEN
    PERFORM setval('synapse.ddl_retried', synapse.retry_mark());
    PERFORM synapse.refuse_ddl('another schema change has committed since this transaction took its snapshot',
                               'Retry the transaction, or run it at READ COMMITTED.', '40001');
END $$;

-- Spells a request, and waits for its answer.
CREATE OR REPLACE FUNCTION synapse.request(p_items bigint[], p_has_turn boolean) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    p_items := p_items
               || synapse.ddl_items({offset wants_ddl_lock} + p_has_turn::integer,
                                    ARRAY[uuid_hash(gen_random_uuid())::oid]);
    PERFORM pg_advisory_xact_lock_shared({class cluster} + (i >> 32)::integer, (i & 4294967295)::oid::integer)
       FROM unnest(p_items) AS i;
    PERFORM synapse.await_answer(setval('synapse.ddl_asked', synapse.ddl_digest(p_items)));
    RAISE SQLSTATE 'SY000';
EXCEPTION WHEN SQLSTATE 'SY000' THEN
    -- The rollback has released the locks.
END $$;

-- Requests the DDL lock. Returns when this transaction holds that lock, and the peers have fenced these tables and
-- confirmed that they have these roles.
CREATE OR REPLACE FUNCTION synapse.ask(p_writers oid[], p_readers oid[], p_roles oid[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_had   boolean := synapse.has_turn();
    v_done  bigint[] := synapse.noted('granted', '{}');
    v_items bigint[] := ARRAY(
        SELECT unnest(synapse.ddl_items({offset fence_writers}, p_writers || p_readers)
                      || synapse.ddl_items({offset fence_readers}, p_readers)
                      || synapse.ddl_items({offset needed_role},
                                           ARRAY(SELECT synapse.role_digest(pg_get_userbyid(unnest(p_roles))))))
        EXCEPT SELECT unnest(v_done));
BEGIN
    IF EXISTS (SELECT FROM synapse.kinds WHERE relation = ANY (p_writers || p_readers) AND kind = 'sharded')
       OR 'synapse.kinds'::regclass = ANY (p_writers) THEN
        PERFORM synapse.refuse_during_move();
    END IF;
    PERFORM synapse.require_all_nodes(p_writers || p_readers);
    IF v_had AND (v_items = '{}' OR synapse.has_inherited_turn()) THEN
        RETURN;
    ELSIF NOT v_had THEN
        PERFORM synapse.queue_for_turn();
    END IF;
    PERFORM pg_current_xact_id(), synapse.note('granted', (v_done || v_items)::text);
    PERFORM synapse.request(v_items, v_had);
    IF NOT v_had THEN
        PERFORM synapse.count_change(), synapse.require_all_nodes(p_writers || p_readers);
        PERFORM synapse.at_commit('ask_at_commit') WHERE synapse.ends_with_term();
    END IF;
END $$;

-- The tables among these relations that peers have.
CREATE OR REPLACE FUNCTION synapse.shared_tables(p_relations oid[]) RETURNS oid[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN ARRAY(SELECT r
                   FROM (SELECT unnest(p_relations) EXCEPT SELECT unnest(synapse.noted('made', '{}')::oid[])) AS u(r)
                  WHERE (SELECT NOT synapse.is_local_schema(relnamespace::regnamespace::name)
                           FROM pg_class WHERE oid = r AND relkind IN ('r', 'p')));
END $$;

-- The role that the session acts as. In a SECURITY DEFINER function current_user is another one.
CREATE OR REPLACE FUNCTION synapse.session_role() RETURNS name
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$ SELECT CASE current_setting('role') WHEN 'none' THEN session_user ELSE current_setting('role')::name END $$;

CREATE OR REPLACE FUNCTION synapse.may_create() RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
    SELECT has_database_privilege(synapse.session_role(), current_database(), 'CREATE')
           OR EXISTS (SELECT FROM pg_namespace
                       WHERE nspname !~ '^pg_' AND has_schema_privilege(synapse.session_role(), oid, 'CREATE'))
$$;

CREATE OR REPLACE FUNCTION synapse.fence(VARIADIC tables regclass[] DEFAULT '{}') RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_table regclass;
    v_hint  text;
BEGIN
    FOR v_table IN SELECT oid FROM pg_class
                    WHERE oid = ANY (tables) AND NOT pg_has_role(synapse.session_role(), relowner, 'USAGE') LOOP
        RAISE insufficient_privilege USING MESSAGE = format('must be owner of table %s', v_table);
    END LOOP;
    -- Anybody may own a temporary table.
    IF NOT synapse.may_create()
       AND NOT EXISTS (SELECT FROM pg_class
                        WHERE relpersistence <> 't' AND pg_has_role(synapse.session_role(), relowner, 'USAGE')) THEN
        RAISE insufficient_privilege USING
            MESSAGE = format('role %I owns no table, and may create nothing in this database', synapse.session_role());
    ELSIF synapse.ddl_way() = 'replicate' THEN
        PERFORM synapse.ask('{}', '{}', '{}');
        PERFORM synapse.ask('{}',
                            synapse.shared_tables(ARRAY(SELECT synapse.with_heirs(t) FROM unnest(tables) AS t)), '{}');
    END IF;
EXCEPTION WHEN OTHERS THEN
    IF SQLERRM NOT LIKE 'schema change refused: %' THEN
        RAISE;
    END IF;
    GET STACKED DIAGNOSTICS v_hint = PG_EXCEPTION_HINT;
    RAISE USING ERRCODE = SQLSTATE, MESSAGE = SQLERRM, HINT = v_hint;
END $$;
COMMENT ON FUNCTION synapse.fence(regclass[]) IS 'SynapseDB: until this transaction ends, '
                                                 'no other node uses these tables or changes the schema';

-- For the daemon: the request that waits, if any.
CREATE OR REPLACE FUNCTION synapse.ddl_request()
RETURNS TABLE (digest bigint, pid integer, xid bigint, first boolean, writers oid[], readers oid[], roles oid[])
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    digest :=
        (SELECT a.last_value FROM synapse.ddl_asked a, synapse.ddl_answered b WHERE a.last_value <> abs(b.last_value));
    IF digest IS NULL THEN
        RETURN;
    END IF;
    RETURN QUERY
        SELECT digest, l.pid, (SELECT backend_xid::text::bigint FROM pg_stat_get_activity(l.pid)),
               bool_or(class = {offset wants_ddl_lock}), array_agg(objid) FILTER (WHERE class = {offset fence_writers}),
               array_agg(objid) FILTER (WHERE class = {offset fence_readers}),
               array_agg(objid) FILTER (WHERE class = {offset needed_role})
          FROM pg_locks l, LATERAL (SELECT classid::bigint - {class cluster}) AS c(class)
         WHERE locktype = 'advisory' AND objsubid = 2 AND class BETWEEN {offset wants_ddl_lock} AND {offset needed_role}
         GROUP BY l.pid HAVING synapse.ddl_digest(array_agg((class << 32) + objid::bigint)) = digest;
    IF NOT FOUND THEN
        -- Its statement was cancelled.
        PERFORM setval('synapse.ddl_answered', -digest);
    END IF;
END $$;

-- Whether a transaction is open or prepared.
-- A snapshot lists it only once a later one has ended, as that of its claim has.
CREATE OR REPLACE FUNCTION synapse.is_open(p_xid bigint) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN EXISTS (SELECT FROM pg_snapshot_xip(pg_current_snapshot()) AS x WHERE x::xid::text::bigint = p_xid);
END $$;

-- For the daemon: returns when a request waits, when a transaction has ended, or after a quarter of a second, because
-- this holds a snapshot. Says whether that transaction is open.
-- A second after the last request it begins to look less often.
CREATE OR REPLACE FUNCTION synapse.await_ddl(p_xid bigint) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_now    numeric := extract(epoch FROM now());
    v_rounds integer :=
        CASE WHEN p_xid IS NOT NULL THEN 80 WHEN v_now < synapse.noted('busy', '0')::numeric + 1 THEN 25 ELSE 5 END;
BEGIN
    PERFORM set_config('synapse.ddl_busy', v_now::text, false) WHERE p_xid IS NOT NULL;
    FOR v_round IN 1 .. v_rounds LOOP
        EXIT WHEN pg_sequence_last_value('synapse.ddl_asked')
                  <> coalesce(abs(pg_sequence_last_value('synapse.ddl_answered')), 0);
        EXIT WHEN p_xid IS NOT NULL AND NOT synapse.is_open(p_xid);
        PERFORM pg_sleep(0.24 / v_rounds);
    END LOOP;
    RETURN synapse.is_open(p_xid);
END $$;
