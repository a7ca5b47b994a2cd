-- The writer's sequences count for the cluster. Their numbers are reserved with the other members before they are used,
-- so the next writer knows where to go on (decision 26). engine/writer/src/sequences.rs calls these functions.
--
-- A session asks for a reservation with an advisory lock of class `reservation` on the sequence, and with a position
-- of the WAL in synapse.ids_asked. It has its answer when synapse.ids_answered has reached that position.
-- One that has altered the sequence sees another position than the daemon. It spells the last number that it wants in
-- two more locks: the upper half in class `reservation_high`, and the lower in `reservation_low`.

CREATE SEQUENCE IF NOT EXISTS synapse.ids_asked MINVALUE 0 START 0;
CREATE SEQUENCE IF NOT EXISTS synapse.ids_answered MINVALUE 0 START 0;

-- As position_of(), but it neither waits for a lock nor keeps one. Nulls if the sequence is being truncated or dropped.
CREATE OR REPLACE FUNCTION synapse.peek_at(p_sequence oid, OUT at bigint, OUT called boolean)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '1ms'
AS $$
BEGIN
    SELECT * INTO at, called FROM synapse.position_of(p_sequence);
    RAISE SQLSTATE 'SY000';
EXCEPTION WHEN SQLSTATE 'SY000' OR lock_not_available
               OR syntax_error_or_access_rule_violation OR invalid_schema_name THEN
    RETURN;
END $$;

-- How many numbers are reserved ahead: 32 steps as in PostgreSQL's own WAL, or p_wanted, but little of a small range.
CREATE OR REPLACE FUNCTION synapse.ahead(s pg_sequence, p_wanted numeric) RETURNS numeric
LANGUAGE sql IMMUTABLE
AS $$
    SELECT abs(s.seqincrement::numeric)
           * least(greatest(32 * s.seqcache::numeric, div(p_wanted, abs(s.seqincrement::numeric))), 1000000,
                   div(s.seqmax::numeric - s.seqmin, 1000 * abs(s.seqincrement::numeric)))
$$;

-- An endpoint says in its startup message that it takes this node for the writer. If the daemon's session was ended,
-- its clients must not get the numbers of this node's own window meanwhile.
CREATE OR REPLACE FUNCTION synapse.refuse_own_window(p_sequence oid) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF current_setting('synapse.on_writer', true) = 'on' THEN
        IF EXISTS (SELECT FROM synapse.counting WHERE sequence = p_sequence AND NOT writes) THEN
            RAISE serialization_failure USING
                MESSAGE = format('the writer is taking sequence %s over', p_sequence::regclass),
                HINT = 'Retry the transaction. If this lasts, synapsectl status says why.';
        END IF;
    END IF;
END $$;

-- The sequences that open transactions have created, altered or restarted, among other relations.
DO $$ BEGIN PERFORM synapse.define_view('synapse.altered', $view$
    SELECT DISTINCT relation AS sequence, pid FROM pg_catalog.pg_locks JOIN pg_catalog.pg_database d ON d.oid = database
     WHERE locktype = 'relation' AND granted AND mode IN ('ShareRowExclusiveLock', 'AccessExclusiveLock')
       AND datname = pg_catalog.current_database()
$view$); END $$;

-- Returns when the daemon has reserved the sequence's position as it sees it, and p_upto unless that is null.
CREATE OR REPLACE FUNCTION synapse.ask_to_reserve(p_sequence oid, p_upto bigint) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_limit  timestamptz := clock_timestamp() + interval '60 s';
    v_ticket bigint;
BEGIN
    PERFORM pg_advisory_xact_lock_shared({class reservation_high}, (p_upto >> 32)::integer),
            pg_advisory_xact_lock_shared({class reservation_low}, p_upto::bit(32)::integer);
    PERFORM pg_advisory_xact_lock_shared({class reservation}, p_sequence::integer);
    v_ticket := pg_current_wal_insert_lsn() - '0/0' + 1;
    WHILE coalesce(pg_sequence_last_value('synapse.ids_answered'), 0) < v_ticket LOOP
        IF NOT synapse.is_writer() OR clock_timestamp() > v_limit THEN
            RAISE serialization_failure USING
                MESSAGE = format('the next writer may give the same numbers of sequence %s', p_sequence::regclass),
                DETAIL = 'This node was the writer, and could not reserve them with the other nodes.',
                HINT = 'Retry the transaction. If this lasts, start synapsed on this node, or ask synapsectl status.';
        END IF;
        PERFORM setval('synapse.ids_asked', v_ticket)
          WHERE coalesce(pg_sequence_last_value('synapse.ids_asked'), 0) < v_ticket;
        PERFORM pg_sleep(0.002);
    END LOOP;
    RAISE SQLSTATE 'SY000';
