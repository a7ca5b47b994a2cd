-- Moves sequences into the windows of windows.sql, and finds those that have left them.

-- The row of a sequence. ALTER SEQUENCE gives it a new file, and does not wait for a SELECT, which then finds the old
-- one empty or fails. The lock of nextval prevents that, but holds up migrations, so only a second read takes it.
CREATE OR REPLACE FUNCTION synapse.read_sequence(p_sequence regclass, OUT last_value bigint, OUT is_called boolean)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_read text := format('SELECT last_value, is_called FROM %s', p_sequence);
BEGIN
    EXECUTE v_read INTO STRICT last_value, is_called;
EXCEPTION WHEN no_data_found OR data_corrupted OR undefined_file THEN
    PERFORM pg_sequence_last_value(p_sequence);
    EXECUTE v_read INTO STRICT last_value, is_called;
END $$;

-- ALTER SEQUENCE, by default one that changes nothing: nextval waits for it, and sessions forget their caches. So that
-- an application's SELECT never meets the old file, it takes a lock that readers wait for too, unless this transaction
-- has replaced the file already. LOCK refuses sequences, but OWNER TO takes that lock.
CREATE OR REPLACE FUNCTION synapse.alter_sequence(p_sequence regclass, p_options text DEFAULT NULL) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_was record;
BEGIN
    SELECT c.xmin, c.relowner::regrole AS owner, synapse.is_own_xid(c.xmin) AND synapse.is_own_xid(s.xmin) AS is_new
      INTO v_was
      FROM pg_class c JOIN pg_sequence s ON s.seqrelid = c.oid
     WHERE c.oid = p_sequence;
    IF NOT FOUND THEN
        RAISE undefined_table USING MESSAGE = format('sequence %s was dropped meanwhile', p_sequence);
    ELSIF NOT v_was.is_new THEN
        EXECUTE format('ALTER SEQUENCE %s OWNER TO %s', p_sequence, v_was.owner);
        IF (SELECT NOT xmin = v_was.xmin AND synapse.is_own_xid(xmin) FROM pg_class WHERE oid = p_sequence) THEN
            RAISE lock_not_available USING MESSAGE = format('sequence %s got another owner meanwhile', p_sequence);
        END IF;
    END IF;
    EXECUTE (SELECT format('ALTER SEQUENCE %s %s', p_sequence, coalesce(p_options, 'INCREMENT BY ' || seqincrement))
               FROM pg_sequence WHERE seqrelid = p_sequence);
END $$;

-- The number before its next one, and whether that was drawn.
CREATE OR REPLACE FUNCTION synapse.position_of(p_sequence oid, OUT at bigint, OUT called boolean)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    SELECT * INTO at, called FROM synapse.read_sequence(p_sequence);
    IF NOT called THEN
        at := (SELECT greatest(least(at::numeric - seqincrement, 9223372036854775807), -9223372036854775808)
                 FROM pg_sequence WHERE seqrelid = p_sequence);
    END IF;
END $$;

-- Has a sequence go on at p_next.
CREATE OR REPLACE FUNCTION synapse.set_position(p_of synapse.counting, p_next numeric) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    -- As handed out: one that was never called looks as if it had been restarted.
    IF p_next - p_of.step >= p_of.low THEN
        PERFORM setval(p_of.sequence::regclass, (p_of.sign * (p_next - p_of.step))::bigint, true);
    ELSE
        PERFORM setval(p_of.sequence::regclass, (p_of.sign * p_next)::bigint, false);
    END IF;
END $$;

-- The same, and notes it.
CREATE OR REPLACE FUNCTION synapse.move_sequence(p_of synapse.counting, p_next numeric, p_state text, p_floor bigint)
RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM synapse.set_position(p_of, p_next), synapse.note_position(p_of, NULL, p_next - p_of.step, p_state, p_floor);
END $$;

