-- A sequence passes the ids that stand before it in other cells, as it passes those of its own (windows.sql).
-- shard/map/src/ids.rs says when. Numbers grow, as in synapse.counting.

-- The sequences whose numbers can be looked up in a sharded table: those among p_tables, and those of its tables.
CREATE OR REPLACE FUNCTION synapse.sequences_of(p_tables oid[]) RETURNS SETOF text
LANGUAGE plpgsql STABLE SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
    v_root oid;
BEGIN
    FOR v_root IN SELECT DISTINCT coalesce(pg_partition_root(it)::oid, it) FROM unnest(p_tables) AS it LOOP
        RETURN QUERY
            SELECT sequence::regclass::text FROM synapse.numbered WHERE relation = v_root AND indexed
            UNION
            SELECT sequence::regclass::text
              FROM synapse.numbered n
             WHERE sequence = v_root AND indexed
               AND EXISTS (SELECT FROM synapse.kinds k WHERE k.relation = n.relation::regclass AND kind = 'sharded');
    END LOOP;
END $$;

-- For each sequence of this node: its next number, how far it looks ahead, and the end of its window.
CREATE OR REPLACE FUNCTION synapse.ids_ahead(p_names text[]) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET jit = off SET plan_cache_mode = force_generic_plan SET lock_timeout = '100ms'
AS $$
DECLARE
    v_of     synapse.counting;
    v_name   text;
    v_next   numeric;
    v_window record;
    v_all    jsonb := '[]';
BEGIN
    FOREACH v_name IN ARRAY p_names LOOP
        SELECT * INTO v_of FROM synapse.counting WHERE sequence = to_regclass(v_name) AND NOT cycle;
        CONTINUE WHEN NOT FOUND OR synapse.is_borrowed(v_of.sequence);
        v_next := v_of.sign * (synapse.position_of(v_of.sequence)).at::numeric + v_of.step;
        v_window := synapse.own_window(v_of, v_next);
        CONTINUE WHEN (v_window.low <= v_next) IS NOT TRUE;
        v_all := v_all || jsonb_build_object('name', v_name, 'next', v_next, 'high', v_window.high, 'ahead', greatest(
            2 * synapse.stretch(v_of, v_window.high - v_window.low + 1),
            (SELECT v_of.sign * free::numeric - v_next FROM synapse.reserved WHERE sequence = v_of.sequence)));
    END LOOP;
    RETURN v_all;
END $$;

-- The last id of the run that a sequence would meet in this cell from p_next on. A lone id far ahead belongs to no run.
CREATE OR REPLACE FUNCTION synapse.end_of_run(p_of synapse.counting, p_next numeric, p_ahead numeric, p_high numeric)
RETURNS numeric
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_open  oid[] := synapse.tables_of_claimants();
    v_taken numeric;
    v_last  numeric;
BEGIN
    WHILE p_next <= p_high LOOP
        v_taken := synapse.taken(p_of, p_next, least(p_next + p_ahead, p_high), false);
        IF v_taken IS NULL AND v_open <> '{}' THEN
            v_taken := synapse.claimed_id(p_of, v_open, p_next, least(p_next + p_ahead, p_high));
        END IF;
        EXIT WHEN v_taken IS NULL;
        v_last := v_taken;
        p_next := v_taken + 1;
        p_ahead := 2 * p_ahead;
    END LOOP;
    RETURN v_last;
END $$;

-- The same from where an ascending sequence stands.
CREATE OR REPLACE FUNCTION synapse.run_ahead(p_of synapse.counting) RETURNS bigint
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN synapse.end_of_run(p_of, (synapse.position_of(p_of.sequence)).at::numeric + 1, synapse.near(p_of),
                              p_of.high);
END $$;

-- Whether a row with this id must not get another with the same.
CREATE OR REPLACE FUNCTION synapse.must_pass(p_of synapse.counting, p_number numeric) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN EXISTS (SELECT FROM synapse.numbered
                    WHERE sequence = p_of.sequence AND indexed AND NOT partition
                      AND NOT (p_of.writes AND synapse.may_repeat(sequence, relation, name, p_of.sign * p_number)));
END $$;

-- In another cell: the last id of the run that each of those sequences would meet here.
CREATE OR REPLACE FUNCTION synapse.ids_met(p_ahead jsonb) RETURNS TABLE (name text, number text)
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET jit = off SET plan_cache_mode = force_generic_plan SET lock_timeout = '100ms'
AS $$
DECLARE
    v_of synapse.counting;
    r    record;
BEGIN
    FOR r IN SELECT * FROM jsonb_to_recordset(p_ahead) AS it (name text, next numeric, ahead numeric, high numeric) LOOP
        SELECT * INTO v_of FROM synapse.counting WHERE sequence = to_regclass(r.name);
        CONTINUE WHEN NOT FOUND;
        v_of.writes := false;
        name := r.name;
        number := synapse.end_of_run(v_of, r.next, r.ahead, r.high);
        CONTINUE WHEN number IS NULL;
        RETURN NEXT;
    END LOOP;
END $$;

-- Has a sequence go on beyond such an id, unless it has come there by itself.
CREATE OR REPLACE FUNCTION synapse.pass_id(p_name text, p_number numeric) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET lock_timeout = '50ms' SET synapse.adopting = 'on'
AS $$
DECLARE
    v_of synapse.counting;
    v_at numeric;
BEGIN
    SELECT * INTO v_of FROM synapse.counting WHERE sequence = to_regclass(p_name);
    FOR v_round IN 1 .. 2 * (FOUND AND synapse.must_pass(v_of, p_number))::integer LOOP
        v_at := v_of.sign * (synapse.position_of(v_of.sequence)).at::numeric;
        IF v_at >= p_number OR (synapse.own_window(v_of, v_at + v_of.step)).high < p_number THEN
            RETURN;
        ELSIF v_round = 1 THEN
            PERFORM synapse.alter_sequence(v_of.sequence);
        ELSE
            PERFORM synapse.set_position(
                        v_of, least(v_at + v_of.step * div(p_number - v_at + 2 * v_of.step - 1, v_of.step), v_of.high));
            PERFORM synapse.place_sequence(v_of.sequence, true);
        END IF;
    END LOOP;
END $$;
