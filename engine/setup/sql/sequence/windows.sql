-- Every node counts in windows of its own. A sequence stays as its owner defined it; only its position is moved. What
-- is written here is the one place where that is decided; docs/internals/decisions/0017-sequences.md says why.

-- Of version 0.1.0.
DROP FUNCTION IF EXISTS synapse.stride(bigint, bigint, bigint, bigint, boolean, bigint, boolean, integer, integer);
DROP FUNCTION IF EXISTS synapse.taken(synapse.counting, numeric, numeric);

-- Which columns take their numbers from which sequence: its owner, and those that have it as their default. An index
-- that begins with the column makes it cheap to ask which numbers it has. A column may be named twice.
DO $$ BEGIN PERFORM synapse.define_view('synapse.numbered', $view$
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
      JOIN pg_catalog.pg_type t ON t.oid = a.atttypid
$view$); END $$;

CREATE OR REPLACE FUNCTION synapse.is_unique(p_table oid, p_column name) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN EXISTS (SELECT FROM pg_index JOIN pg_attribute ON (attrelid, attnum) = (indrelid, indkey[0])
                    WHERE (indrelid, attname, indnkeyatts) = (p_table, p_column, 1) AND indisunique);
END $$;

-- Whether this node's daemon is the writer, and reserves numbers. Its session holds the lock, so a crash ends that.
CREATE OR REPLACE FUNCTION synapse.is_writer() RETURNS boolean
LANGUAGE sql
AS $$
    SELECT CASE WHEN pg_catalog.pg_try_advisory_lock_shared({lock writer})
                THEN pg_catalog.pg_advisory_unlock_shared({lock writer})
                     AND coalesce(pg_catalog.current_setting('synapse.writing', true) = 'on', false)
                ELSE true END
$$;

-- Where the first window ends, which only the writers of the cell main draw from. It has three quarters of an integer,
-- half of a smaller range, and 10^12 numbers at most. A range that is too small to divide is all theirs.
CREATE OR REPLACE FUNCTION synapse.writers_end(p_start numeric, p_step numeric,
                                               p_fit numeric, p_high numeric, p_nodes integer)
RETURNS numeric
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_room numeric := CASE WHEN p_start <= p_fit THEN least(p_fit, p_high) ELSE p_high END - p_start + 1;
    v_size numeric := least(trunc(v_room * CASE WHEN v_room < 2000000000 THEN 0.5 ELSE 0.75 END), 1000000000000);
BEGIN
    RETURN p_start - 1
           + CASE WHEN v_room < 100 * p_step * p_nodes THEN v_room ELSE trunc(v_size, 2 - length(v_size::text)) END;
END $$;

-- How each sequence counts on this node. All of it grows: a descending sequence is its mirror image, in numeric,
-- so that nothing overflows. Up to fit a number can be stored wherever it may go: what no column names may go
-- into an integer.
DO $$ BEGIN PERFORM synapse.define_view('synapse.counting', $view$
    SELECT s.seqrelid AS sequence, d.sign, abs(s.seqincrement::numeric) AS step, d.sign * s.seqstart::numeric AS start,
           CASE WHEN d.sign > 0 THEN s.seqmin ELSE -s.seqmax::numeric END AS low,
           least(CASE WHEN d.sign > 0 THEN s.seqmax ELSE -s.seqmin::numeric END, u.fit) AS high,
           coalesce(u.fit, 2147483647) AS fit, u.fit IS NOT NULL AS used, s.seqcycle AS cycle,
           CASE WHEN w.writes THEN v.writer_place ELSE v.ordinal END AS ordinal,
           v.max_nodes AS nodes, v.strided, w.writes,
           CASE WHEN coalesce(k.counts <> 'alone', v.writer_place IS NOT NULL)
                THEN synapse.writers_end(
                         d.sign * s.seqstart::numeric, abs(s.seqincrement::numeric), coalesce(u.fit, 2147483647),
                         least(CASE WHEN d.sign > 0 THEN s.seqmax ELSE -s.seqmin::numeric END, u.fit),
                         v.max_nodes) END AS writers_end,
           CASE WHEN s.seqcycle THEN NOT EXISTS (
                    SELECT FROM synapse.numbered r
                     WHERE r.sequence = s.seqrelid AND synapse.is_unique(r.relation, r.name))
                ELSE false END AS is_shared,
           v.cell = 'main' AS in_main
      FROM pg_catalog.pg_sequence s
      JOIN pg_catalog.pg_class c ON c.oid = s.seqrelid
      JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
      CROSS JOIN synapse.node v
      LEFT JOIN synapse.reserved k ON k.sequence = s.seqrelid
      CROSS JOIN LATERAL (SELECT coalesce(k.counts = 'cluster', v.writer_place IS NOT NULL)
                                 AND synapse.is_writer() AS writes) w
      CROSS JOIN LATERAL (SELECT sign(s.seqincrement)::integer AS sign) d
      CROSS JOIN LATERAL (SELECT min(coalesce(r.most, 2147483647))::numeric AS fit
                            FROM synapse.numbered r
                           WHERE r.sequence = s.seqrelid) u
     WHERE c.relpersistence = 'p' AND NOT synapse.is_local_schema(n.nspname)
$view$); END $$;

