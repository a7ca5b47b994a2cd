-- A sequence skips the explicit ids that lie ahead of it (decision 40).
--
-- It leaps over near ones at once. Far ones are stored, and it leaps when it comes near them. A statement can be faster
-- than that, so each one checks the ids that it has generated.
--
-- The writer's daemon does the leaping and the storing. A session asks it as for a reservation (sequence/writer.sql).

-- The last transaction that has added ids. A snapshot that lacks it may lack these.
CREATE SEQUENCE IF NOT EXISTS synapse.last_skip;

-- The columns of sharded tables whose sequence skips explicit ids. A column that is not unique by itself may get a
-- number again, but the id of a partitioned table cannot have such an index. With `never_repeats` a generated id needs
-- no search: a cache could keep a number that the sequence has skipped, a `setval` has to find the rows' ids, and a
-- partition may have a default of its own.
DO $$ BEGIN PERFORM synapse.define_view('synapse.id_columns', $view$
    SELECT s.relation, attnum, attname, s.sequence,
           indexed AND seqincrement > 0 AND seqcache = 1 AND NOT seqcycle
           AND (relkind <> 'p' OR (
               SELECT count(DISTINCT pg_catalog.regexp_replace(adbin::text, ':location -?[0-9]+', '', 'g'))
                      + count(DISTINCT pg_catalog.pg_partition_root(a.attrelid)) FILTER (WHERE attidentity <> '') = 1
                      AND NOT EXISTS (SELECT FROM synapse.numbered n
                                       WHERE name = s.attname AND n.sequence <> s.sequence AND partition
                                         AND pg_catalog.pg_partition_root(n.relation) = s.relation)
                 FROM synapse.kinds k JOIN pg_catalog.pg_attribute a ON (attrelid, attname) = (k.relation, s.attname)
                 LEFT JOIN pg_catalog.pg_attrdef ON (adrelid, adnum) = (a.attrelid, a.attnum)
                WHERE pg_catalog.pg_partition_root(k.relation) = s.relation)) AS never_repeats
      FROM synapse.numbered_shards s JOIN pg_catalog.pg_sequence ON seqrelid = s.sequence
     WHERE is_plain AND NOT is_key
       AND (relkind = 'p' OR pg_catalog.pg_partition_root(relation) IS NOT NULL OR synapse.is_unique(relation, attname))
$view$); END $$;

-- The first such column of a key: its sequence, and its place among the key's values, from 0.
CREATE OR REPLACE FUNCTION synapse.id_of_key(p_table oid, p_index name, OUT sequence oid, OUT at integer)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET jit = off
SET enable_nestloop = on SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off
AS $$
DECLARE
    v_key smallint[] := (SELECT indkey[:indnkeyatts - 1] FROM pg_index
                          WHERE indexrelid = (SELECT synapse.index_named(p_table, p_index)));
BEGIN
    SELECT c.sequence, array_position(v_key, attnum) - 1 INTO sequence, at
      FROM synapse.id_columns c WHERE relation = p_table AND attnum = ANY (v_key) ORDER BY attnum LIMIT 1;
END $$;

-- Up to which distance an id is near.
CREATE OR REPLACE FUNCTION synapse.near(p_of synapse.counting) RETURNS numeric
LANGUAGE sql IMMUTABLE
AS $$ SELECT 2 * synapse.stretch(p_of, p_of.writers_end - p_of.low + 1) $$;

-- At most so many ranges that cover these ids. The widest gaps stay.
CREATE OR REPLACE FUNCTION synapse.coarsened(p_ids int8multirange, p_count integer) RETURNS int8multirange
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$
    SELECT multirange(range_merge(p_ids)) - coalesce(range_agg(gap), '{}')
      FROM (SELECT gap FROM unnest(multirange(range_merge(p_ids)) - p_ids) AS gap
             ORDER BY upper(gap)::numeric - lower(gap) DESC LIMIT p_count - 1) AS widest
$$;

-- Returns when the daemon has stored so many thousand ids up to p_last. With 0 it leaps over p_last instead.
CREATE OR REPLACE FUNCTION synapse.ask_to_skip(p_sequence oid, p_last bigint, p_thousands integer) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM pg_advisory_xact_lock_shared({class skip_high}, (p_last >> 32)::integer),
            pg_advisory_xact_lock_shared({class skip_low}, p_last::bit(32)::integer),
            pg_advisory_xact_lock_shared({class loan_count}, p_thousands),
            pg_advisory_xact_lock_shared({class loan_proof},
                                         synapse.loan_proof(pg_backend_pid(), p_sequence, p_thousands, p_last)),
            pg_advisory_xact_lock_shared({class skip}, p_sequence::integer);
    PERFORM synapse.ask_to_reserve(p_sequence, NULL);
    RAISE SQLSTATE 'SY000';
