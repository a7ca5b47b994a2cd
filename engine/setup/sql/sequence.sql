-- Every node counts in windows of its own. A sequence stays as its owner defined it; only its position is moved. What is
-- written here is the one place where that is decided; docs/internals/decisions/0017-sequences.md says why.

-- Of version 0.1.0.
DROP FUNCTION IF EXISTS synapse.stride(bigint, bigint, bigint, bigint, boolean, bigint, boolean, integer, integer);

-- Which columns take their numbers from which sequence: its owner, and those that have it as their default. An index that
-- begins with the column makes it cheap to ask which numbers stand there. A column may be named twice.
CREATE OR REPLACE VIEW synapse.numbered AS
    SELECT u.sequence, a.attrelid AS relation, a.attname AS name, c.relispartition AS partition,
           CASE coalesce(nullif(t.typbasetype, 0), t.oid)
               WHEN 'pg_catalog.int2'::regtype THEN 32767
               WHEN 'pg_catalog.int4'::regtype THEN 2147483647
               WHEN 'pg_catalog.int8'::regtype THEN 9223372036854775807 END AS most,
           -- Of a text that is made of a number nothing can be asked.
           coalesce(nullif(t.typbasetype, 0), t.oid)
               IN ('pg_catalog.int2'::regtype, 'pg_catalog.int4'::regtype, 'pg_catalog.int8'::regtype)
           AND EXISTS (SELECT FROM pg_catalog.pg_index i JOIN pg_catalog.pg_class x ON x.oid = i.indexrelid
                    WHERE i.indrelid = a.attrelid AND i.indkey[0] = a.attnum AND i.indisvalid AND i.indpred IS NULL
                      AND x.relam = (SELECT oid FROM pg_catalog.pg_am WHERE amname = 'btree')) AS indexed
      FROM (SELECT d.objid, d.refobjid, d.refobjsubid FROM pg_catalog.pg_depend d
             WHERE d.classid = 'pg_catalog.pg_class'::regclass AND d.refclassid = 'pg_catalog.pg_class'::regclass
               AND d.deptype IN ('a', 'i') AND d.refobjsubid > 0
             UNION ALL SELECT d.refobjid, f.adrelid, f.adnum::integer
              FROM pg_catalog.pg_depend d JOIN pg_catalog.pg_attrdef f ON f.oid = d.objid
             WHERE d.classid = 'pg_catalog.pg_attrdef'::regclass AND d.refclassid = 'pg_catalog.pg_class'::regclass
           ) AS u(sequence, relation, attnum)
      JOIN pg_catalog.pg_sequence s ON s.seqrelid = u.sequence
      JOIN pg_catalog.pg_class c ON c.oid = u.relation
      JOIN pg_catalog.pg_attribute a ON a.attrelid = u.relation AND a.attnum = u.attnum
      JOIN pg_catalog.pg_type t ON t.oid = a.atttypid;

-- How each sequence counts on this node. All of it grows: a descending sequence is its mirror image, in numeric, so that
-- nothing overflows. Up to fit a number can be stored wherever it may go: what no column names may go into an integer.
CREATE OR REPLACE VIEW synapse.counting AS
    SELECT s.seqrelid AS sequence, d.sign, abs(s.seqincrement::numeric) AS step, d.sign * s.seqstart::numeric AS start,
           CASE WHEN d.sign > 0 THEN s.seqmin ELSE -s.seqmax::numeric END AS low,
           least(CASE WHEN d.sign > 0 THEN s.seqmax ELSE -s.seqmin::numeric END, u.fit) AS high,
           coalesce(u.fit, 2147483647) AS fit, u.fit IS NOT NULL AS used, s.seqcycle AS cycle,
           v.ordinal, v.max_nodes AS nodes, v.strided
      FROM pg_catalog.pg_sequence s
      JOIN pg_catalog.pg_class c ON c.oid = s.seqrelid
      JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
     CROSS JOIN synapse.node v
     CROSS JOIN LATERAL (SELECT sign(s.seqincrement)::integer AS sign) d
     CROSS JOIN LATERAL (SELECT min(coalesce(r.most, 2147483647))::numeric AS fit FROM synapse.numbered r
                          WHERE r.sequence = s.seqrelid) u
     WHERE c.relpersistence = 'p' AND NOT synapse.is_local_schema(n.nspname);

