-- Defines a view that applications' transactions read, unless it has that definition. Replacing it could deadlock with
-- them, and would wait for each prepared part, which may wait for the daemon, which may wait for this script.
--
-- The view's comment is a digest of the text that has defined it. If that differs, the server prints both definitions,
-- so a text that is only formatted otherwise replaces nothing.
CREATE OR REPLACE FUNCTION synapse.define_view(p_name text, p_query text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_present text := pg_get_viewdef(to_regclass(p_name));
    v_wanted  text;
BEGIN
    IF obj_description(to_regclass(p_name), 'pg_class')
       = encode(sha256(convert_to(p_query || v_present, 'UTF8')), 'hex') THEN
        RETURN;
    END IF;
    IF v_present IS NOT NULL THEN
        EXECUTE format('CREATE VIEW synapse.wanted_view AS %s', p_query);
        v_wanted := pg_get_viewdef(to_regclass('synapse.wanted_view'));
        DROP VIEW synapse.wanted_view;
    END IF;
    IF v_present IS NULL OR v_present <> v_wanted THEN
        EXECUTE format('CREATE OR REPLACE VIEW %s AS %s', p_name, p_query);
    END IF;
    EXECUTE format('COMMENT ON VIEW %s IS %L', p_name,
                   encode(sha256(convert_to(p_query || pg_get_viewdef(to_regclass(p_name)), 'UTF8')), 'hex'));
END $$;
