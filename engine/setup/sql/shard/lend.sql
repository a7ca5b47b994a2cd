-- The cell main lends the numbers of its sequences to the other cells (decision 39). shard/map/src/loans.rs has the
-- protocol, and borrow.sql the other side. A block has the numbers above `after`, up to `upto`.

-- Whether the cells share this sequence. A cache could keep numbers that were never lent.
CREATE OR REPLACE FUNCTION synapse.is_shared_by_cells(p_sequence oid) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN EXISTS (SELECT FROM pg_sequence, synapse.node
                    WHERE seqrelid = p_sequence AND lends AND seqincrement > 0 AND seqcache = 1 AND NOT seqcycle);
END $$;

-- Whether another cell than main is likely to draw from it.
CREATE OR REPLACE FUNCTION synapse.numbers_shards(p_sequence oid, p_shards bit) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
    RETURN (SELECT coalesce(bool_or(kind IS NOT DISTINCT FROM 'sharded'
                                    AND coalesce(get_bit(p_shards, synapse.shard_of(tenant::text)), 1) = 1), true)
              FROM synapse.numbered n LEFT JOIN synapse.kinds k ON k.relation = n.relation::regclass
             WHERE sequence = p_sequence);
END $$;

-- Whether the sequence stands below numbers that other cells may have.
CREATE OR REPLACE FUNCTION synapse.is_behind_loans(p_sequence oid, p_at bigint) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN CASE WHEN EXISTS (SELECT FROM synapse.loans WHERE sequence = p_sequence AND p_at < upto)
                THEN NOT EXISTS (SELECT FROM synapse.altered WHERE (sequence, pid) = (p_sequence, pg_backend_pid()))
                ELSE false END;
END $$;

-- Draws so many numbers at once, beside any other session, and returns the first. nextval does that for a cache, and
-- nobody else sees the row that says so.
CREATE OR REPLACE FUNCTION synapse.draw_block(p_sequence oid, p_count bigint) RETURNS bigint
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_first bigint;
BEGIN
    DISCARD SEQUENCES;
    IF p_count = 1 THEN
        RETURN nextval(p_sequence::regclass);
    END IF;
    -- Its lock keeps ALTER SEQUENCE from that row.
    PERFORM pg_sequence_last_value(p_sequence);
    BEGIN
        UPDATE pg_sequence SET seqcache = p_count WHERE seqrelid = p_sequence;
        SELECT nextval(p_sequence::regclass) INTO v_first;
        RAISE SQLSTATE 'SY000';
    EXCEPTION WHEN SQLSTATE 'SY000' THEN
        DISCARD SEQUENCES;
    END;
    RETURN v_first;
END $$;

-- Has a sequence go on above this number. Returns where it stood.
CREATE OR REPLACE FUNCTION synapse.leap_over(p_sequence oid, p_number bigint) RETURNS bigint
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    s       pg_sequence := (SELECT it FROM pg_sequence it WHERE seqrelid = p_sequence);
    v_at    bigint := (synapse.position_of(p_sequence)).at;
    v_steps numeric := least(ceil((p_number::numeric - v_at) / s.seqincrement),
                             div(s.seqmax::numeric - v_at, s.seqincrement));
BEGIN
    -- The server counts through a cache. No session draws so many numbers in a moment.
    IF v_steps > 200000000 THEN
        PERFORM setval(p_sequence::regclass, (v_at + v_steps * s.seqincrement)::bigint);
    ELSIF v_steps > 0 THEN
        v_at := synapse.draw_block(p_sequence, v_steps::bigint) - s.seqincrement;
    END IF;
    RETURN v_at;
END $$;

-- Answers a `Want` of shard/map. Nulls if the cell has to ask again.
CREATE OR REPLACE FUNCTION synapse.lend(p_name text, p_count bigint, p_held bigint, p_upto bigint, p_floor bigint,
                                        OUT after bigint, OUT upto bigint)
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET lock_timeout = '50ms' SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
    v_of    synapse.counting;
    v_at    bigint;
    v_count numeric;
    v_skips int8multirange := (SELECT ids FROM synapse.skips WHERE sequence = to_regclass(p_name));
