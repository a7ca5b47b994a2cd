-- A materialized view of sharded tables (decision 44). An endpoint runs its query over all cells, and stages the rows.
-- The next REFRESH takes these: its rule has another query meanwhile. The peers get the rows with the statement.

-- Anybody can forge these notes. They count only for a view that the server lets the caller refresh.
CREATE OR REPLACE FUNCTION synapse.stage_rows(p_view regclass, p_rows text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM set_config('synapse.ddl_staged_view', p_view::oid::text, true),
            set_config('synapse.ddl_staged_rows', coalesce(p_rows, '{}'), true);
END $$;

-- A rule can only be given the tree of another one. So a view with the other query exists while the REFRESH runs.
CREATE OR REPLACE FUNCTION synapse.swap_query(p_view regclass, p_begins boolean) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET synapse.ddl = 'ignore' SET synapse.adopting = 'on'
SET session_replication_role = replica
AS $$
DECLARE
    v_other text := format('synapse.staged_%s', p_view::oid);
BEGIN
    IF p_begins THEN
        EXECUTE format('CREATE VIEW %s AS SELECT (it).* FROM (SELECT unnest(%s::%s[])) AS staged (it)',
                       v_other, 'current_setting(''synapse.ddl_staged_rows'')', p_view);
    ELSIF NOT EXISTS (SELECT FROM pg_event_trigger_ddl_commands() WHERE objid = p_view) THEN
        RAISE object_not_in_prerequisite_state USING MESSAGE = 'the staged rows belong to another materialized view';
    END IF;
    UPDATE pg_rewrite r SET ev_action = other.ev_action FROM pg_rewrite other
     WHERE (r.ev_class, other.ev_class) IN ((p_view, v_other::regclass), (v_other::regclass, p_view));
    -- Sessions then read the rule again.
    UPDATE pg_attribute SET attnum = attnum WHERE (attrelid, attname) = (p_view, 'ctid');
    IF NOT p_begins THEN
        EXECUTE format('DROP VIEW %s', v_other);
    END IF;
END $$;

-- Before and after each REFRESH. Its code could clear a note, so the end goes by the catalogue.
CREATE OR REPLACE FUNCTION synapse.around_refresh(p_begins boolean) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF p_begins THEN
        PERFORM synapse.swap_query(oid, true)
           FROM pg_class WHERE oid = synapse.noted('staged_view', NULL)::oid AND relkind = 'm';
    ELSE
        PERFORM synapse.swap_query(substr(relname, 8)::oid, false)
           FROM pg_class WHERE relname ~ '^staged_\d+$' AND relnamespace = 'synapse'::regnamespace;
        PERFORM synapse.note('staged_view', NULL);
    END IF;
END $$;

-- What a peer runs before a REFRESH. One of version 0.2.0 fails at it, and says that its view is stale.
CREATE OR REPLACE FUNCTION synapse.spell_staged(p_view regclass) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_rows text := synapse.noted('staged_rows', NULL);
BEGIN
    PERFORM synapse.note('staged_rows', NULL);
    RETURN CASE WHEN v_rows IS NULL THEN '' ELSE format('SELECT synapse.stage_rows(%L, %L); ', p_view, v_rows) END;
END $$;

-- Whether no server of this cell can compute a view by itself.
CREATE OR REPLACE FUNCTION synapse.needs_other_cells(p_view regclass) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN (SELECT bit_count(serves) < 256 FROM synapse.present_placement)
           AND EXISTS (SELECT FROM synapse.read_by_view(jsonb_build_object('view', p_view)) AS it
                         JOIN synapse.kinds ON (relation, kind) = (it, 'sharded'));
END $$;