-- The numbers of a sequence are cut into windows, which belong to the nodes in turn. A window holds a power of ten: such that
-- every node has one, above 10^7 such that every node has ten, and 10^12 at most. What is left at the end is cut the same way
-- into smaller ones, and windows of less than a hundred steps belong to nobody. Beyond fit the cuts start anew.
--
-- Answers the first window of this node that reaches p_from; nulls when there is none.
CREATE OR REPLACE FUNCTION synapse.own_window(p_of synapse.counting, p_from numeric, OUT low numeric, OUT high numeric)
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_start numeric := p_of.low;
    v_end   numeric;
    v_room  numeric;
    v_size  numeric;
    v_count numeric;
    v_index numeric;
BEGIN
    FOREACH v_end IN ARRAY ARRAY[least(p_of.fit, p_of.high), p_of.high] LOOP
        LOOP
            v_room := v_end - v_start + 1;
            EXIT WHEN v_room < p_of.nodes;
            v_size := least(('1' || repeat('0', length(div(v_room, p_of.nodes)::text) - 1))::numeric, 1000000000000);
            IF v_size > 10000000 AND 10 * p_of.nodes * v_size > v_room THEN
                v_size := div(v_size, 10);
            END IF;
            EXIT WHEN v_size < 100 * p_of.step;
            v_count := div(v_room, p_of.nodes * v_size) * p_of.nodes;
            v_index := div(greatest(p_from - v_start, 0), v_size);
            v_index := v_index + mod(p_of.ordinal - mod(v_index, p_of.nodes) + p_of.nodes, p_of.nodes);
            IF v_index < v_count THEN
                low := v_start + v_index * v_size;
                high := low + v_size - 1;
                RETURN;
            END IF;
            v_start := v_start + v_count * v_size;
        END LOOP;
        v_start := greatest(v_start, v_end + 1);
    END LOOP;
END $$;

-- How far a sequence may count unseen, and how far ahead numbers must be free: ten thousand steps, less in a small window.
CREATE OR REPLACE FUNCTION synapse.stretch(p_of synapse.counting, p_size numeric) RETURNS numeric
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$ SELECT least(10000 * p_of.step, div(p_size, 10)) $$;

-- The greatest number from p_from to p_to that stands in a column of the sequence; null when there is none.
CREATE OR REPLACE FUNCTION synapse.taken(p_of synapse.counting, p_from numeric, p_to numeric) RETURNS numeric
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_column record;
    v_found  numeric;
    v_taken  numeric;
BEGIN
    FOR v_column IN SELECT DISTINCT relation::regclass, name, least(p_to, most) AS upto FROM synapse.numbered
                     WHERE sequence = p_of.sequence AND indexed AND NOT partition AND most >= p_from LOOP
        EXECUTE format(CASE WHEN p_of.sign > 0 THEN 'SELECT max(%1$I) FROM %2$s WHERE %1$I BETWEEN %3$s AND %4$s'
                            ELSE 'SELECT -min(%1$I)::numeric FROM %2$s WHERE %1$I BETWEEN %4$s AND %3$s' END,
                       v_column.name, v_column.relation, p_of.sign * p_from, p_of.sign * v_column.upto) INTO v_found;
        v_taken := greatest(v_taken, v_found);
    END LOOP;
    RETURN v_taken;
END $$;