-- How far a sequence that stands at p_at may come before it is moved without a lock.
CREATE OR REPLACE FUNCTION synapse.drawn_at_most(p_of synapse.counting, p_noted synapse.reserved, p_at bigint)
RETURNS bigint
LANGUAGE sql IMMUTABLE
AS $$
    SELECT CASE WHEN p_at IN (p_noted.low, p_noted.high) OR p_noted.state NOT IN ('own', 'cached') THEN p_at
                WHEN p_of.sign > 0 THEN greatest(p_at, p_noted.high) ELSE least(p_at, p_noted.low) END
$$;

-- The last number that this node has drawn before the cluster had a single writer.
-- Being put into a window draws nothing.
CREATE OR REPLACE FUNCTION synapse.drawn_alone(p_of synapse.counting, p_noted synapse.reserved, p_at bigint)
RETURNS numeric
LANGUAGE sql STABLE
AS $$
    SELECT greatest(p_of.start - p_of.step, p_of.sign * p_noted.floor::numeric,
                    CASE WHEN (synapse.own_window(p_of, at + p_of.step)).low BETWEEN at + 1 AND at + p_of.step THEN NULL
                         ELSE at END)
      FROM (SELECT p_of.sign * p_at::numeric) AS position (at)
$$;

-- Moves a sequence out of the writers' numbers, if its position is among them and this node is not the writer.
-- False if that needs p_lock.
CREATE OR REPLACE FUNCTION synapse.leave_to_writer(p_sequence oid, p_lock boolean) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_noted synapse.reserved := (SELECT r FROM synapse.reserved r WHERE sequence = p_sequence);
    v_of    synapse.counting;
    v_at    bigint;
BEGIN
    IF v_noted.counts IS NULL OR v_noted.counts = 'node'
       OR (SELECT writer_place IS NULL FROM synapse.node) OR synapse.is_writer() THEN
        RETURN true;
    ELSIF v_noted.counts = 'cluster' AND NOT (p_lock AND synapse.is_node()) THEN
        -- A statement that has drawn beyond the reservation must still find that out at its end.
        RETURN false;
    END IF;
    SELECT * INTO v_of FROM synapse.counting WHERE sequence = p_sequence;
    IF NOT FOUND THEN
        RETURN true;
    ELSIF p_lock THEN
        PERFORM synapse.alter_sequence(p_sequence);
    END IF;
    UPDATE synapse.reserved SET counts = 'node'
     WHERE sequence = p_sequence AND counts = v_noted.counts AND NOT synapse.is_writer();
    IF NOT FOUND THEN
        RETURN true;
    ELSIF v_noted.counts = 'alone' THEN
        v_at := (synapse.position_of(p_sequence)).at;
        v_at := v_of.sign * greatest(
            synapse.drawn_alone(v_of, v_noted,
                                CASE WHEN p_lock THEN v_at ELSE synapse.drawn_at_most(v_of, v_noted, v_at) END),
            -9223372036854775807);
        PERFORM synapse.note_drawn(ARRAY[p_sequence::regclass::text], '{-1}', ARRAY[v_at], false);
    ELSIF (synapse.own_window(v_of, v_of.low)).low IS NOT NULL THEN
        PERFORM synapse.set_position(
                    v_of, least(greatest(v_of.sign * v_noted.home::numeric + v_of.step, v_of.start), v_of.high));
        UPDATE synapse.reserved SET (low, high) = (SELECT at, at FROM synapse.position_of(p_sequence)), bounds = NULL
         WHERE sequence = p_sequence;
    END IF;
    RETURN true;
END $$;

-- Puts a sequence into a window of this node, beyond all that was handed out there. Its definition stays. Answers
-- 'disjoint' when it was moved, 'exhausted' when no number is left that is this node's alone, 'too_narrow' when there
-- never was one, else null.
--
-- With p_lock it is moved under the lock that nextval waits for, and sessions forget what they hold in their caches.
-- Without, it is moved only out of other nodes' windows: what it hands out there meanwhile counts for nothing here.
CREATE OR REPLACE FUNCTION synapse.place_sequence(p_sequence oid, p_lock boolean) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_of     synapse.counting;
    v_noted  synapse.reserved;
    v_last   bigint;
    v_called boolean;
    v_begin  record;
    v_next   numeric;
    v_state  text;