-- The numbers of a sequence are cut into windows, which belong to the nodes in turn. A window holds a power of ten:
-- such that every node has one, above 10^7 such that every node has ten, and 10^12 at most. What is left at the end is
-- cut the same way into smaller ones, and windows of less than a hundred steps belong to nobody.
-- Beyond fit, the division into windows starts again.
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
    -- Numbers of a CYCLE come again anyway, unless they are keys. With a part of them, they would come too soon.
    v_end := CASE WHEN p_of.is_shared THEN p_of.high ELSE p_of.writers_end END;
    IF p_of.writes AND (p_of.in_main OR p_of.is_shared) AND p_from <= v_end THEN
        low := p_of.low;
        high := v_end;
        RETURN;
    END IF;
    p_from := greatest(p_from, p_of.writers_end + 1);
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
                low := greatest(low, p_of.writers_end + 1);
                RETURN;
            END IF;
            v_start := v_start + v_count * v_size;
        END LOOP;
        v_start := greatest(v_start, v_end + 1);
    END LOOP;
END $$;

-- How far a sequence may count unseen, and how far ahead numbers must be free: ten thousand steps, less in
-- a small window.
CREATE OR REPLACE FUNCTION synapse.stretch(p_of synapse.counting, p_size numeric) RETURNS numeric
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$ SELECT least(10000 * p_of.step, div(p_size, 10)) $$;

-- Whether a number in a column is meant to come again, as in invoices whose sequence restarts each year. The writers
-- have given it then, so it is no import. The id of a partitioned table cannot have a unique index of its own.
CREATE OR REPLACE FUNCTION synapse.may_repeat(p_sequence oid, p_table oid, p_column name, p_number numeric)
RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN (SELECT relkind <> 'p' FROM pg_class WHERE oid = p_table) AND NOT synapse.is_unique(p_table, p_column)
           AND EXISTS (SELECT FROM pg_sequence,
                                   (SELECT reached FROM synapse.reserved WHERE sequence = p_sequence
                                    UNION ALL
                                    SELECT upto FROM synapse.drawn
                                     WHERE (sequence, place) = (p_sequence, -1)) AS given (upto)
                        WHERE seqrelid = p_sequence AND sign(seqincrement::numeric) * (upto - p_number) >= 0);
END $$;

-- The greatest number from p_from to p_to that stands in a column of the sequence; null when there is none.
-- With p_scan also in one without an index.
CREATE OR REPLACE FUNCTION synapse.taken(p_of synapse.counting, p_from numeric, p_to numeric, p_scan boolean)
RETURNS numeric
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_column record;
    v_found  numeric;
    v_taken  numeric;
BEGIN
    FOR v_column IN SELECT DISTINCT relation::regclass, name, least(p_to, most) AS upto
                      FROM synapse.numbered
                     WHERE sequence = p_of.sequence
                       AND (indexed OR p_scan AND (SELECT relkind IN ('r', 'p') FROM pg_class WHERE oid = relation))
                       AND NOT partition AND most >= p_from LOOP
        EXECUTE format(CASE WHEN p_of.sign > 0 THEN 'SELECT max(%1$I) FROM %2$s WHERE %1$I BETWEEN %3$s AND %4$s'
                            ELSE 'SELECT -min(%1$I)::numeric FROM %2$s WHERE %1$I BETWEEN %4$s AND %3$s' END,
                       v_column.name, v_column.relation, p_of.sign * p_from, p_of.sign * v_column.upto) INTO v_found;
        CONTINUE WHEN p_of.writes
                      AND synapse.may_repeat(p_of.sequence, v_column.relation, v_column.name, p_of.sign * v_found);
        v_taken := greatest(v_taken, v_found);
    END LOOP;
    RETURN v_taken;
END $$;

CREATE OR REPLACE FUNCTION synapse.last_row_ahead(p_of synapse.counting, p_at numeric) RETURNS bigint
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    p_of.writes := false;
    RETURN p_of.sign * synapse.taken(p_of, p_at + 1, p_of.writers_end, false);
