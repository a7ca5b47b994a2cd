-- A statement *claims* each value that it gives a key of keys.sql. Its endpoint takes the claims, and has the other
-- cells search for them before the client gets its answer (decision 40). shard/map/src/claims.rs has the rules.

-- A search waits for an open transaction by inserting the same digest here. The row stays after the commit, so that a
-- search with an older snapshot fails to serialize.
CREATE UNLOGGED TABLE IF NOT EXISTS synapse.claimed (digest bigint PRIMARY KEY, writer xid8);

-- The claims that were not taken yet. Each names the one before, and a setting names the last. An index would make
-- serializable transactions conflict. A claim without values stands for all rows. `is_new`: the client's own INSERT has
-- made it. `has_id`: a sequence fills a column of the key. `existed`: the row has had the value before.
CREATE UNLOGGED TABLE IF NOT EXISTS synapse.claims (
    previous tid,
    relation oid     NOT NULL,
    index    name    NOT NULL,
    is_new   boolean NOT NULL,
    has_id   boolean NOT NULL,
    existed  boolean NOT NULL,
    digest   bigint,
    "values" text[]
);
DO $$ BEGIN PERFORM synapse.keep_to_owners('synapse.claimed'), synapse.keep_to_owners('synapse.claims'); END $$;

CREATE OR REPLACE FUNCTION synapse.queue_claim(p_table oid, p_index name, p_is_new boolean, p_has_id boolean,
                                               p_existed boolean, p_digest bigint, p_values text[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_setting text := synapse.secret_setting('claim');
    v_row     tid;
BEGIN
    INSERT INTO synapse.claims
    VALUES (nullif(current_setting(v_setting, true), '')::tid, p_table, p_index, p_is_new, p_has_id, p_existed,
            p_digest, p_values)
    RETURNING ctid INTO v_row;
    PERFORM set_config(v_setting, v_row::text, true);
END $$;

-- Claims and searches show values of a key, as the error of a write would. For any other role the endpoint has them
-- admitted by the daemon.
CREATE OR REPLACE FUNCTION synapse.may_claim(p_table oid) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_role name := coalesce(nullif(current_setting('role'), 'none'), session_user);
BEGIN
    RETURN has_any_column_privilege(v_role, p_table, 'INSERT, UPDATE')
           OR has_any_column_privilege(v_role, pg_partition_root(p_table), 'INSERT, UPDATE') IS TRUE;
END $$;

-- Anybody can call synapse.claim, which cannot see who does. A trigger within a SECURITY DEFINER function shows this.
DO $$ BEGIN PERFORM synapse.define_view('synapse.claim_permits', $view$
    SELECT relation::oid,
           CASE WHEN pg_catalog.has_any_column_privilege(relation::oid, 'INSERT, UPDATE')
                     OR pg_catalog.has_any_column_privilege(pg_catalog.pg_partition_root(relation)::oid,
                                                            'INSERT, UPDATE')
                THEN pg_catalog.sha256(pg_catalog.textsend(pg_catalog.concat_ws(
                         ' ', 'claim', last_value, relation::oid, pg_catalog.pg_current_xact_id_if_assigned())))
           END AS permit
      FROM synapse.kinds, synapse.secret
$view$); END $$;

-- Null if that index is gone. Its trigger stays until the next change of a table.
CREATE OR REPLACE FUNCTION synapse.index_named(p_table oid, p_name name) RETURNS oid
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
    RETURN (SELECT indexrelid FROM pg_index JOIN pg_class c ON c.oid = indexrelid
             WHERE indrelid = p_table AND relname = p_name);
END $$;

-- A key that version 0.2.0 has accepted is not checked for a session that could not have it checked.
CREATE OR REPLACE FUNCTION synapse.claim(p_table oid, p_index name, p_is_old boolean, p_is_new boolean,
                                         p_has_id boolean, p_digest bigint, p_values text[], p_permit bytea)
RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
    v_existed boolean := synapse.noted('arriving', NULL) IS NOT NULL;
    v_may     boolean := synapse.may_claim(p_table);
BEGIN
    IF NOT v_may AND synapse.noted('claims', NULL) IS NOT NULL THEN
        v_may := p_permit = (SELECT permit FROM synapse.claim_permits WHERE relation = p_table);
        PERFORM set_config(synapse.secret_setting('hides'), 'on', true) WHERE v_may;
    END IF;
    IF synapse.noted('claims', NULL) IS NOT NULL AND v_may THEN
        -- Without this lock no search has to insert anything.
        PERFORM pg_advisory_xact_lock_shared({class claim}, (p_digest & 31)::integer);
        INSERT INTO synapse.claimed VALUES (p_digest, pg_current_xact_id())
        ON CONFLICT (digest) DO UPDATE SET writer = excluded.writer;
        PERFORM synapse.queue_claim(p_table, p_index, p_is_new AND pg_trigger_depth() = 1 AND NOT v_existed, p_has_id,
                                    v_existed, p_digest, p_values);
    -- A snapshot may be older than the second cell.
    ELSIF p_is_old OR NOT EXISTS (SELECT FROM synapse.cells WHERE others <> '{}')
                      AND coalesce(pg_sequence_last_value('synapse.awaited'), 0)
                          <= coalesce((SELECT version FROM synapse.placement), 0) THEN
        RETURN;
    ELSIF synapse.index_named(p_table, p_index) IS NULL THEN
        RETURN;
    ELSIF synapse.noted('claims', NULL) IS NULL THEN
        RAISE feature_not_supported USING
            MESSAGE = format('the unique key %I has to be checked in all cells, and this statement cannot', p_index),
            HINT = 'Run it through an endpoint, without synapse.cell, and not from a deferred trigger or a cascade.';
    ELSE
        RAISE insufficient_privilege USING
            MESSAGE = format('permission denied to check the unique key %I in all cells', p_index),
            HINT = format('Grant the session''s role INSERT or UPDATE on any column of %s.', p_table::regclass);
    END IF;
END $$;

-- A query of the key's own function, with the parameters $1 and $2. Null if this cell has no such key yet.
CREATE OR REPLACE FUNCTION synapse.spell_finder(p_table oid, p_index name) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
    RETURN (SELECT format('synapse.%s_finder($1, $2) AS f (at, shard, "values")', tgname) FROM pg_trigger
             WHERE tgrelid = p_table AND starts_with(tgname, 'synapse_shard_key_') AND tgisinternal
               AND tgargs = textsend(md5(p_index)) || '\x00'::bytea
               AND synapse.index_named(p_table, p_index) IS NOT NULL);
END $$;

-- Forced row security would hide rows from the table's owner. The caller has to roll this back, so nobody else sees it.
CREATE OR REPLACE FUNCTION synapse.show_all_rows(p_table oid) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
    IF (SELECT relforcerowsecurity FROM pg_class WHERE oid = p_table) THEN
        EXECUTE format('LOCK TABLE ONLY %s IN ACCESS SHARE MODE', p_table::regclass);
        UPDATE pg_class SET relforcerowsecurity = false WHERE oid = p_table;
    END IF;
END $$;

-- The shards that this cell serves. It fails if the snapshot may show some that have left.
CREATE OR REPLACE FUNCTION synapse.surely_served() RETURNS bit
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    p record;
BEGIN
    SELECT version, serves INTO p FROM synapse.placement;
    IF NOT FOUND THEN
        SELECT version, serves INTO p FROM synapse.present_placement LIMIT 1;
    END IF;
    IF p.version < pg_sequence_last_value('synapse.drained')
       AND NOT starts_with(current_setting('transaction_isolation'), 'read ') THEN
        RAISE serialization_failure USING MESSAGE = 'shards have moved since this transaction took its snapshot',
            HINT = 'Retry the transaction.';
    END IF;
    RETURN p.serves;
END $$;

-- Claims the values of all rows. The transaction has made their index, so it has kept writers out.
CREATE OR REPLACE FUNCTION synapse.claim_all_rows(p_table oid, p_index name, p_has_id boolean) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_finder text := synapse.spell_finder(p_table, p_index);
    v_forced boolean := (SELECT relforcerowsecurity FROM pg_class WHERE oid = p_table);
BEGIN
    IF v_finder IS NOT NULL THEN
        PERFORM synapse.show_all_rows(p_table);
        EXECUTE 'SELECT count(synapse.queue_claim($3, $4, false, $5, true, NULL, "values")) FROM ' || v_finder
          USING NULL::jsonb, NULL::bit, p_table, p_index, p_has_id;
        UPDATE pg_class SET relforcerowsecurity = true WHERE oid = p_table AND v_forced;
    END IF;
END $$;

-- Up to 2,000 claims as JSON in hex, the shards that their cell serves, and whether there are more. `is_ahead` says
-- whether main may yet lend one of them, and is null unless one is an id of a sequence that cells share.
-- No row if there is none. A row of nulls asks for a p_word that the daemon has admitted. The next statement claims
-- nothing unless its endpoint says so.
CREATE OR REPLACE FUNCTION synapse.take_claims(p_word text)
RETURNS TABLE (batch text, serves bit, more boolean, is_ahead boolean)
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_tidscan = on SET jit = off
SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
    v_setting text := synapse.secret_setting('claim');
    v_last    tid := nullif(current_setting(v_setting, true), '');
    v_hides   boolean := coalesce(current_setting(synapse.secret_setting('hides'), true) = 'on', false);
    v_all     jsonb[] := '{}';
    v_has_ids boolean := false;
    c         synapse.claims;
BEGIN
    IF v_hides AND p_word = '' THEN
        RETURN NEXT;
        RETURN;
    ELSIF v_hides THEN
        PERFORM synapse.require_admitted(p_word, NULL);
    END IF;
    WHILE v_last IS NOT NULL AND cardinality(v_all) < 2000 LOOP
        DELETE FROM synapse.claims WHERE ctid = v_last RETURNING * INTO STRICT c;
        v_last := c.previous;
        IF c."values" IS NULL THEN
            PERFORM set_config(v_setting, concat(v_last), true), synapse.claim_all_rows(c.relation, c.index, c.has_id);
            v_last := nullif(current_setting(v_setting), '');
        ELSE
            v_all := v_all || jsonb_build_array(c.relation::regclass, c.index, c.is_new, c."values", c.digest, c.has_id,
                                                c.existed);
            v_has_ids := v_has_ids OR c.has_id;
        END IF;
    END LOOP;
    IF v_has_ids THEN
        is_ahead := synapse.settle_own_draws(v_all);
    END IF;
    IF v_hides AND v_last IS NULL THEN
        PERFORM set_config(synapse.secret_setting('hides'), '', true);
    END IF;
    PERFORM set_config(v_setting, concat(v_last), true), synapse.note('claims', NULL);
    RETURN QUERY SELECT encode(convert_to(to_jsonb(v_all)::text, getdatabaseencoding()), 'hex'),
                        synapse.surely_served(), v_last IS NOT NULL, is_ahead
                  WHERE cardinality(v_all) > 0;
END $$;

-- Waits for the open transactions that have claimed one of these.
CREATE OR REPLACE FUNCTION synapse.await_claimants(p_digests bigint[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
    v_are_free boolean := starts_with(current_setting('transaction_isolation'), 'read ');
BEGIN
    BEGIN
        SELECT v_are_free AND bool_and(pg_try_advisory_xact_lock({class claim}, (it & 31)::integer)) INTO v_are_free
          FROM unnest(p_digests) AS it;
        RAISE SQLSTATE 'SY000';
    EXCEPTION WHEN SQLSTATE 'SY000' THEN
        -- The rollback has released the locks.
    END;
    IF NOT v_are_free THEN
        INSERT INTO synapse.claimed SELECT unnest(p_digests) ON CONFLICT DO NOTHING;
    END IF;
END $$;

-- Fails if a row of these shards has a value of the batch. With p_reports it gives that row's shard instead, if the
-- client's own INSERT has claimed the value. `searched` has the shards whose rows it has seen. It is null if it would
-- have had to wait, and p_waits is false.
CREATE OR REPLACE FUNCTION synapse.search_claims(p_batch text, p_shards bit, p_waits boolean, p_reports boolean,
                                                 OUT searched bit, OUT shard integer)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
    v_finder  text;
    v_serves  bit(256);
    v_at      integer;
    k         record;
BEGIN
    searched := p_shards;
    FOR k IN SELECT (it ->> 0)::regclass AS relation, it ->> 1 AS index, (it -> 2)::boolean AS is_new,
                    (it -> 5)::boolean AS has_id, (it -> 6)::boolean AS existed,
                    jsonb_agg(it -> 3) AS "values", array_remove(array_agg((it ->> 4)::bigint), NULL) AS digests
               FROM jsonb_array_elements(convert_from(decode(p_batch, 'hex'), getdatabaseencoding())::jsonb) AS it
              GROUP BY 1, 2, 3, 4, 5 ORDER BY 3 DESC
    LOOP
        IF NOT synapse.may_claim(k.relation) THEN
            PERFORM synapse.require_admitted(p_batch, NULL);
        END IF;
        v_finder := synapse.spell_finder(k.relation, k.index);
        CONTINUE WHEN v_finder IS NULL;
        BEGIN
            PERFORM set_config('lock_timeout', '1ms', true) WHERE NOT p_waits;
            PERFORM synapse.await_claimants(k.digests), synapse.show_all_rows(k.relation),
                    CASE WHEN k.has_id THEN synapse.settle_draws(k.relation, k.index, k."values", false, k.existed) END;
            -- One snapshot has the rows and the shards.
            EXECUTE format('SELECT served, at, shard FROM (SELECT $3 & synapse.surely_served()) AS s (served) '
                           'LEFT JOIN LATERAL %s ON true', replace(v_finder, '$2', 'served'))
               INTO v_serves, v_at, shard USING k."values", NULL::bit, p_shards;
            RAISE SQLSTATE 'SY000';
        EXCEPTION
            WHEN SQLSTATE 'SY000' THEN searched := searched & v_serves;
            WHEN lock_not_available THEN
                IF p_waits THEN
                    RAISE;
                END IF;
                searched := NULL;
                RETURN;
        END;
        EXIT WHEN shard IS NOT NULL AND p_reports AND k.is_new;
        PERFORM synapse.refuse_duplicate(k.relation, k.index, k."values" -> (v_at - 1)) WHERE shard IS NOT NULL;
    END LOOP;
END $$;

-- The error of PostgreSQL. It shows the values only to a role that could read them.
CREATE OR REPLACE FUNCTION synapse.refuse_duplicate(p_table oid, p_index name, p_values jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_role name := coalesce(nullif(current_setting('role'), 'none'), session_user);
    t      record;
BEGIN
    SELECT relname, nspname,
           (SELECT bool_or(has_table_privilege(v_role, r.oid, 'SELECT')
                           OR (SELECT bool_and(coalesce(has_column_privilege(v_role, r.oid, attname, 'SELECT'), false))
                                 FROM pg_index CROSS JOIN unnest(indkey[:indnkeyatts - 1]) AS it
                                 LEFT JOIN pg_attribute ON (attrelid, attnum) = (indrelid, it)
                                WHERE indexrelid = synapse.index_named(p_table, p_index)))
                   AND bool_and(NOT r.relrowsecurity
                                OR NOT r.relforcerowsecurity AND pg_has_role(v_role, r.relowner, 'USAGE')
                                OR (SELECT rolsuper OR rolbypassrls FROM pg_roles WHERE rolname = v_role))
              FROM pg_class r WHERE r.oid IN (p_table, pg_partition_root(p_table)::oid)) AS may_read,
           (SELECT string_agg(pg_get_indexdef(indexrelid, i, true), ', ' ORDER BY i)
              FROM pg_index, generate_series(1, indnkeyatts) AS i
             WHERE indexrelid = synapse.index_named(p_table, p_index)) AS columns,
           (SELECT string_agg(coalesce(it, 'null'), ', ') FROM jsonb_array_elements_text(p_values) AS it) AS "values"
      INTO t FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE c.oid = p_table;
    IF t.may_read IS NOT TRUE THEN
        RAISE unique_violation USING MESSAGE = format('duplicate key value violates unique constraint "%s"', p_index),
            SCHEMA = t.nspname, TABLE = t.relname, CONSTRAINT = p_index;
    END IF;
    RAISE unique_violation USING MESSAGE = format('duplicate key value violates unique constraint "%s"', p_index),
        DETAIL = format('Key (%s)=(%s) already exists.', t.columns, t."values"),
        SCHEMA = t.nspname, TABLE = t.relname, CONSTRAINT = p_index;
END $$;

-- For the writer's daemon: deletes the claims that every snapshot shows, and those that nobody has taken.
CREATE OR REPLACE FUNCTION synapse.sweep_claims() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
BEGIN
    DELETE FROM synapse.claims;
    DELETE FROM synapse.claimed
     WHERE ctid = ANY (ARRAY(
               SELECT ctid FROM synapse.claimed
                WHERE age(writer::xid) > (SELECT coalesce(max(age(backend_xmin)), 0) FROM pg_stat_get_activity(NULL)
                                           WHERE backend_type = 'client backend')
                LIMIT 1000000 FOR UPDATE SKIP LOCKED));
END $$;

-- An ON CONFLICT DO UPDATE is about to run in portions. Each has a savepoint, whose id is later than this one.
CREATE OR REPLACE FUNCTION synapse.begin_upsert() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_before xid;
BEGIN
    INSERT INTO synapse.claims VALUES (NULL, 0, '', false, false, false) RETURNING xmin INTO v_before;
    RAISE SQLSTATE 'SY000';
EXCEPTION WHEN SQLSTATE 'SY000' THEN
    PERFORM synapse.note('upsert', v_before::text);
END $$;

-- Takes the xmin of a row that a portion has met. The error is PostgreSQL's own.
CREATE OR REPLACE FUNCTION synapse.is_not_upserted(p_writer xid) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF (CASE WHEN age(p_writer) < age(synapse.noted('upsert', NULL)::xid) THEN synapse.is_own_xid(p_writer) END) THEN
        RAISE cardinality_violation USING MESSAGE = 'ON CONFLICT DO UPDATE command cannot affect row a second time',
            HINT = 'Ensure that no rows proposed for insertion within the same command have duplicate constrained '
                   'values.';
    END IF;
    RETURN true;
END $$;