BEGIN
    IF NOT EXISTS (SELECT FROM pg_sequence WHERE seqrelid = p_sequence) THEN
        RETURN NULL;
    END IF;
    PERFORM synapse.end_stride(p_sequence);
    IF NOT synapse.leave_to_writer(p_sequence, p_lock) THEN
        RETURN NULL;
    END IF;
    -- Two sessions must not both move it, and a new writer must not take it meanwhile.
    PERFORM FROM synapse.reserved WHERE sequence = p_sequence FOR UPDATE;
    SELECT * INTO v_of FROM synapse.counting WHERE sequence = p_sequence;
    IF NOT FOUND
       OR NOT v_of.writes
          AND EXISTS (SELECT FROM synapse.reserved WHERE sequence = p_sequence AND counts = 'cluster') THEN
        RETURN NULL;
    END IF;
    IF v_of.writes AND synapse.begin_borrowing(v_of) THEN
        RETURN NULL;
    ELSIF v_of.writes AND synapse.is_borrowed(p_sequence) THEN
        PERFORM synapse.take_sequence(v_of, false);
        RETURN 'disjoint';
    END IF;
    FOR v_round IN 1..2 LOOP
        SELECT * INTO v_noted FROM synapse.reserved WHERE sequence = p_sequence;
        SELECT * INTO v_last, v_called FROM synapse.read_sequence(p_sequence);
        v_begin := synapse.resume_at(v_of, v_noted, v_last, v_called);
        v_next := synapse.next_free(v_of, v_begin.from_there, v_begin.whole);
        IF v_next IS NULL AND v_of.cycle THEN
            v_next := synapse.next_free(v_of, v_of.low, true);
        END IF;
        IF v_begin.own AND v_next <> v_begin.next THEN
            -- Up to here numbers are its own: rows came meanwhile.
            v_last := (synapse.read_sequence(p_sequence)).last_value;
            IF v_next - v_of.step <= v_of.sign * v_last::numeric THEN
                v_next := v_begin.next;
            END IF;
        END IF;
        IF v_next IS NULL THEN
            v_state := CASE WHEN (synapse.own_window(v_of, v_of.low)).low IS NULL THEN 'too_narrow'
                            ELSE 'exhausted' END;
            PERFORM synapse.note_position(v_of, v_noted, v_of.sign * v_last::numeric, v_state, NULL);
            RETURN v_state;
        END IF;
        IF v_next = v_begin.next AND (v_round = 2 OR v_noted.state IS DISTINCT FROM 'cached') THEN
            PERFORM synapse.note_position(v_of, v_noted, v_next - v_of.step, 'own', CASE WHEN v_called THEN v_last END);
            RETURN NULL;
        END IF;
        EXIT WHEN v_round = 2 OR NOT p_lock;
        PERFORM synapse.alter_sequence(p_sequence);
    END LOOP;
    IF v_begin.own AND NOT p_lock THEN
        RETURN NULL;
    END IF;

    PERFORM synapse.move_sequence(v_of, v_next,
                                  CASE WHEN p_lock OR (SELECT seqcache = 1 FROM pg_sequence WHERE seqrelid = p_sequence)
                                       THEN 'own'
                                       ELSE 'cached' END,
                                  CASE WHEN v_called THEN v_last END);
    RETURN 'disjoint';
END $$;

CREATE OR REPLACE FUNCTION synapse.adopt_sequence(p_sequence oid) RETURNS text
LANGUAGE sql SET search_path = pg_catalog, pg_temp
AS $$ SELECT synapse.place_sequence(p_sequence, true) $$;