-- The first number from p_from on at which this node can go on: nothing that others brought stands in its way, and the window
-- does not end soon, unless it is the last. Null when there is none. A window of which nothing is noted is asked as a whole.
CREATE OR REPLACE FUNCTION synapse.next_free(p_of synapse.counting, p_from numeric, p_whole boolean) RETURNS numeric
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_from   numeric := p_from;
    v_whole  boolean := p_whole;
    v_window record;
    v_ahead  numeric := 0;
    v_taken  numeric;
BEGIN
    LOOP
        v_window := synapse.own_window(p_of, v_from);
        IF v_window.low IS NULL THEN
            RETURN NULL;
        END IF;
        v_ahead := greatest(v_ahead, synapse.stretch(p_of, v_window.high - v_window.low + 1));
        IF v_window.low > v_from THEN
            v_from := v_window.low + mod(mod(p_of.start - v_window.low, p_of.step) + p_of.step, p_of.step);
            v_whole := true;
        END IF;
        IF v_from > v_window.high - div(v_window.high - v_window.low, 10)
           AND (v_from > v_window.high OR (synapse.own_window(p_of, v_window.high + 1)).low IS NOT NULL) THEN
            v_from := v_window.high + 1;
            CONTINUE;
        END IF;
        v_taken := synapse.taken(p_of, v_from, CASE WHEN v_whole THEN v_window.high ELSE v_from + 2 * v_ahead END);
        IF v_taken IS NULL THEN
            RETURN v_from;
        END IF;
        -- A whole step beyond: Hibernate takes the numbers before the one that it draws.
        v_taken := v_taken + CASE WHEN v_whole THEN v_ahead ELSE 0 END;
        v_from := v_from + p_of.step * div(v_taken - v_from + 2 * p_of.step - 1, p_of.step);
        v_ahead := 2 * v_ahead;
    END LOOP;
END $$;

-- From where on a sequence that stands at p_last has to look for its next number.
CREATE OR REPLACE FUNCTION synapse.resume_at(
    p_of synapse.counting, p_noted synapse.reserved, p_last bigint, p_called boolean,
    OUT own boolean, OUT next numeric, OUT from_there numeric, OUT whole boolean)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_at      numeric := p_of.sign * p_last::numeric;
    v_restart boolean := NOT p_called AND v_at = p_of.start;
    v_reached numeric := CASE WHEN p_of.sign > 0 THEN p_noted.high ELSE -p_noted.low::numeric END;
    v_first   record;
BEGIN
    next := v_at + CASE WHEN p_called THEN p_of.step ELSE 0 END;
    IF next > p_of.high AND p_of.cycle THEN
        next := p_of.low;
    END IF;
    v_first := synapse.own_window(p_of, p_of.start);
    -- Where nodes have counted in steps, nobody takes the window of START.
    IF p_of.strided AND v_first.low <= p_of.start AND next <= v_first.high THEN
        own := false;
        from_there := v_first.high + 1;
    ELSE
        own := coalesce((synapse.own_window(p_of, next)).low <= next, false);
    END IF;
    IF own THEN
        from_there := next;
        whole := false;
        RETURN;
    END IF;
    -- What is noted may be of another place among the nodes, and a sequence that was restarted begins anew.
    IF v_restart OR coalesce((synapse.own_window(p_of, v_reached)).low > v_reached, true) THEN
        v_reached := NULL;
    END IF;
    whole := v_reached IS NULL;
    from_there := greatest(from_there, CASE
        WHEN v_restart THEN p_of.start
        WHEN p_noted.sequence IS NULL THEN next
        -- A number that was set may be any node's, as the greatest of a column is; what no column names is believed.
        WHEN p_of.used THEN greatest(coalesce(v_reached + p_of.step, p_of.start), p_of.sign * p_noted.floor::numeric)
        ELSE greatest(v_reached + p_of.step, p_of.sign * p_noted.floor::numeric, next) END);
END $$;

