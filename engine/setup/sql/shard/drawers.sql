-- Keeps an explicit id from duplicating one that a sequence generates in another cell (decision 40).
--
-- Generated ids get no search in the other cells, so the search for the explicit id does the work. It waits for open
-- transactions that may have generated the same id, and sees to it that none does later. skips.sql has that second part
-- for a cell that does not borrow the sequence.
--
-- No query returns an uncommitted row. But the index statistics count its entry when a scan visits it.

-- With p_for_all the transaction generates ids for rows of other cells too.
CREATE OR REPLACE FUNCTION synapse.drawer_class(p_sequence oid, p_for_all boolean) RETURNS integer
LANGUAGE sql IMMUTABLE
RETURN CASE WHEN p_for_all THEN {class drawer_for_all} ELSE {class drawer} END + (p_sequence::integer & 65535);

-- A transaction is about to generate ids that get no search. Its lock says where the sequence stood.
CREATE OR REPLACE FUNCTION synapse.announce_draws(p_sequence oid, p_for_all boolean) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_class integer := synapse.drawer_class(p_sequence, p_for_all);
    v_at    bigint;
BEGIN
    IF (current_setting('synapse.drawer_' || v_class::text || '_' || p_sequence::text, true) <> '') IS NOT TRUE THEN
        -- It may stand beyond the block, and go back for the next one.
        v_at := least(coalesce(pg_sequence_last_value(p_sequence), (synapse.position_of(p_sequence)).at),
                      (synapse.loan_note(p_sequence))[1]);
        PERFORM pg_advisory_xact_lock_shared(v_class, v_at::bit(32)::integer),
                set_config('synapse.drawer_' || v_class::text || '_' || p_sequence::text, 'on', true);
    END IF;
END $$;

-- Waits for the transactions that may have generated one of these ids. Those that do so only for this cell count if
-- p_which is `all`, or if it is `running` and they are within a statement, whose row may not be in the index yet.
-- Returns whether it has passed over one.
CREATE OR REPLACE FUNCTION synapse.await_drawers(p_sequence oid, p_ids bigint[], p_which text) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET jit = off
AS $$
DECLARE
    v_for_all  oid := synapse.drawer_class(p_sequence, true);
    v_are_left boolean := false;
    v_at       bigint;
    l          record;
BEGIN
    PERFORM pg_stat_clear_snapshot();
    FOR l IN SELECT classid, objid, classid = v_for_all AS is_for_all,
                    pid IS NOT NULL AND (SELECT state !~ '^idle' FROM pg_stat_get_activity(held.pid)) IS NOT FALSE
                        AS is_running
               FROM pg_locks held
              WHERE (locktype, objsubid, mode) = ('advisory', 2, 'ShareLock') AND pid IS DISTINCT FROM pg_backend_pid()
                AND classid IN (v_for_all, synapse.drawer_class(p_sequence, false))
    LOOP
        v_at := (synapse.position_of(p_sequence)).at;
        -- The lock has only the lower half of the number.
        CONTINUE WHEN NOT EXISTS (
            SELECT FROM unnest(p_ids) AS id
             WHERE id > v_at::numeric - (((v_at & 4294967295) - l.objid::bigint) & 4294967295)
               AND (id <= v_at OR l.is_running OR NOT l.is_for_all));
        IF l.is_for_all OR p_which = 'all' OR p_which = 'running' AND l.is_running THEN
            PERFORM pg_advisory_xact_lock(l.classid::integer, l.objid::integer);
        ELSE
            v_are_left := true;
        END IF;
    END LOOP;
    RETURN v_are_left;
END $$;