END $$;

-- The first number from p_from on at which this node can go on: nothing that others brought stands in its way, and the
-- window does not end soon, unless it is the last. Null when there is none.
-- A window of which nothing is noted is asked as a whole.
CREATE OR REPLACE FUNCTION synapse.next_free(p_of synapse.counting, p_from numeric, p_whole boolean) RETURNS numeric
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_from   numeric := p_from;
    v_whole  boolean := p_whole;
    v_window record;
    v_ahead  numeric := 0;
    v_taken  numeric;
    -- What an earlier node of this place has drawn.
    v_before numeric :=
        p_of.sign * (SELECT upto::numeric FROM synapse.drawn WHERE (sequence, place) = (p_of.sequence, p_of.ordinal));
BEGIN
    IF v_from <= v_before AND NOT (p_of.writes AND p_of.in_main AND v_from <= p_of.writers_end)
       AND NOT p_of.cycle AND v_before < p_of.high THEN
        v_from := v_from + p_of.step * (div(v_before - v_from, p_of.step) + 1);
    END IF;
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
        v_taken := synapse.taken(p_of, v_from,
                                 CASE WHEN v_whole THEN v_window.high ELSE v_from + 2 * v_ahead END, false);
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
    IF p_of.strided AND p_of.writers_end IS NULL AND v_first.low <= p_of.start AND next <= v_first.high THEN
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
        WHEN p_of.writes THEN greatest(v_reached + p_of.step, next)
        -- A number that was set may be any node's, as the greatest of a column is; what no column names is believed.
        WHEN p_of.used THEN greatest(coalesce(v_reached + p_of.step, p_of.start), p_of.sign * p_noted.floor::numeric)
        ELSE greatest(v_reached + p_of.step, p_of.sign * p_noted.floor::numeric, next) END);
END $$;

-- Notes where a sequence counts: what it may reach before it is looked at again, and up to where nothing stands in its
-- way. Both stay as they are while it keeps within them.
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
    v_counts  text := CASE WHEN p_of.writes THEN 'cluster' WHEN p_of.writers_end IS NULL THEN 'alone' ELSE 'node' END;
    v_bounds  numrange;
BEGIN
    IF p_state IN ('own', 'cached') THEN
        v_bounds := CASE WHEN p_of.sign > 0 THEN numrange(v_window.low - p_of.step, v_window.high - p_of.step, '[]')
                         ELSE numrange(p_of.step - v_window.high, p_of.step - v_window.low, '[]') END;
        IF (p_state, p_of.ordinal, v_counts, v_bounds)
           = (p_noted.state, p_noted.ordinal, p_noted.counts, p_noted.bounds)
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
        v_high := CASE WHEN p_at >= v_window.high - v_tenth THEN v_window.high
                       ELSE least(v_high, v_window.high - v_tenth) END;
        v_free := least(v_high + v_ahead, v_window.high);
    ELSE
        v_high := p_of.high;
        v_free := p_at;
    END IF;
    INSERT INTO synapse.reserved AS r (sequence, ordinal, low, high, free, state, floor, counts, bounds)
    VALUES (p_of.sequence, p_of.ordinal, greatest(least(p_of.sign * v_low, p_of.sign * v_high), -9223372036854775808),
            least(greatest(p_of.sign * v_low, p_of.sign * v_high), 9223372036854775807),
            p_of.sign * v_free, p_state, p_floor, v_counts, v_bounds)
    ON CONFLICT (sequence) DO UPDATE
       SET ordinal = excluded.ordinal, low = excluded.low, high = excluded.high,
           free = excluded.free, state = excluded.state, counts = v_counts, bounds = v_bounds;
END $$;

-- The first number of this node that lies well beyond p_at, where nodes may still count in steps; null when
-- there is none.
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

-- Gives a sequence back what its owner wrote, if version 0.1.0 made its step wider; what he has altered since stays.
-- Other nodes may still count in steps near where it stands: it goes on in a window that begins well beyond.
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
    PERFORM synapse.alter_sequence(p_sequence, format('INCREMENT BY %s MINVALUE %s MAXVALUE %s START WITH %s',
        CASE WHEN v_now.seqincrement = v_noted.our_increment THEN v_noted.increment ELSE v_now.seqincrement END,
        CASE WHEN v_now.seqmin = v_noted.our_min THEN v_noted.min ELSE v_now.seqmin END,
        CASE WHEN v_now.seqmax = v_noted.our_max THEN v_noted.max ELSE v_now.seqmax END,
        CASE WHEN v_now.seqstart = v_noted.our_start THEN v_noted.start ELSE v_now.seqstart END));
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