-- Notes where a sequence counts: what it may reach before it is looked at again, and up to where nothing stands in its way. Both
-- stay as they are while it keeps within them.
CREATE OR REPLACE FUNCTION synapse.note_position(
    p_of synapse.counting, p_noted synapse.reserved, p_at numeric, p_state text, p_floor bigint) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_window  record := synapse.own_window(p_of, p_at + p_of.step);
    v_tenth   numeric := div(v_window.high - v_window.low, 10);
    v_reached numeric := CASE WHEN p_of.sign > 0 THEN p_noted.high ELSE -p_noted.low::numeric END;
    v_ahead   numeric := synapse.stretch(p_of, v_window.high - v_window.low + 1);
    v_low     numeric := p_at;
    v_high    numeric;
    v_free    numeric;
BEGIN
    IF p_state IN ('own', 'cached') THEN
        IF p_state = p_noted.state AND p_noted.ordinal = p_of.ordinal
           AND p_of.sign * p_at BETWEEN p_noted.low AND p_noted.high THEN
            RETURN;
        END IF;
        IF v_reached BETWEEN v_window.low AND p_at THEN
            v_ahead := greatest(v_ahead, least(4 * (p_at - v_reached), v_tenth)); -- it is fast
        END IF;
        v_high := p_at + v_ahead;
        IF v_reached BETWEEN v_high AND v_window.high THEN
            v_high := v_reached;
        END IF;
        -- Near its end the window is left, if there is another.
        v_high := CASE WHEN p_at >= v_window.high - v_tenth THEN v_window.high ELSE least(v_high, v_window.high - v_tenth) END;
        v_free := least(v_high + v_ahead, v_window.high);
    ELSE
        v_high := p_of.high;
        v_free := p_at;
    END IF;
    INSERT INTO synapse.reserved AS r (sequence, ordinal, low, high, free, state, floor)
    VALUES (p_of.sequence, p_of.ordinal,
            greatest(least(p_of.sign * v_low, p_of.sign * v_high), -9223372036854775808),
            least(greatest(p_of.sign * v_low, p_of.sign * v_high), 9223372036854775807), p_of.sign * v_free, p_state, p_floor)
    ON CONFLICT (sequence) DO UPDATE SET ordinal = excluded.ordinal, low = excluded.low, high = excluded.high,
                                         free = excluded.free, state = excluded.state;
END $$;

-- The first number of this node that lies well beyond p_at, where nodes may still count in steps; null when there is none.
CREATE OR REPLACE FUNCTION synapse.beyond_strides(p_of synapse.counting, p_at numeric) RETURNS numeric
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_window record := synapse.own_window(p_of, p_at);
    v_from   numeric := p_at + div(v_window.high - v_window.low, 2);
BEGIN
    IF v_from IS NULL THEN
        RETURN NULL;
    END IF;
    v_window := synapse.own_window(p_of, v_from);
    IF v_window.low <= v_from THEN
        v_window := synapse.own_window(p_of, v_window.high + 1);
    END IF;
    RETURN v_window.low;
END $$;

-- Gives a sequence back what its owner wrote, if version 0.1.0 made its step wider; what he has altered since stays. Other nodes
-- may still count in steps near where it stands: it goes on in a window that begins well beyond.
CREATE OR REPLACE FUNCTION synapse.end_stride(p_sequence oid) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_now    pg_sequence;
    v_noted  synapse.sequences;
    v_of     synapse.counting;
    v_last   bigint;