-- Gives up this cell's block and its spare numbers, if they have one of these ids left.
CREATE OR REPLACE FUNCTION synapse.leave_block(p_sequence oid, p_ids bigint[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
    v_at   bigint := coalesce(pg_sequence_last_value(p_sequence), (synapse.position_of(p_sequence)).at);
    v_next bigint := (SELECT min(id) FROM unnest(p_ids) AS id WHERE id > v_at);
    v_upto bigint;
BEGIN
    IF v_next IS NULL OR synapse.has_altered(p_sequence) THEN
        RETURN;
    -- An old snapshot lacks the present block. And main may have drawn the next one before it has heard of these ids.
    ELSIF NOT starts_with(current_setting('transaction_isolation'), 'read ') THEN
        v_upto := (synapse.await_loan(p_sequence, 0, -9223372036854775808)).upto;
    ELSE
        PERFORM synapse.ask_for_loan(p_sequence, -1, -9223372036854775808, clock_timestamp())
          WHERE pg_sequence_last_value('synapse.loans_asked')
                > coalesce(pg_sequence_last_value('synapse.loans_answered'), 0);
        v_upto := (SELECT upto FROM synapse.blocks WHERE sequence = p_sequence);
    END IF;
    PERFORM synapse.await_loan(p_sequence, 0, v_upto + 1) WHERE v_next <= v_upto;
    -- Further spare numbers may be on their way.
    v_upto := greatest(v_at, (SELECT min(after) FROM synapse.usable_spares WHERE name = p_sequence::regclass::text));
    PERFORM synapse.ask_for_loan(p_sequence, -1, max(id), clock_timestamp())
       FROM unnest(p_ids) AS id WHERE id::numeric - v_upto BETWEEN 1 AND 1e10 HAVING count(*) > 0;
END $$;

-- Whether a key's index has one of these values for a row that this snapshot does not show.
CREATE OR REPLACE FUNCTION synapse.has_hidden_row(p_table oid, p_index name, p_values jsonb) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET track_counts = on
AS $$
DECLARE
    v_index  oid := synapse.index_named(p_table, p_index);
    v_before bigint;
    v_shows  boolean;
BEGIN
    -- The first scan takes out the entries that no snapshot needs.
    FOR v_round IN 1 .. 2 LOOP
        v_before := pg_stat_get_xact_tuples_returned(v_index);
        EXECUTE format('SELECT EXISTS (SELECT FROM %s)', synapse.spell_finder(p_table, p_index))
           INTO v_shows USING p_values, ~0::bit(256);
        -- The row may be a copy that a move has left, which is no duplicate.
        IF v_shows AND jsonb_array_length(p_values) > 1 THEN
            RETURN EXISTS (SELECT FROM jsonb_array_elements(p_values) AS it
                            WHERE synapse.has_hidden_row(p_table, p_index, jsonb_build_array(it)));
        ELSIF v_shows OR pg_stat_get_xact_tuples_returned(v_index) = v_before THEN
            RETURN false;
        END IF;
    END LOOP;
    RETURN true;
END $$;

-- The ids that a transaction with one snapshot has deleted from a table, as far as they were noted.
CREATE OR REPLACE FUNCTION synapse.deleted_ids(p_table oid) RETURNS int8multirange
LANGUAGE sql RETURN synapse.noted('deleted_' || p_table::text, '{}')::int8multirange;

-- The condition of a trigger, which never fires.
CREATE OR REPLACE FUNCTION synapse.note_deleted(p_table oid, p_id bigint) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF octet_length(synapse.noted('deleted_' || p_table::text, '')) < 2000 AND p_id < 9223372036854775807 THEN
        PERFORM synapse.note('deleted_' || p_table::text,
                             (synapse.deleted_ids(p_table) + int8multirange(int8range(p_id, p_id + 1)))::text);
    END IF;
    RETURN false;
END $$;

-- Comes before a search. When it returns, this cell generates none of these values any more, and the next snapshot
-- shows the rows that have got one. p_are_own: this cell has the rows with the explicit ids. p_existed: these rows
-- have had them before, so no transaction has generated one for this cell. The caller has to roll its locks back.
-- `is_ahead`: main may yet lend one of them to this cell. It is null if the cells share no such sequence.
CREATE OR REPLACE FUNCTION synapse.settle_draws(p_table oid, p_index name, p_values jsonb, p_are_own boolean,
                                                p_existed boolean, OUT is_ahead boolean)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET jit = off
AS $$
DECLARE
    v_has_snapshot boolean := NOT starts_with(current_setting('transaction_isolation'), 'read ');
    v_which        text := CASE WHEN p_are_own OR p_existed THEN 'none' ELSE 'running' END;
    k              record := synapse.id_of_key(p_table, p_index);
    v_ids          bigint[] := ARRAY(SELECT (it ->> k.at)::bigint FROM jsonb_array_elements(p_values) AS it
                                      WHERE it ->> k.at IS NOT NULL);
BEGIN
    IF v_ids = '{}' THEN
        RETURN;
    ELSIF synapse.is_borrowed(k.sequence) THEN
        is_ahead := NOT EXISTS (SELECT FROM synapse.blocks WHERE sequence = k.sequence AND upto >= ALL (v_ids))
                    OR EXISTS (SELECT FROM synapse.usable_spares WHERE name = k.sequence::regclass::text AND is_used);
        -- A statement that runs may be waiting for the very block.
        PERFORM synapse.await_drawers(k.sequence, v_ids, v_which), synapse.leave_block(k.sequence, v_ids);
    ELSE
        is_ahead := CASE WHEN synapse.is_shared_by_cells(k.sequence) THEN false END;
        PERFORM synapse.skip_ids(k.sequence, range_agg(int8range(id, id + 1)), p_are_own)
           FROM unnest(v_ids) AS id WHERE id < 9223372036854775807;
    END IF;
    IF NOT (synapse.await_drawers(k.sequence, v_ids, v_which) OR v_has_snapshot) OR v_which = 'none' THEN
        RETURN;
    END IF;
    -- The entry of a row that this transaction has deleted has kept all others out.
    p_values := (SELECT jsonb_agg(it) FROM jsonb_array_elements(p_values) AS it
                  WHERE NOT synapse.deleted_ids(p_table) @> (it ->> k.at)::bigint);
    IF p_values IS NOT NULL AND synapse.has_hidden_row(p_table, p_index, p_values) THEN
        PERFORM synapse.await_drawers(k.sequence, v_ids, 'all');
        IF v_has_snapshot THEN
            RAISE serialization_failure USING HINT = 'Retry the transaction. If this lasts, use READ COMMITTED.',
                MESSAGE = format('could not serialize access, because a newer row may have this value of %I', p_index);
        END IF;
    END IF;
END $$;

-- The same for a batch of claims in their own cell.
CREATE OR REPLACE FUNCTION synapse.settle_own_draws(p_claims jsonb[], OUT is_ahead boolean)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
    SELECT bool_or(of_key) INTO is_ahead
      FROM (SELECT synapse.settle_draws((it ->> 0)::regclass, it ->> 1, jsonb_agg(it -> 3), true, false)
              FROM unnest(p_claims) AS it WHERE (it -> 5)::boolean GROUP BY it ->> 0, it ->> 1) AS keys (of_key);
    RAISE SQLSTATE 'SY000';
EXCEPTION WHEN SQLSTATE 'SY000' THEN
    -- The rollback has released the locks.
END $$;

-- Main is about to generate ids for other cells, whose indexes lack its own ones. A leap would lose currval.
CREATE OR REPLACE FUNCTION synapse.draw_past_own_ids(p_sequence oid) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET jit = off
AS $$
DECLARE
    v_of  synapse.counting := (SELECT c FROM synapse.counting c WHERE sequence = p_sequence);
    v_run bigint := CASE WHEN synapse.is_shared_by_cells(p_sequence) THEN synapse.run_ahead(v_of) END;
BEGIN
    WHILE v_run IS NOT NULL AND nextval(p_sequence::regclass) < v_run LOOP
    END LOOP;
    PERFORM synapse.watch_skips(p_sequence, (synapse.position_of(p_sequence)).at);
END $$;

-- The tables into which another open transaction may have written explicit ids.
CREATE OR REPLACE FUNCTION synapse.tables_of_claimants() RETURNS oid[]
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
BEGIN
    RETURN ARRAY(WITH held AS MATERIALIZED (SELECT * FROM pg_locks WHERE pid IS DISTINCT FROM pg_backend_pid())
                 SELECT DISTINCT relation FROM held
                  WHERE mode = 'RowExclusiveLock'
                    AND virtualtransaction IN (SELECT virtualtransaction FROM held
                                                WHERE (locktype, classid) = ('advisory', {class claim})));
END $$;

-- Whether any row has an id from p_from to p_to, also one that is not committed.
CREATE OR REPLACE FUNCTION synapse.has_entry(p_table regclass, p_column name, p_from bigint, p_to bigint)
RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET track_counts = on SET jit = off
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_indexscan = on
AS $$
DECLARE
    v_rows   refcursor;
    v_before numeric;
BEGIN
    -- Planning reads indexes too.
    OPEN v_rows FOR EXECUTE format('SELECT FROM ONLY %s WHERE %I BETWEEN $1 AND $2 ORDER BY %2$I', p_table, p_column)
        USING p_from, p_to;
    v_before := sum(pg_stat_get_xact_tuples_returned(indexrelid)) FROM pg_index WHERE indrelid = p_table;
    MOVE v_rows;
    CLOSE v_rows;
    RETURN sum(pg_stat_get_xact_tuples_returned(indexrelid)) > v_before FROM pg_index WHERE indrelid = p_table;
END $$;

-- As synapse.taken, for rows of these tables that may not be committed.
CREATE OR REPLACE FUNCTION synapse.claimed_id(p_of synapse.counting, p_tables oid[], p_from numeric, p_to numeric)
RETURNS numeric
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_last   bigint;
    v_middle bigint;
    v_high   bigint;
    c        record;
BEGIN
    FOR c IN SELECT DISTINCT relation, name, least(p_to, most) AS upto FROM synapse.numbered
              WHERE sequence = p_of.sequence AND relation = ANY (p_tables) AND most >= p_from AND p_of.sign > 0
                AND indexed AND synapse.is_unique(relation, name)
    LOOP
        v_middle := greatest(p_from, v_last::numeric + 1);
        v_high := c.upto;
        -- The first scan takes out the entries that no snapshot needs.
        CONTINUE WHEN NOT (synapse.has_entry(c.relation, c.name, v_middle, v_high)
                           AND synapse.has_entry(c.relation, c.name, v_middle, v_high));
        v_last := v_middle;
        WHILE v_last < v_high LOOP
            v_middle := v_high - (v_high - v_last) / 2;
            IF synapse.has_entry(c.relation, c.name, v_middle, v_high) THEN
                v_last := v_middle;
            ELSE
                v_high := v_middle - 1;
            END IF;
        END LOOP;
    END LOOP;
    RETURN v_last;
END $$;