EXCEPTION WHEN SQLSTATE 'SY000' THEN
    -- The rollback has released the locks.
END $$;

CREATE OR REPLACE FUNCTION synapse.warn_of_leap(p_sequence oid, p_at bigint) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF (SELECT (synapse.own_window(c, sign * p_at::numeric)).low > sign * p_at::numeric + step
          FROM synapse.counting c WHERE sequence = p_sequence AND writes) THEN
        RAISE WARNING 'synapse: sequence % will leap, because % is kept for a node''s own port',
                      p_sequence::regclass, p_at
            USING HINT = 'To go on at N: ALTER SEQUENCE name START WITH N RESTART.';
    END IF;
END $$;

-- Returns when a quorum knows that the sequence has come to p_at.
CREATE OR REPLACE FUNCTION synapse.await_reserved(p_sequence oid, p_at bigint) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    -- An old snapshot does not see a new reservation, so the transaction notes what it has waited for.
    v_known jsonb := synapse.noted('reserved', '{}');
    v_span  numrange := v_known ->> p_sequence::text;
    v_upto  numeric;
    s       pg_sequence;
BEGIN
    IF synapse.is_behind_loans(p_sequence, p_at) AND synapse.is_writer() THEN
        -- The session may have drawn this number before others were lent.
        PERFORM synapse.ask_to_reserve(p_sequence, NULL)
          WHERE synapse.is_behind_loans(p_sequence, (synapse.position_of(p_sequence)).at);
    END IF;
    IF p_at IS NULL OR p_at::numeric <@ v_span
       OR EXISTS (SELECT FROM synapse.spans WHERE sequence = p_sequence AND p_at BETWEEN low AND high) THEN
        RETURN;
    ELSIF NOT EXISTS (SELECT FROM synapse.reserved
                       WHERE sequence = p_sequence AND counts = 'cluster' AND state <> 'borrowed')
          OR NOT synapse.is_node() THEN
        PERFORM synapse.refuse_own_window(p_sequence);
        RETURN;
    END IF;
    SELECT * INTO s FROM pg_sequence WHERE seqrelid = p_sequence;
    IF NOT s.seqcycle AND NOT p_at::numeric <@ (SELECT bounds FROM synapse.reserved WHERE sequence = p_sequence) THEN
        PERFORM synapse.warn_of_leap(p_sequence, p_at);
    END IF;
    IF EXISTS (SELECT FROM synapse.altered WHERE (sequence, pid) = (p_sequence, pg_backend_pid())) THEN
        v_upto := p_at + sign(s.seqincrement::numeric) * synapse.ahead(s, 2 * (upper(v_span) - lower(v_span)));
        PERFORM synapse.ask_to_reserve(p_sequence, greatest(least(v_upto, s.seqmax), s.seqmin)::bigint);
        -- It may be set back before the daemon has first seen it.
        UPDATE synapse.reserved SET reached = greatest(least(v_upto, s.seqmax), s.seqmin)
         WHERE sequence = p_sequence AND (reached IS NULL OR (v_upto > reached) = (s.seqincrement > 0))
           AND NOT EXISTS (SELECT FROM synapse.spans WHERE sequence = p_sequence);
    ELSE
        PERFORM synapse.ask_to_reserve(p_sequence, NULL);
        v_upto := p_at + sign(s.seqincrement::numeric) * div(synapse.ahead(s, 0), 2)
                  WHERE pg_sequence_last_value(p_sequence) IS NOT NULL;
    END IF;
    PERFORM synapse.note('reserved',
                         (v_known
                          || jsonb_build_object(p_sequence,
                                                numrange(least(p_at, v_upto), greatest(p_at, v_upto), '[]')))::text);
END $$;