BEGIN
    SELECT * INTO v_noted FROM synapse.sequences WHERE sequence = p_sequence;
    SELECT * INTO v_now FROM pg_sequence WHERE seqrelid = v_noted.sequence;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    EXECUTE format('ALTER SEQUENCE %s INCREMENT BY %s MINVALUE %s MAXVALUE %s START WITH %s', p_sequence::regclass,
        CASE WHEN v_now.seqincrement = v_noted.our_increment THEN v_noted.increment ELSE v_now.seqincrement END,
        CASE WHEN v_now.seqmin = v_noted.our_min THEN v_noted.min ELSE v_now.seqmin END,
        CASE WHEN v_now.seqmax = v_noted.our_max THEN v_noted.max ELSE v_now.seqmax END,
        CASE WHEN v_now.seqstart = v_noted.our_start THEN v_noted.start ELSE v_now.seqstart END);
    DELETE FROM synapse.sequences WHERE sequence = p_sequence;
    SELECT * INTO v_of FROM synapse.counting WHERE sequence = p_sequence;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    EXECUTE format('SELECT last_value FROM %s', p_sequence::regclass) INTO v_last;
    INSERT INTO synapse.reserved (sequence, ordinal, low, high, free, state, floor)
    VALUES (p_sequence, v_of.ordinal, v_last, v_last, v_last, 'strided',
            coalesce(v_of.sign * (synapse.beyond_strides(v_of, v_of.sign * v_last::numeric) - 1), v_last))
    ON CONFLICT (sequence) DO UPDATE SET low = excluded.low, high = excluded.high, free = excluded.free,
                                         state = excluded.state, floor = excluded.floor;
END $$;

-- Has a sequence go on at p_next, and notes it.
CREATE OR REPLACE FUNCTION synapse.move_sequence(p_of synapse.counting, p_next numeric, p_state text, p_floor bigint) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    -- As handed out: one that was never called looks as if it had been restarted.
    IF p_next - p_of.step >= p_of.low THEN
        PERFORM setval(p_of.sequence::regclass, (p_of.sign * (p_next - p_of.step))::bigint, true);
    ELSE
        PERFORM setval(p_of.sequence::regclass, (p_of.sign * p_next)::bigint, false);
    END IF;
    PERFORM synapse.note_position(p_of, NULL, p_next - p_of.step, p_state, p_floor);
END $$;

-- Puts a sequence into a window of this node, beyond all that was handed out there. Its definition stays. Answers 'disjoint' when
-- it was moved, 'exhausted' when no number is left that is this node's alone, 'too_narrow' when there never was one, else null.
--
-- With p_lock it is moved under the lock that nextval waits for, and sessions forget what they hold in their caches. Without, it is
-- moved only out of other nodes' windows: what it hands out there meanwhile counts for nothing here.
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
    PERFORM synapse.end_stride(p_sequence);
    SELECT * INTO v_of FROM synapse.counting WHERE sequence = p_sequence;
    IF NOT FOUND THEN
        RETURN NULL;
    END IF;
    FOR v_round IN 1..2 LOOP
        SELECT * INTO v_noted FROM synapse.reserved WHERE sequence = p_sequence;
        EXECUTE format('SELECT last_value, is_called FROM %s', p_sequence::regclass) INTO v_last, v_called;
        v_begin := synapse.resume_at(v_of, v_noted, v_last, v_called);
        v_next := synapse.next_free(v_of, v_begin.from_there, v_begin.whole);
        IF v_next IS NULL AND v_of.cycle THEN
            v_next := synapse.next_free(v_of, v_of.low, true);
        END IF;
        IF v_begin.own AND v_next <> v_begin.next THEN
            -- Up to here numbers are its own: rows came meanwhile.
            EXECUTE format('SELECT last_value FROM %s', p_sequence::regclass) INTO v_last;
            IF v_next - v_of.step <= v_of.sign * v_last::numeric THEN
                v_next := v_begin.next;
            END IF;
        END IF;
        IF v_next IS NULL THEN
            v_state := CASE WHEN (synapse.own_window(v_of, v_of.low)).low IS NULL THEN 'too_narrow' ELSE 'exhausted' END;
            PERFORM synapse.note_position(v_of, v_noted, v_of.sign * v_last::numeric, v_state, NULL);
            RETURN v_state;
        END IF;
        IF v_next = v_begin.next AND (v_round = 2 OR v_noted.state IS DISTINCT FROM 'cached') THEN
            PERFORM synapse.note_position(v_of, v_noted, v_next - v_of.step, 'own', CASE WHEN v_called THEN v_last END);
            RETURN NULL;
        END IF;
        EXIT WHEN v_round = 2 OR NOT p_lock;
        EXECUTE format('ALTER SEQUENCE %s INCREMENT BY %s', p_sequence::regclass, v_of.sign * v_of.step);
    END LOOP;
    IF v_begin.own AND NOT p_lock THEN
        RETURN NULL;
    END IF;

    PERFORM synapse.move_sequence(v_of, v_next,
        CASE WHEN p_lock OR (SELECT seqcache = 1 FROM pg_sequence WHERE seqrelid = p_sequence) THEN 'own' ELSE 'cached' END,
        CASE WHEN v_called THEN v_last END);
    RETURN 'disjoint';
