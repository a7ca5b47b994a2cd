-- The sequences of a node that joins, and of one that leaves.

-- What a node that is filled from this one has to know of its sequences: up to where numbers are of before there were
-- windows, and how far those have come that no column names. The first row says whether nodes have counted in steps.
-- Further rows of the schema synapse have the writers' place, and the rows of synapse.drawn.
CREATE OR REPLACE FUNCTION synapse.drawn_sequences() RETURNS TABLE (schema_name text, sequence_name text, last bigint)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT 'synapse', 'strided', strided::integer FROM synapse.node
    UNION ALL
    SELECT n.nspname, c.relname,
           coalesce(CASE WHEN s.used OR r.counts <> 'alone' THEN r.floor ELSE pg_sequence_last_value(s.sequence) END,
                    (s.sign * s.start)::bigint)
      FROM synapse.counting s
      JOIN pg_class c ON c.oid = s.sequence
      JOIN pg_namespace n ON n.oid = c.relnamespace
      LEFT JOIN synapse.reserved r ON r.sequence = s.sequence
    UNION ALL SELECT 'synapse', 'writer', writer_place FROM synapse.node WHERE writer_place IS NOT NULL
    UNION ALL
    SELECT 'synapse', place || ' ' || sequence::text, upto FROM synapse.drawn JOIN pg_sequence ON seqrelid = sequence
$$;

-- Takes a sequence beyond what another node says of it, and beyond what stands in its window now: a node of this place
-- may have been there before. Where no column tells, all of that window is left out.
CREATE OR REPLACE FUNCTION synapse.pass_sequence(p_schema text, p_name text, p_last bigint, p_strided boolean)
RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET synapse.adopting = 'on'
AS $$
DECLARE
    v_of     synapse.counting;
    v_noted  synapse.reserved;
    v_last   bigint;
    v_called boolean;
    v_at     numeric;
    v_next   numeric;
    v_taken  numeric;
BEGIN
    SELECT s.* INTO v_of
      FROM synapse.counting s JOIN pg_class c ON c.oid = s.sequence JOIN pg_namespace n ON n.oid = c.relnamespace
     WHERE n.nspname = p_schema::name AND c.relname = p_name::name;
    SELECT * INTO v_noted FROM synapse.reserved WHERE sequence = v_of.sequence;
    IF NOT FOUND OR v_noted.state NOT IN ('own', 'cached') THEN
        RETURN NULL;
    END IF;
    PERFORM synapse.alter_sequence(v_of.sequence);
    EXECUTE format('SELECT last_value, is_called FROM %s', v_of.sequence::regclass) INTO v_last, v_called;
    v_next := v_of.sign * v_last::numeric + CASE WHEN v_called THEN v_of.step ELSE 0 END;
    v_at := v_of.sign * p_last::numeric;
    IF p_strided THEN
        v_at := coalesce(synapse.beyond_strides(v_of, v_at) - 1, v_at);
    ELSIF NOT v_of.used AND v_last IN (v_noted.low, v_noted.high) THEN
        v_at := greatest(v_at, (synapse.own_window(v_of, v_at)).high);
    END IF;
    v_next := synapse.next_free(v_of, greatest(v_next, v_at + v_of.step), true);
    -- The copy has read all rows, so a scan of those without an index is affordable.
    WHILE v_next IS NOT NULL LOOP
        v_taken := synapse.taken(v_of, v_next, (synapse.own_window(v_of, v_next)).high, true);
        EXIT WHEN v_taken IS NULL;
        v_next := synapse.next_free(v_of, v_next + v_of.step * (div(v_taken - v_next, v_of.step) + 2), true);
    END LOOP;
    IF v_next IS NULL THEN
        RETURN NULL;
    END IF;
    PERFORM synapse.move_sequence(v_of, v_next, 'own', NULL);
    UPDATE synapse.reserved SET floor = CASE WHEN p_strided THEN v_of.sign * v_at ELSE p_last END
     WHERE sequence = v_of.sequence;
    RETURN 'disjoint';
END $$;

-- Gives a sequence up. It stands where it was before us if nothing was drawn since, else where it is, and in any case
-- past the greatest value of a column that it fills: that may be another node's.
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
        SELECT * INTO v_last, v_called FROM synapse.read_sequence(p_sequence);
        IF v_noted.state = 'own' AND v_noted.counts <> 'cluster'
           AND v_last = (CASE WHEN v_of.sign > 0 THEN v_noted.low ELSE v_noted.high END) THEN
            v_called := v_noted.floor IS NOT NULL;
            v_last := coalesce(v_noted.floor, (v_of.sign * v_of.start)::bigint);
        END IF;
        IF NOT v_of.cycle THEN
            v_taken := synapse.taken(v_of, greatest(v_of.sign * v_last::numeric, v_of.low), v_of.high, false);
            v_taken := greatest(v_taken,
                                (SELECT v_of.sign * upto::numeric
                                   FROM synapse.drawn
                                  WHERE (sequence, place) = (p_sequence, -1) AND v_noted.counts = 'node'
                                    AND v_of.sign * upto::numeric BETWEEN v_of.sign * v_last::numeric AND v_of.high));
        END IF;
        PERFORM setval(p_sequence::regclass, coalesce((v_of.sign * v_taken)::bigint, v_last),
                       v_called OR v_taken IS NOT NULL);
    END IF;
    RETURN 'released';
END $$;