-- Which of the next p_count sequences after p_after have to be placed. The last row has the last that was looked at.
CREATE OR REPLACE FUNCTION synapse.stray_sequences(p_after oid, p_count integer)
RETURNS TABLE (looked oid, strays boolean)
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET enable_hashjoin = off SET enable_mergejoin = off
AS $$
DECLARE
    v_row    record;
    v_leaves boolean := (SELECT writer_place IS NOT NULL FROM synapse.node) AND NOT synapse.is_writer();
BEGIN
    FOR v_row IN
        SELECT s.seqrelid,
               CASE WHEN c.relpersistence <> 'p' OR c.relnamespace = 'synapse'::regnamespace THEN false
                    WHEN r.state IS NULL
                         OR r.state = 'cached'
                         OR r.state = 'own' AND r.bounds IS NULL
                         OR v_leaves AND r.counts <> 'node'
                    THEN true
                    ELSE coalesce(pg_sequence_last_value(s.seqrelid),
                                  s.seqstart) NOT BETWEEN r.low AND r.high END AS strays
          FROM (SELECT * FROM pg_sequence WHERE seqrelid > p_after ORDER BY seqrelid LIMIT p_count) s
          JOIN pg_class c ON c.oid = s.seqrelid
          LEFT JOIN synapse.reserved r ON r.sequence = s.seqrelid
         ORDER BY s.seqrelid
    LOOP
        looked := v_row.seqrelid;
        strays := v_row.strays;
        IF strays THEN
            RETURN NEXT;
        END IF;
    END LOOP;
    IF NOT strays THEN
        RETURN NEXT;
    END IF;
END $$;

-- Which sequences that number the rows of a table have to be placed: they stand in another node's window, or numbers
-- that others brought stand before them.
CREATE OR REPLACE FUNCTION synapse.stray_sequences_of(p_table oid) RETURNS SETOF oid
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_root  oid := coalesce(pg_partition_root(p_table), p_table);
    v_row   record;
    v_taken bigint;
    v_last  numeric;
BEGIN
    FOR v_row IN
        SELECT DISTINCT n.sequence, n.name, n.most, n.indexed, r.counts, r.low, r.high, r.free,
                        s.seqincrement > 0 AS grows, s.seqstart::numeric - s.seqincrement AS before_start
          FROM synapse.numbered n
          JOIN synapse.reserved r ON r.sequence = n.sequence AND r.state = 'own'
          JOIN pg_sequence s ON s.seqrelid = n.sequence
         WHERE n.relation = v_root
    LOOP
        v_taken := NULL;
        IF v_row.indexed THEN
            EXECUTE format('SELECT %1$s(%2$I) FROM %3$s WHERE %2$I BETWEEN %4$s AND %5$s',
                           CASE WHEN v_row.grows THEN 'max' ELSE 'min' END, v_row.name, p_table::regclass,
                           least(v_row.low, v_row.free), least(greatest(v_row.high, v_row.free), v_row.most))
               INTO v_taken;
            v_taken := v_taken
                       WHERE NOT (v_row.counts = 'cluster'
                                  AND synapse.may_repeat(v_row.sequence, v_root, v_row.name, v_taken));
        END IF;
        -- Read after the rows: those that this node numbered lie behind it.
        v_last := coalesce(pg_sequence_last_value(v_row.sequence), v_row.before_start);
        IF v_last NOT BETWEEN v_row.low AND v_row.high
           OR v_taken > v_last AND v_row.grows OR v_taken < v_last AND NOT v_row.grows THEN
            RETURN NEXT v_row.sequence;
        END IF;
    END LOOP;
END $$;

-- Places one that strays, without waiting long for sessions that use it.
CREATE OR REPLACE FUNCTION synapse.bring_back(p_sequence oid) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET lock_timeout = '50ms' SET synapse.adopting = 'on'
AS $$
BEGIN
    LOCK TABLE synapse.grants_lock IN SHARE MODE;
    RETURN synapse.place_sequence(p_sequence, true);
EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
    RETURN synapse.place_sequence(p_sequence, false);
END $$;