END $$;

CREATE OR REPLACE FUNCTION synapse.adopt_sequence(p_sequence oid) RETURNS text
LANGUAGE sql SET search_path = pg_catalog, pg_temp
AS $$ SELECT synapse.place_sequence(p_sequence, true) $$;

-- Which of the next p_count sequences after p_after have to be placed. The last row has the last that was looked at.
CREATE OR REPLACE FUNCTION synapse.stray_sequences(p_after oid, p_count integer) RETURNS TABLE (looked oid, strays boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_hashjoin = off SET enable_mergejoin = off
AS $$
DECLARE
    v_row record;
BEGIN
    FOR v_row IN
        SELECT s.seqrelid, CASE
                   WHEN c.relpersistence <> 'p' OR c.relnamespace = 'synapse'::regnamespace THEN false
                   WHEN r.state IS NULL OR r.state = 'cached' THEN true
                   ELSE coalesce(pg_sequence_last_value(s.seqrelid), s.seqstart) NOT BETWEEN r.low AND r.high END AS strays
          FROM (SELECT * FROM pg_sequence WHERE seqrelid > p_after ORDER BY seqrelid LIMIT p_count) s
          JOIN pg_class c ON c.oid = s.seqrelid LEFT JOIN synapse.reserved r ON r.sequence = s.seqrelid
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

-- Which sequences that number the rows of a table have to be placed: they stand in another node's window, or numbers that others
-- brought stand before them.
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
        SELECT DISTINCT n.sequence, n.name, n.most, n.indexed, r.low, r.high, r.free, s.seqincrement > 0 AS grows,
                        s.seqstart::numeric - s.seqincrement AS before_start
          FROM synapse.numbered n JOIN synapse.reserved r ON r.sequence = n.sequence AND r.state = 'own'
          JOIN pg_sequence s ON s.seqrelid = n.sequence
         WHERE n.relation = v_root
    LOOP
        v_taken := NULL;
        IF v_row.indexed THEN
            EXECUTE format('SELECT %1$s(%2$I) FROM %3$s WHERE %2$I BETWEEN %4$s AND %5$s',
                           CASE WHEN v_row.grows THEN 'max' ELSE 'min' END, v_row.name, p_table::regclass,
                           least(v_row.low, v_row.free), least(greatest(v_row.high, v_row.free), v_row.most)) INTO v_taken;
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
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '50ms' SET synapse.adopting = 'on'
AS $$
BEGIN
    RETURN synapse.place_sequence(p_sequence, true);
EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
    RETURN synapse.place_sequence(p_sequence, false);
END $$;

-- What a node that is filled from this one has to know of its sequences: up to where numbers are of before there were windows, and
-- how far those have come that no column names. The first row says whether nodes have counted in steps.
CREATE OR REPLACE FUNCTION synapse.drawn_sequences() RETURNS TABLE (schema_name text, sequence_name text, last bigint)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT 'synapse', 'strided', strided::integer FROM synapse.node
    UNION ALL SELECT n.nspname, c.relname,
                     coalesce(CASE WHEN s.used THEN r.floor ELSE pg_sequence_last_value(s.sequence) END, (s.sign * s.start)::bigint)
      FROM synapse.counting s JOIN pg_class c ON c.oid = s.sequence JOIN pg_namespace n ON n.oid = c.relnamespace
      LEFT JOIN synapse.reserved r ON r.sequence = s.sequence
$$;

-- Takes a sequence beyond what another node says of it, and beyond what stands in its window now: a node of this place may have
-- been there before. Where no column tells, all of that window is left out.
CREATE OR REPLACE FUNCTION synapse.pass_sequence(p_schema text, p_name text, p_last bigint, p_strided boolean) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET synapse.adopting = 'on'
AS $$
DECLARE
    v_of     synapse.counting;
    v_noted  synapse.reserved;
    v_last   bigint;
    v_called boolean;
    v_at     numeric;
    v_next   numeric;
BEGIN
    SELECT s.* INTO v_of FROM synapse.counting s JOIN pg_class c ON c.oid = s.sequence JOIN pg_namespace n ON n.oid = c.relnamespace
     WHERE n.nspname = p_schema::name AND c.relname = p_name::name;
    SELECT * INTO v_noted FROM synapse.reserved WHERE sequence = v_of.sequence;
    IF NOT FOUND OR v_noted.state NOT IN ('own', 'cached') THEN
        RETURN NULL;
    END IF;
    EXECUTE format('ALTER SEQUENCE %s INCREMENT BY %s', v_of.sequence::regclass, v_of.sign * v_of.step);
    EXECUTE format('SELECT last_value, is_called FROM %s', v_of.sequence::regclass) INTO v_last, v_called;
    v_next := v_of.sign * v_last::numeric + CASE WHEN v_called THEN v_of.step ELSE 0 END;
    v_at := v_of.sign * p_last::numeric;
    IF p_strided THEN
        v_at := coalesce(synapse.beyond_strides(v_of, v_at) - 1, v_at);
    ELSIF NOT v_of.used AND v_last IN (v_noted.low, v_noted.high) THEN
        v_at := greatest(v_at, (synapse.own_window(v_of, v_at)).high);
    END IF;
    v_next := synapse.next_free(v_of, greatest(v_next, v_at + v_of.step), true);
    IF v_next IS NULL THEN
        RETURN NULL;
    END IF;
    PERFORM synapse.move_sequence(v_of, v_next, 'own', NULL);
    UPDATE synapse.reserved SET floor = v_of.sign * v_at WHERE sequence = v_of.sequence;
    RETURN 'disjoint';
END $$;

-- Gives a sequence up. It stands where it was before us if nothing was drawn since, else where it is, and in any case past the
-- greatest value of a column that it fills: that may be another node's.
CREATE OR REPLACE FUNCTION synapse.release_sequence(p_sequence oid) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_of     synapse.counting;
    v_noted  synapse.reserved;
    v_last   bigint;
    v_called boolean;
    v_taken  numeric;
BEGIN
    PERFORM synapse.end_stride(p_sequence);
    SELECT * INTO v_of FROM synapse.counting WHERE sequence = p_sequence;
    IF FOUND THEN
        DELETE FROM synapse.reserved WHERE sequence = p_sequence RETURNING * INTO v_noted;
        EXECUTE format('SELECT last_value, is_called FROM %s', p_sequence::regclass) INTO v_last, v_called;
        IF v_noted.state = 'own' AND v_last = (CASE WHEN v_of.sign > 0 THEN v_noted.low ELSE v_noted.high END) THEN
            v_called := v_noted.floor IS NOT NULL;
            v_last := coalesce(v_noted.floor, (v_of.sign * v_of.start)::bigint);
        END IF;
        IF NOT v_of.cycle THEN
            v_taken := synapse.taken(v_of, greatest(v_of.sign * v_last::numeric, v_of.low), v_of.high);
        END IF;
        PERFORM setval(p_sequence::regclass, coalesce((v_of.sign * v_taken)::bigint, v_last), v_called OR v_taken IS NOT NULL);
    END IF;
    RETURN 'released';
END $$;