BEGIN
    ASSERT pg_current_xact_id_if_assigned() IS NULL, 'a loan may block its reservation';
    SELECT * INTO v_of FROM synapse.counting WHERE sequence = to_regclass(p_name) AND writes AND in_main;
    IF NOT FOUND OR NOT synapse.is_shared_by_cells(v_of.sequence) THEN
        RETURN;
    END IF;
    v_at := (synapse.position_of(v_of.sequence)).at;
    IF synapse.is_behind_loans(v_of.sequence, v_at) THEN
        PERFORM synapse.ask_to_reserve(v_of.sequence, NULL);
        RETURN;
    END IF;
    PERFORM synapse.place_sequence(v_of.sequence, false)
       FROM synapse.reserved WHERE sequence = v_of.sequence AND NOT v_at::numeric <@ bounds;
    PERFORM synapse.leap_over(v_of.sequence, p_floor) WHERE p_floor > v_at AND synapse.must_pass(v_of, p_floor);
    BEGIN
        PERFORM synapse.leap_over(v_of.sequence, it) FROM synapse.run_ahead(v_of) AS it WHERE it IS NOT NULL;
    EXCEPTION WHEN lock_not_available THEN
        -- A migration has the table, and may be waiting for these numbers. The watch of sequences looks afterwards.
    END;
    v_at := (synapse.position_of(v_of.sequence)).at;
    v_count := least(CASE v_at WHEN p_held THEN ceil((p_upto::numeric - v_at) / v_of.step) ELSE p_count END,
                     (SELECT div(seqmax::numeric - v_at, seqincrement) FROM pg_sequence
                       WHERE seqrelid = v_of.sequence));
    IF v_count > 0 THEN
        v_at := synapse.draw_block(v_of.sequence, v_count::bigint) - v_of.step;
    END IF;
    SELECT v_at, least(v_at + greatest(v_count, 0) * v_of.step, seqmax) INTO after, upto
      FROM pg_sequence WHERE seqrelid = v_of.sequence;
    PERFORM synapse.await_reserved(v_of.sequence, upto);
    IF v_skips && int8range(after, upto, '(]') THEN
        SELECT NULL, NULL INTO after, upto;
        RETURN;
    END IF;
    INSERT INTO synapse.loans AS l VALUES (v_of.sequence, upto)
    ON CONFLICT (sequence) DO UPDATE SET upto = excluded.upto WHERE l.upto < excluded.upto;
EXCEPTION WHEN lock_not_available OR sequence_generator_limit_exceeded THEN
    after := NULL;
    upto := NULL;
END $$;

-- A cell names the spare numbers that it has not touched. Returns the sequences for which it is to get others.
CREATE OR REPLACE FUNCTION synapse.want_spares(p_cell text, p_names text[], p_ids bigint[]) RETURNS SETOF text
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
    INSERT INTO synapse.lent_spares AS l (sequence, cell, state)
    SELECT DISTINCT seqrelid, p_cell, 'wanted'
      FROM unnest(p_names, p_ids) AS n (name, id)
      JOIN pg_sequence ON seqrelid = to_regclass(name)
     WHERE NOT EXISTS (SELECT FROM synapse.lent_spares k
                        WHERE (k.sequence, k.cell, k.id, k.state) = (seqrelid::regclass, p_cell, n.id, 'lent'))
    ON CONFLICT (sequence, cell) DO UPDATE SET state = CASE WHEN l.id IS NULL THEN 'wanted' ELSE 'recalled' END
    RETURNING sequence::text
$$;

-- Waits until the writer has dealt with these wishes. Returns those sequences whose earlier spare numbers are gone,
-- each with its new ones, if there is room for any. With p_again, one that has lost its earlier ones is left out.
CREATE OR REPLACE FUNCTION synapse.await_spares(p_cell text, p_names text[], p_again boolean)
RETURNS TABLE (name text, id bigint, after bigint, upto bigint)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
    SELECT synapse.ask_to_reserve(0, NULL);
    SELECT n, id, after, upto
      FROM unnest(p_names) AS n LEFT JOIN synapse.lent_spares ON (sequence, cell) = (to_regclass(n), p_cell)
     WHERE state = 'lent' OR state IS NULL AND NOT p_again;
$$;

-- Puts the wanted spare numbers ahead of all that is reserved. They last about ten minutes, or a thousand numbers.
-- Returns whether the members have to be told.
CREATE OR REPLACE FUNCTION synapse.place_spares() RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
    v_cells integer := greatest(cardinality(synapse.other_cells()), 1);
    v_size  numeric;
    v_after numeric;
    q       record;