EXCEPTION WHEN SQLSTATE 'SY000' THEN
    -- The rollback has released the locks.
END $$;

-- Whether the sequence may stay below a near id of this cell's own rows. Their index refuses it here, and a loan looks
-- there first. But spare numbers are lent long before they are used, and a move takes the rows away.
CREATE OR REPLACE FUNCTION synapse.may_stay_below(p_sequence oid, p_at bigint, p_id bigint) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN p_id::numeric - p_at <= 1000 AND starts_with(current_setting('transaction_isolation'), 'read ')
           AND NOT EXISTS (SELECT FROM synapse.lent_spares WHERE sequence = p_sequence AND after < p_id)
           AND NOT EXISTS (SELECT FROM synapse.present_placement WHERE stage IS NOT NULL);
END $$;

-- In a cell that does not borrow the sequence. When it returns, no statement that begins later gives one of these ids
-- to a row. p_are_own: they are those of this cell's rows. No sequence counts further than 10^12.
CREATE OR REPLACE FUNCTION synapse.skip_ids(p_sequence oid, p_ids int8multirange, p_are_own boolean) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET jit = off
AS $$
DECLARE
    v_at    bigint := coalesce(pg_sequence_last_value(p_sequence), (synapse.position_of(p_sequence)).at);
    v_run   bigint := v_at;
    v_of    synapse.counting;
    v_known int8multirange;
    v_range int8range;
BEGIN
    -- The next writer goes on where the reservation ends.
    PERFORM synapse.await_reserved(p_sequence, v_at)
       FROM synapse.spans WHERE sequence = p_sequence AND high < least(v_at, upper(p_ids) - 1);
    IF (upper(p_ids) - 1 > v_at AND lower(p_ids)::numeric - v_at <= 1e12) IS NOT TRUE THEN
        RETURN;
    END IF;
    SELECT * INTO v_of FROM synapse.counting WHERE sequence = p_sequence AND writes AND sign > 0;
    IF NOT FOUND THEN
        PERFORM synapse.refuse_own_window(p_sequence);
        RETURN;
    END IF;
    v_range := int8range(v_at, greatest(least(v_at + 1e12, v_of.high - 1001), v_at)::bigint, '(]');
    p_ids := p_ids * multirange(v_range);
    FOR v_range IN SELECT unnest(p_ids) LOOP
        EXIT WHEN lower(v_range) > v_run + synapse.near(v_of);
        v_run := upper(v_range) - 1;
    END LOOP;
    IF v_run = v_at OR p_are_own AND synapse.may_stay_below(p_sequence, v_at, v_run) THEN
        NULL;
    ELSIF synapse.has_altered(p_sequence) THEN
        -- The daemon sees the sequence as it was before.
        v_at := least(v_at + v_of.step * ceil((v_run::numeric - v_at) / v_of.step), v_of.high);
        PERFORM synapse.await_reserved(p_sequence, setval(p_sequence::regclass, v_at));
    ELSE
        PERFORM synapse.ask_to_skip(p_sequence, v_run, 0);
    END IF;
    v_known := (SELECT ids FROM synapse.skips WHERE sequence = p_sequence AND is_reserved);
    p_ids := p_ids - int8multirange(int8range(NULL, v_run, '(]')) - coalesce(v_known, '{}');
    -- A client that counts up by itself would otherwise ask for each row.
    IF upper(p_ids) - 1 = lower(p_ids) AND v_known && int8range(lower(p_ids) - 1000, lower(p_ids)) THEN
        p_ids := int8multirange(int8range(lower(p_ids), lower(p_ids) + 1000));
    END IF;
    PERFORM synapse.ask_to_skip(p_sequence, upper(it) - 1, ceil((upper(it) - lower(it)) / 1000.0)::integer)
       FROM unnest(synapse.coarsened(p_ids, 8)) AS it;
END $$;

-- Shards are about to leave this cell, whose index has kept their ids from the sequence.
CREATE OR REPLACE FUNCTION synapse.skip_own_ids(p_sequence oid) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
    v_of    synapse.counting := (SELECT c FROM synapse.counting c WHERE sequence = p_sequence AND writes AND sign > 0);
    v_at    bigint;
    v_ids   int8multirange;
    v_top   numeric;
    v_width numeric := 1000;
