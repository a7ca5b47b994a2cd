-- Defines a view that applications' transactions read, unless it has that definition. Replacing it could deadlock with them, and
-- would wait for each prepared part, which may wait for the daemon, which may wait for this script.
CREATE OR REPLACE FUNCTION synapse.define_view(p_name text, p_query text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF obj_description(to_regclass(p_name), 'pg_class') = encode(sha256(convert_to(p_query || pg_get_viewdef(to_regclass(p_name)), 'UTF8')), 'hex') THEN
        RETURN;
    END IF;
    EXECUTE format('CREATE OR REPLACE VIEW %s AS %s', p_name, p_query);
    EXECUTE format('COMMENT ON VIEW %s IS %L', p_name, encode(sha256(convert_to(p_query || pg_get_viewdef(to_regclass(p_name)), 'UTF8')), 'hex'));
END $$;