-- The daemon cannot reserve what this transaction has created.
-- But no node has such a sequence without the commit, so its position goes with that.
CREATE OR REPLACE FUNCTION synapse.send_positions() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM synapse.emit('drawn', 'positions of new sequences',
                         jsonb_object_agg(r.sequence::regclass::text, (synapse.position_of(r.sequence)).at))
       FROM synapse.altered a
       JOIN synapse.reserved r ON r.sequence = a.sequence
       JOIN pg_sequence ON seqrelid = a.sequence
      WHERE pid = pg_backend_pid() AND counts = 'cluster' AND state <> 'borrowed'
        AND NOT EXISTS (SELECT FROM synapse.spans p WHERE p.sequence = a.sequence)
     HAVING count(*) > 0;
END $$;

-- A peer's side of that. If the commit is late, this node may be the writer already.
CREATE OR REPLACE FUNCTION synapse.replay_positions(p_positions jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM synapse.note_drawn(array_agg(key), array_agg(-1), array_agg(value::bigint), false)
       FROM jsonb_each(p_positions);
    PERFORM synapse.take_sequence(c, false)
       FROM jsonb_object_keys(p_positions) AS name
       JOIN synapse.counting c ON sequence = to_regclass(name)
      WHERE writes AND NOT EXISTS (SELECT FROM synapse.spans p WHERE p.sequence = c.sequence);
END $$;

-- An endpoint calls it for a transaction that has called nextval or setval itself: before the commit for the sequences
-- that the transaction has locked, or after the commit for all.
CREATE OR REPLACE FUNCTION synapse.reserve_drawn(p_all boolean) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET jit = off
AS $$
BEGIN
    IF p_all THEN
        PERFORM synapse.await_reserved(sequence, (synapse.peek_at(sequence)).at)
           FROM synapse.reserved WHERE counts = 'cluster' AND state <> 'borrowed';
    ELSE
        PERFORM synapse.require_kept(NULL);
        PERFORM synapse.await_reserved(seqrelid,
                                       coalesce(pg_sequence_last_value(seqrelid), (synapse.position_of(seqrelid)).at))
           FROM pg_sequence
          WHERE seqrelid = ANY (ARRAY(SELECT relation FROM pg_locks
                                       WHERE pid = pg_backend_pid() AND mode = 'RowExclusiveLock'));
        IF synapse.has_turn() THEN
            PERFORM synapse.send_positions();
        END IF;
    END IF;
END $$;

-- Returns whether a session asks, after a quarter of a second at most.
CREATE OR REPLACE FUNCTION synapse.await_draws() RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_rounds integer := CASE WHEN synapse.has_wal_grown() THEN 50 ELSE 4 END;
BEGIN
    FOR v_round IN 1 .. v_rounds LOOP
        IF pg_sequence_last_value('synapse.ids_asked')
           > coalesce(pg_sequence_last_value('synapse.ids_answered'), 0) THEN
            RETURN true;
        END IF;
        PERFORM pg_sleep(0.25 / v_rounds);
    END LOOP;
    RETURN false;
END $$;

-- Reserves what sessions spell for the sequences that they have altered. Returns whether there are any.
CREATE OR REPLACE FUNCTION synapse.plan_altered() RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM synapse.note_drawn(ARRAY[sequence::regclass::text], '{-1}', ARRAY[upto], false)
       FROM (SELECT pid, max(objid) FILTER (WHERE classid = {class reservation}) AS sequence,
                    max(objid::bigint << 32) FILTER (WHERE classid = {class reservation_high})
                    + max(objid::bigint) FILTER (WHERE classid = {class reservation_low}) AS upto
               FROM pg_locks WHERE locktype = 'advisory' GROUP BY pid) AS spelled
       JOIN synapse.altered USING (sequence, pid)
       JOIN pg_sequence ON seqrelid = sequence
      WHERE upto BETWEEN seqmin AND seqmax;
    RETURN FOUND;
END $$;

-- Decides what to reserve of the sequences that are asked for, or of all. Returns whether the members have to be told.
CREATE OR REPLACE FUNCTION synapse.plan_reservation(p_all boolean) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
    v_asked oid[] := ARRAY(SELECT objid FROM pg_locks WHERE locktype = 'advisory' AND classid = {class reservation});
    v_held  oid[] := ARRAY(SELECT sequence FROM synapse.altered);
    v_skips boolean := synapse.plan_skips(v_asked <> '{}', v_held);
    v_ahead numeric;
    v_upto  bigint;
    v_now   record;
    q       record;
BEGIN
    FOR q IN SELECT s, seqrelid, sign(seqincrement::numeric) AS sign,
                    CASE WHEN seqincrement > 0 THEN p.high ELSE p.low END AS upto, p.*,
                    (SELECT d.upto FROM synapse.drawn d WHERE (d.sequence, place) = (seqrelid, -1)) AS told
               FROM synapse.reserved r
               JOIN pg_sequence s ON seqrelid = r.sequence
               LEFT JOIN synapse.spans p ON p.sequence = r.sequence
              WHERE counts = 'cluster' AND state <> 'borrowed' AND (p_all OR seqrelid = ANY (v_asked))
    LOOP
        v_now := synapse.peek_at(q.seqrelid);
        CONTINUE WHEN v_now.at IS NULL
                      OR q.name = q.seqrelid::regclass::text AND v_now.at BETWEEN q.low AND q.high
                         AND (2 * abs(q.upto::numeric - v_now.at) >= q.ahead OR q.upto IN ((q.s).seqmin, (q.s).seqmax))
                         AND (q.ahead > 0 OR q.seqrelid <> ALL (v_asked))
                         AND (q.told = q.upto OR q.seqrelid = ANY (v_held));
        UPDATE synapse.reserved SET reached = q.sign * greatest(q.sign * reached, q.sign * q.told)
         WHERE sequence = q.seqrelid
           AND q.sign * v_now.at < q.sign * coalesce(CASE WHEN q.sign > 0 THEN q.low ELSE q.high END, q.told)
           AND sequence IN (SELECT sequence FROM synapse.reserved WHERE sequence = q.seqrelid FOR UPDATE SKIP LOCKED);
        -- A sequence that nobody draws from gets no gap. A fast one gets enough for a second or more.
        v_ahead := CASE WHEN NOT v_now.called OR q.sequence IS NULL AND q.seqrelid <> ALL (v_asked) THEN 0
                        WHEN q.sign * (q.upto::numeric - v_now.at) > q.ahead / 2 THEN synapse.ahead(q.s, 0)
                        WHEN q.planned > clock_timestamp() - interval '1 s' THEN synapse.ahead(q.s, 2 * q.ahead)
                        WHEN q.planned > clock_timestamp() - interval '4 s' THEN synapse.ahead(q.s, q.ahead)
                        ELSE synapse.ahead(q.s, 0) END;
        v_upto := CASE v_ahead WHEN 0 THEN v_now.at
                               ELSE greatest(least(v_now.at + q.sign * v_ahead, (q.s).seqmax), (q.s).seqmin) END;
        -- Sessions rely on what is reserved. It shrinks only after the application has set the sequence back.
        IF v_now.at BETWEEN q.low AND q.high THEN
            v_upto := q.sign * greatest(q.sign * v_upto, q.sign * q.upto);
        END IF;
        INSERT INTO synapse.spans AS p (sequence, name, wanted, ahead, planned)
        VALUES (q.seqrelid, q.seqrelid::regclass::text,
                ARRAY[least(v_now.at, v_upto), greatest(v_now.at, v_upto)], v_ahead, clock_timestamp())
        ON CONFLICT (sequence) DO UPDATE
           SET (name, wanted, ahead, planned) = (excluded.name, excluded.wanted, excluded.ahead, excluded.planned),
               low = CASE WHEN v_now.at BETWEEN p.low AND p.high THEN p.low END;
        -- The transaction that has altered it may have asked for more.
        CONTINUE WHEN q.seqrelid = ANY (v_held) AND q.sign * q.told > q.sign * v_upto;
        INSERT INTO synapse.drawn
        VALUES (q.seqrelid, -1, v_upto)
        ON CONFLICT (sequence, place) DO UPDATE SET upto = v_upto;
    END LOOP;
    RETURN CASE WHEN v_asked && v_held THEN synapse.plan_altered() ELSE false END
           OR v_skips OR EXISTS (SELECT FROM synapse.spans WHERE wanted IS NOT NULL);
END $$;

-- A quorum has what was planned after the WAL had come to p_ticket.
CREATE OR REPLACE FUNCTION synapse.confirm_reservation(p_ticket bigint) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    -- A row of another cell may have any number that the sequence has passed: it has moved, or its id is explicit.
    UPDATE synapse.loans l SET upto = wanted[1] FROM synapse.spans p WHERE p.sequence = l.sequence AND upto < wanted[1];
    UPDATE synapse.spans SET (low, high, wanted) = (wanted[1], wanted[2], NULL) WHERE wanted IS NOT NULL;
    UPDATE synapse.lent_spares SET state = 'lent' WHERE state = 'placed';
    DELETE FROM synapse.skips WHERE isempty(ids);
    UPDATE synapse.skips SET is_reserved = true WHERE NOT is_reserved;
    SELECT setval('synapse.ids_answered', p_ticket)
     WHERE pg_sequence_last_value('synapse.ids_asked') > coalesce(pg_sequence_last_value('synapse.ids_answered'), 0);
$$;

-- From now on this session stands for the writer, which has the windows of p_place.
CREATE OR REPLACE FUNCTION synapse.begin_writing(p_place integer) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT pg_terminate_backend(pid, 1000)
      FROM pg_locks JOIN pg_database d ON d.oid = database AND datname = current_database()
     WHERE (locktype, classid, objid, mode) = ('advisory', {lock writer}, 'ExclusiveLock') AND pid <> pg_backend_pid();
    SELECT pg_advisory_lock({lock writer}), set_config('synapse.writing', 'on', false);
    UPDATE synapse.node SET writer_place = p_place;
    DELETE FROM synapse.spans WHERE NOT EXISTS (SELECT FROM pg_sequence WHERE seqrelid = sequence);
    DELETE FROM synapse.loans WHERE NOT EXISTS (SELECT FROM pg_sequence WHERE seqrelid = sequence);
    DELETE FROM synapse.lent_spares WHERE NOT EXISTS (SELECT FROM pg_sequence WHERE seqrelid = sequence);
    DELETE FROM synapse.borrowed;
$$;

-- Has a sequence go on where the writers have stopped. p_scan: a node that has left may have drawn more than is known.
CREATE OR REPLACE FUNCTION synapse.take_sequence(p_of synapse.counting, p_scan boolean) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_noted synapse.reserved := (SELECT r FROM synapse.reserved r WHERE sequence = p_of.sequence FOR UPDATE);
    v_at    bigint := (synapse.position_of(p_of.sequence)).at;
    v_known numeric :=
        p_of.sign * (SELECT upto::numeric FROM synapse.drawn WHERE (sequence, place) = (p_of.sequence, -1));
    v_as    synapse.counting := p_of;
    v_span  bigint[];
    v_last  numeric;
    v_next  numeric;
BEGIN
    IF synapse.begin_borrowing(p_of) THEN
        RETURN;
    END IF;
    -- Other cells may use the spare numbers of an earlier term, and nobody recalls these.
    WITH gone AS (DELETE FROM synapse.lent_spares WHERE sequence = p_of.sequence RETURNING upto)
    SELECT greatest(v_known, max(upto)) INTO v_known FROM gone;
    v_as.writes := true;
    v_as.ordinal := (SELECT writer_place FROM synapse.node);
    v_as.writers_end := synapse.writers_end(p_of.start, p_of.step, p_of.fit, p_of.high, p_of.nodes);
    DELETE FROM synapse.spans
     WHERE sequence = p_of.sequence
    RETURNING CASE WHEN p_of.sign > 0 THEN ARRAY[high, coalesce(wanted[2], high)]
                   ELSE ARRAY[low, coalesce(wanted[1], low)] END
      INTO v_span;
    v_last := greatest(coalesce(v_known, p_of.start - p_of.step),
                       CASE WHEN v_noted.counts = 'alone' THEN synapse.drawn_alone(p_of, v_noted, v_at)
                            -- No other writer has moved it since this node did, and a statement may have
                            -- drawn more here.
                            WHEN v_noted.counts = 'cluster' AND (p_of.sign * v_known = ANY (v_span)) IS NOT FALSE
                            THEN p_of.sign * v_at::numeric END);
    IF (p_scan OR v_known IS NULL) AND NOT p_of.cycle THEN
        v_last := greatest(
            v_last, synapse.taken(p_of, v_last, CASE WHEN p_scan THEN p_of.high ELSE v_as.writers_end END, false));
    END IF;
    -- The last writer has passed imported numbers. So rows that are still ahead are of before a restart.
    UPDATE synapse.reserved SET reached = ahead FROM synapse.last_row_ahead(v_as, v_last) AS ahead
     WHERE sequence = p_of.sequence AND v_known IS NOT NULL AND reached IS DISTINCT FROM ahead;
    v_next := coalesce(synapse.next_free(v_as, greatest(v_last + p_of.step, p_of.low), false),
                       least(v_last, p_of.high) + p_of.step);
    UPDATE synapse.reserved SET home = synapse.drawn_at_most(p_of, v_noted, v_at)
     WHERE sequence = p_of.sequence AND counts <> 'cluster';
    -- A session may be drawing from it.
    IF v_next - p_of.step <> p_of.sign * v_at::numeric THEN
        PERFORM synapse.set_position(p_of, v_next);
    END IF;
    PERFORM synapse.note_position(
                v_as, NULL, v_next - p_of.step,
                CASE WHEN (synapse.own_window(v_as, v_next)).low IS NULL THEN 'exhausted' ELSE 'own' END, NULL);
    DELETE FROM synapse.loans WHERE sequence = p_of.sequence;
    IF p_of.in_main AND synapse.is_shared_by_cells(p_of.sequence) THEN
        INSERT INTO synapse.loans
        SELECT p_of.sequence, v_next - p_of.step WHERE synapse.numbers_shards(p_of.sequence, NULL);
    END IF;
END $$;

-- Takes the next 250 sequences after p_after, and returns the last. Unless p_all, only those that count for this node.
CREATE OR REPLACE FUNCTION synapse.take_sequences(p_after oid, p_all boolean, p_scan boolean) RETURNS oid
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
    v_sequence oid;
BEGIN
    FOR v_sequence IN SELECT sequence FROM synapse.reserved JOIN pg_sequence ON seqrelid = sequence
                       WHERE sequence > p_after AND (p_all OR counts <> 'cluster') ORDER BY sequence LIMIT 250 LOOP
        PERFORM synapse.take_sequence(c, p_scan) FROM synapse.counting c WHERE sequence = v_sequence;
    END LOOP;
    RETURN v_sequence;
EXCEPTION WHEN lock_not_available THEN
    -- No session of this server's own port may hold up a failover. The caller tries again.
    PERFORM pg_terminate_backend(pid)
       FROM pg_stat_activity a
      WHERE p_all AND datname = current_database()
        AND NOT (usename = session_user AND application_name LIKE 'synapsed %')
        AND pid IN (
                SELECT pid FROM pg_locks
                 WHERE granted AND relation IN (v_sequence, 'synapse.reserved'::regclass) AND mode <> 'AccessShareLock'
                 GROUP BY pid
                HAVING count(DISTINCT relation) = 2 OR bool_or(relation = v_sequence AND mode <> 'RowExclusiveLock'));
    RAISE;
END $$;

-- How far the writers (place -1) and the nodes have drawn, as far as this node knows. Spare numbers count.
CREATE OR REPLACE FUNCTION synapse.known_drawn() RETURNS TABLE (name text, place integer, upto bigint)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT sequence::text, place,
           greatest(upto, (SELECT max(s.upto) FROM synapse.lent_spares s WHERE s.sequence = d.sequence AND place = -1))
      FROM synapse.drawn d JOIN pg_sequence ON seqrelid = sequence
$$;

-- How far this node may have drawn in its own windows.
CREATE OR REPLACE FUNCTION synapse.own_drawn() RETURNS TABLE (name text, place integer, upto bigint)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT sequence::text, ordinal, CASE WHEN seqincrement > 0 THEN high ELSE low END
      FROM synapse.reserved JOIN pg_sequence ON seqrelid = sequence
     WHERE counts <> 'cluster' AND state IN ('own', 'cached') AND NOT seqcycle
$$;

-- Notes what another node says. Unless p_exact, the further of two positions stays.
CREATE OR REPLACE FUNCTION synapse.note_drawn(p_names text[], p_places integer[], p_uptos bigint[], p_exact boolean)
RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
    INSERT INTO synapse.drawn
    SELECT seqrelid, n.place, n.upto
      FROM unnest(p_names, p_places, p_uptos) AS n (name, place, upto)
      JOIN pg_sequence ON seqrelid = to_regclass(name)
      LEFT JOIN synapse.drawn d ON (d.sequence, d.place) = (seqrelid, n.place)
     WHERE d.upto IS DISTINCT FROM n.upto AND (p_exact OR d.upto IS NULL OR (n.upto > d.upto) = (seqincrement > 0))
    ON CONFLICT (sequence, place) DO UPDATE SET upto = excluded.upto
$$;