BEGIN
    IF v_of.sequence IS NULL OR synapse.is_borrowed(p_sequence) THEN
        RETURN;
    END IF;
    v_at := (synapse.position_of(p_sequence)).at;
    v_ids := int8multirange(int8range(v_at, greatest(synapse.run_ahead(v_of), v_at), '(]'));
    v_top := least(v_at + 1e12, v_of.high - 1);
    v_at := coalesce(upper(v_ids) - 1, v_at);
    -- Each look covers more ids than the one before, so there are 200 at most.
    LOOP
        v_top := synapse.taken(v_of, v_at + 1, v_top, false);
        EXIT WHEN v_top IS NULL;
        v_ids := v_ids + int8multirange(int8range(greatest(v_top - v_width, v_at)::bigint, v_top::bigint, '(]'));
        v_top := v_top - v_width;
        v_width := trunc(1.1 * v_width);
    END LOOP;
    PERFORM synapse.skip_ids(p_sequence, v_ids, false) WHERE NOT isempty(v_ids);
END $$;

-- The first step of a reservation: it answers the sessions, and leaps over stored ids that have come near. Returns
-- whether the members have to be told.
CREATE OR REPLACE FUNCTION synapse.plan_skips(p_is_asked boolean, p_altered oid[]) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off SET plan_cache_mode = force_generic_plan
SET lock_timeout = '50ms'
AS $$
DECLARE
    v_of    synapse.counting;
    v_at    bigint;
    v_range int8range;
    r       record;
BEGIN
    FOR r IN SELECT * FROM (SELECT pid, max(objid) FILTER (WHERE classid = {class skip}) AS sequence,
                                   max(objid::bigint << 32) FILTER (WHERE classid = {class skip_high})
                                   + max(objid::bigint) FILTER (WHERE classid = {class skip_low}) AS last,
                                   max(objid::integer) FILTER (WHERE classid = {class loan_count}) AS thousands,
                                   max(objid::integer) FILTER (WHERE classid = {class loan_proof}) AS proof
                              FROM pg_locks WHERE p_is_asked AND locktype = 'advisory' GROUP BY pid) AS spelled
              WHERE CASE WHEN sequence IS NOT NULL THEN proof = synapse.loan_proof(pid, sequence, thousands, last) END
    LOOP
        IF r.thousands = 0 THEN
            PERFORM synapse.leap_over(r.sequence, r.last);
        ELSE
            INSERT INTO synapse.skips AS s
            VALUES (r.sequence, int8multirange(int8range(r.last - 1000::bigint * r.thousands, r.last, '(]')), false)
            ON CONFLICT (sequence) DO UPDATE
               SET (ids, is_reserved) = (synapse.coarsened(s.ids + excluded.ids, 64), false);
            PERFORM setval('synapse.last_skip', pg_current_xact_id()::text::bigint);
        END IF;
    END LOOP;
    FOR r IN SELECT sequence, ids FROM synapse.skips WHERE sequence <> ALL (p_altered) LOOP
        v_at := (synapse.peek_at(r.sequence)).at;
        SELECT * INTO v_of FROM synapse.counting WHERE sequence = r.sequence AND writes AND sign > 0;
        CONTINUE WHEN FOUND AND v_at IS NULL;
        BEGIN
            FOR v_range IN SELECT unnest(r.ids) WHERE v_of.writes LOOP
                EXIT WHEN lower(v_range) > greatest(v_at + synapse.near(v_of) / 2,
                                                    (SELECT max(upto) FROM synapse.lent_spares
                                                      WHERE sequence = r.sequence));
                PERFORM synapse.leap_over(r.sequence, upper(v_range) - 1);
                v_at := (synapse.position_of(r.sequence)).at;
            END LOOP;
        EXCEPTION WHEN lock_not_available THEN
            -- The sequence is being altered.
            CONTINUE;
        END;
        -- A statement that is under way has its own copy.
        r.ids := CASE WHEN v_of.writes THEN r.ids * int8multirange(int8range(v_at, NULL, '()')) ELSE '{}' END;
        UPDATE synapse.skips SET (ids, is_reserved) = (r.ids, false) WHERE sequence = r.sequence AND ids <> r.ids;
    END LOOP;
    RETURN EXISTS (SELECT FROM synapse.skips WHERE NOT is_reserved);
END $$;

-- What a reservation takes to the members.
CREATE OR REPLACE FUNCTION synapse.known_skips() RETURNS TABLE (name text, first bigint, last bigint)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT sequence::text, lower(it), upper(it) - 1
      FROM synapse.skips JOIN pg_sequence ON seqrelid = sequence, unnest(ids) AS it
$$;