BEGIN
    FOR q IN SELECT l.sequence, cell, seqincrement::numeric AS step, ahead / seqincrement AS pace,
                    greatest(p.high, wanted[2]) AS reserved, least(upper(bounds), seqmax) AS last
               FROM synapse.lent_spares l
               LEFT JOIN pg_sequence ON seqrelid = l.sequence
               LEFT JOIN synapse.spans p ON p.sequence = l.sequence
               LEFT JOIN synapse.reserved r ON r.sequence = l.sequence
              WHERE l.state = 'wanted'
    LOOP
        v_size := trunc(least(CASE WHEN q.pace > 32 THEN greatest(1000, 600 * q.pace / v_cells) ELSE 1000 END,
                              100000000 / v_cells, (q.last - q.reserved) / q.step / 20 / v_cells));
        v_after := greatest(q.reserved + q.step * trunc(least(greatest(1000, 30 * q.pace), v_size * v_cells)),
                            (SELECT max(upto) FROM synapse.lent_spares WHERE sequence = q.sequence));
        v_size := least(v_size, (SELECT div(min(lower(it)) - 1 - v_after, q.step) FROM synapse.skips, unnest(ids) AS it
                                  WHERE sequence = q.sequence AND upper(it) - 1 > v_after));
        IF q.reserved IS NULL OR v_size < 1 OR v_after + v_size * q.step > q.last THEN
            DELETE FROM synapse.lent_spares WHERE (sequence, cell) = (q.sequence, q.cell);
            CONTINUE;
        END IF;
        UPDATE synapse.lent_spares
           SET (state, id, after, upto) = ('placed', uuid_hash_extended(gen_random_uuid(), 0),
                                           v_after, v_after + v_size * q.step)
         WHERE (sequence, cell) = (q.sequence, q.cell);
        INSERT INTO synapse.loans
        SELECT q.sequence, at FROM synapse.peek_at(q.sequence) WHERE at IS NOT NULL ON CONFLICT DO NOTHING;
    END LOOP;
    RETURN EXISTS (SELECT FROM synapse.lent_spares WHERE state = 'placed');
END $$;