-- On a member, and on a new writer.
CREATE OR REPLACE FUNCTION synapse.note_skips(p_names text[], p_firsts bigint[], p_lasts bigint[]) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
    DELETE FROM synapse.skips WHERE sequence::text <> ALL (p_names);
    INSERT INTO synapse.skips AS s
    SELECT to_regclass(name), range_agg(int8range(first, last, '[]')), true
      FROM unnest(p_names, p_firsts, p_lasts) AS n (name, first, last) WHERE to_regclass(name) IS NOT NULL GROUP BY 1
    ON CONFLICT (sequence) DO UPDATE SET (ids, is_reserved) = (excluded.ids, true) WHERE s.ids <> excluded.ids;
    SELECT setval('synapse.last_skip', it::text::bigint)
      FROM pg_current_xact_id_if_assigned() AS it WHERE it IS NOT NULL;
$$;

-- The stored ids that a statement must not generate. A local setting has them, and when that statement began.
CREATE OR REPLACE FUNCTION synapse.watched_ids(p_sequence oid) RETURNS int8multirange
LANGUAGE sql
RETURN nullif(pg_catalog.split_part(pg_catalog.current_setting('synapse.skips_' || p_sequence::text, true), ' ', 1),
              '')::int8multirange;

CREATE OR REPLACE FUNCTION synapse.is_watching(p_sequence oid) RETURNS boolean
LANGUAGE sql
RETURN coalesce(pg_catalog.split_part(pg_catalog.current_setting('synapse.skips_' || p_sequence::text, true), ' ', 2)
                = extract(epoch FROM pg_catalog.statement_timestamp())::text, false);

-- A statement is about to generate ids, and has announced that. A search that stores further ids waits for it.
CREATE OR REPLACE FUNCTION synapse.watch_skips(p_sequence oid, p_at bigint) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_ids int8multirange := (SELECT ids FROM synapse.skips WHERE sequence = p_sequence);
BEGIN
    IF NOT starts_with(current_setting('transaction_isolation'), 'read ')
       AND NOT pg_visible_in_snapshot(pg_sequence_last_value('synapse.last_skip')::text::xid8, pg_current_snapshot())
    THEN
        -- Those that the snapshot lacks were far when it was taken.
        v_ids := coalesce(v_ids, '{}') + (
            SELECT int8multirange(int8range(least(coalesce(p.low, p_at) + synapse.near(c) / 2, c.high)::bigint, NULL))
              FROM synapse.counting c LEFT JOIN synapse.spans p USING (sequence) WHERE sequence = p_sequence);
    END IF;
    -- The sequence may have passed some of them within an enclosing statement.
    IF v_ids IS NOT NULL AND NOT synapse.is_watching(p_sequence) THEN
        PERFORM set_config('synapse.skips_' || p_sequence::text,
                           concat_ws(' ', v_ids * int8multirange(int8range(p_at, NULL, '()')),
                                     extract(epoch FROM statement_timestamp())), true);
    END IF;
END $$;

-- The sequence has come to p_at. Fails if a new row of p_table has a watched id. Without a table any such id counts.
CREATE OR REPLACE FUNCTION synapse.refuse_skipped(p_sequence oid, p_at bigint, p_table oid) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
    v_id bigint;
    r    record;
BEGIN
    FOR r IN SELECT ids, attname
               FROM unnest(synapse.watched_ids(p_sequence) * int8multirange(int8range(NULL, p_at, '(]'))) AS ids
               LEFT JOIN synapse.id_columns ON (relation, sequence) = (p_table, p_sequence)
    LOOP
        v_id := CASE WHEN p_table IS NULL THEN lower(r.ids) END;
        IF r.attname IS NOT NULL THEN
            EXECUTE format('SELECT %1$I FROM %2$s WHERE %1$I >= $1 AND %1$I < $2 AND CASE WHEN age(xmin) <= '
                           'age(pg_current_xact_id_if_assigned()::xid) THEN synapse.is_own_xid(xmin) END LIMIT 1',
                           r.attname, p_table::regclass) INTO v_id USING lower(r.ids), upper(r.ids);
        END IF;
        IF v_id IS NOT NULL THEN
            -- The daemon leaps over the rest of them.
            PERFORM synapse.ask_to_reserve(p_sequence, NULL);
            RAISE serialization_failure USING
                MESSAGE = format('sequence %s has generated %s, which a row of another cell may have',
                                 p_sequence::regclass, v_id),
                DETAIL = 'A client has inserted explicit ids ahead of the sequence.',
                HINT = 'Retry the transaction. After an import, call setval with the highest id.';
        END IF;
    END LOOP;
END $$;