-- What the cells have to give back before the planned reservation may count: `Recall` of shard/map.
CREATE OR REPLACE FUNCTION synapse.plan_recalls()
RETURNS TABLE (cell text, name text, spare bigint, after bigint, upto bigint, is_back boolean, is_urgent boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
#variable_conflict use_column
DECLARE
    v_asked oid[];
    v_set   oid[];
    v_at    bigint;
    q       record;
BEGIN
    IF NOT EXISTS (SELECT FROM synapse.loans) THEN
        RETURN;
    END IF;
    SELECT array_agg(objid) FILTER (WHERE classid = {class reservation}),
           array_agg(objid) FILTER (WHERE classid = {class sequence_set})
      INTO v_asked, v_set FROM pg_locks WHERE locktype = 'advisory';
    FOR q IN SELECT l.sequence, l.upto, wanted[2] AS wanted, coalesce(l.sequence = ANY (v_set), false) AS is_set
               FROM (SELECT sequence FROM synapse.spans WHERE wanted IS NOT NULL
                     UNION SELECT unnest(v_asked)
                     UNION SELECT sequence FROM synapse.lent_spares WHERE state = 'recalled') AS due
               JOIN synapse.loans l USING (sequence)
               JOIN pg_sequence ON seqrelid = l.sequence
               LEFT JOIN synapse.spans p USING (sequence)
    LOOP
        v_at := (synapse.peek_at(q.sequence)).at;
        q.is_set := v_at < q.upto OR q.is_set AND v_at IS NOT NULL;
        UPDATE synapse.lent_spares SET state = 'recalled'
         WHERE sequence = q.sequence AND state IN ('placed', 'lent')
           AND (v_at < q.upto
                OR EXISTS (SELECT FROM synapse.lent_spares WHERE sequence = q.sequence AND after < q.wanted));
        RETURN QUERY
            SELECT cell, q.sequence::text, id, CASE WHEN q.is_set THEN v_at END,
                   CASE WHEN q.is_set THEN synapse.highest_given(q.sequence) END, coalesce(v_at < q.upto, false),
                   coalesce(v_at < q.upto OR v_at > after, false)
              FROM (SELECT * FROM synapse.lent_spares WHERE (sequence, state) = (q.sequence, 'recalled')) AS spares
              FULL JOIN (SELECT unnest(synapse.other_cells()) WHERE q.is_set) AS others (cell) USING (cell);
    END LOOP;
END $$;

-- No cell has drawn a higher number, except from its spare ones.
CREATE OR REPLACE FUNCTION synapse.highest_given(p_sequence oid) RETURNS bigint
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
    SELECT greatest((SELECT upto FROM synapse.loans WHERE sequence = p_sequence),
                    (SELECT reached FROM synapse.reserved WHERE sequence = p_sequence),
                    (SELECT upto FROM synapse.drawn WHERE (sequence, place) = (p_sequence, -1)))
$$;

-- The highest of these numbers that a row of this cell has as its id. A column that is not unique by itself may get
-- them again, as invoices do that restart each year.
CREATE OR REPLACE FUNCTION synapse.highest_id(p_sequence oid, p_after bigint, p_upto bigint) RETURNS bigint
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
    v_highest bigint;
    v_found   bigint;
    n         record;
BEGIN
    FOR n IN SELECT DISTINCT relation::regclass, name FROM synapse.numbered JOIN pg_class c ON c.oid = relation
              WHERE sequence = p_sequence AND indexed AND NOT partition AND p_after < p_upto
                AND (relkind = 'p' OR synapse.is_unique(relation, name))
    LOOP
        EXECUTE format('SELECT max(%1$I) FROM %2$s WHERE %1$I > $1 AND %1$I <= $2', n.name, n.relation)
           INTO v_found USING p_after, p_upto;
        v_highest := greatest(v_highest, v_found);
    END LOOP;
    RETURN v_highest;
END $$;

-- Takes the cells' answers: `Settled` of shard/map.
CREATE OR REPLACE FUNCTION synapse.end_recall(p_name text, p_returned bigint[], p_skips boolean, p_set_at bigint,
                                              p_floor bigint) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' SET jit = off
AS $$
DECLARE
    v_sequence oid := (SELECT seqrelid FROM pg_sequence WHERE seqrelid = to_regclass(p_name));
    v_spares   record;
    v_at       bigint;
BEGIN
    IF v_sequence IS NULL THEN
        RETURN;
    END IF;
    DELETE FROM synapse.lent_spares WHERE sequence = v_sequence AND id = ANY (p_returned);
    IF p_skips THEN
        WITH gone AS (DELETE FROM synapse.lent_spares WHERE sequence = v_sequence AND id IS NOT NULL RETURNING *)
        SELECT min(after) AS after, max(upto) AS upto INTO v_spares FROM gone;
        -- A transaction that has drawn one of these waits for its reservation, or will.
        IF synapse.leap_over(v_sequence, v_spares.upto) > v_spares.after AND p_set_at IS NULL THEN
            PERFORM pg_terminate_backend(pid, 1000)
               FROM pg_locks JOIN pg_database d ON d.oid = database AND datname = current_database()
              WHERE (relation, mode) = (v_sequence, 'RowExclusiveLock') AND granted AND pid <> pg_backend_pid();
        END IF;
    END IF;
    IF p_set_at IS NOT NULL THEN
        BEGIN
            SET LOCAL lock_timeout = '50ms';
            p_floor := greatest(p_floor, synapse.highest_id(v_sequence, p_set_at, synapse.highest_given(v_sequence)));
        EXCEPTION WHEN lock_not_available THEN
            -- The transaction that has set it has that table. Each loan looks at the rows of main again.
        END;
        PERFORM synapse.leap_over(v_sequence, p_floor) WHERE p_floor IS NOT NULL;
    END IF;
    v_at := (synapse.peek_at(v_sequence)).at;
    UPDATE synapse.loans SET upto = v_at
     WHERE sequence = v_sequence AND (p_set_at IS NOT NULL OR p_skips) AND v_at <> upto;
    UPDATE synapse.drawn SET upto = v_at WHERE (sequence, place) = (v_sequence, -1) AND upto < v_at;
END $$;

-- Returns when the other cells know that the session has set this sequence.
CREATE OR REPLACE FUNCTION synapse.announce_setval(p_sequence oid) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_at bigint;
BEGIN
    IF NOT EXISTS (SELECT FROM synapse.loans WHERE sequence = p_sequence) OR NOT synapse.is_writer()
       OR NOT EXISTS (SELECT FROM pg_locks WHERE (relation, pid) = (p_sequence, pg_backend_pid()))
       OR EXISTS (SELECT FROM synapse.altered WHERE (sequence, pid) = (p_sequence, pg_backend_pid())) THEN
        RETURN;
    END IF;
    v_at := (synapse.position_of(p_sequence)).at;
    BEGIN
        PERFORM pg_advisory_xact_lock_shared({class sequence_set}, p_sequence::integer);
        PERFORM synapse.ask_to_reserve(p_sequence, NULL);
        RAISE SQLSTATE 'SY000';
    EXCEPTION WHEN SQLSTATE 'SY000' THEN
        -- The rollback has released the lock.
    END;
    IF EXISTS (SELECT FROM synapse.loans WHERE sequence = p_sequence AND upto > v_at) THEN
        RAISE WARNING 'synapse: sequence % goes on above %', p_sequence::regclass, pg_sequence_last_value(p_sequence)
            USING DETAIL = 'Rows have such ids, or another cell may still give them.';
    END IF;
END $$;

-- An endpoint calls these in place of PostgreSQL's own.
CREATE OR REPLACE FUNCTION synapse.setval(regclass, bigint, boolean DEFAULT true) RETURNS bigint
LANGUAGE plpgsql STRICT
AS $$
BEGIN
    PERFORM pg_catalog.setval($1, $2, $3);
    PERFORM synapse.announce_setval($1);
    RETURN $2;
END $$;
