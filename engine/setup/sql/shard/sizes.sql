-- The size of a sharded table is that of all cells. shard/planner/src/rules/sizes.rs has the texts that call these.

-- p_measure is the name of a column of the catalogue, or of a function.
CREATE OR REPLACE FUNCTION synapse.own_size(p_measure text, p_relation regclass) RETURNS numeric
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN CASE p_measure
               WHEN 'reltuples' THEN (SELECT reltuples::float8::numeric FROM pg_class WHERE oid = p_relation)
               WHEN 'relpages' THEN (SELECT relpages FROM pg_class WHERE oid = p_relation)
               WHEN 'n_live_tup' THEN pg_stat_get_live_tuples(p_relation)
               WHEN 'n_dead_tup' THEN pg_stat_get_dead_tuples(p_relation)
               WHEN 'pg_relation_size' THEN pg_relation_size(p_relation)
               WHEN 'pg_table_size' THEN pg_table_size(p_relation)
               WHEN 'pg_indexes_size' THEN pg_indexes_size(p_relation)
               WHEN 'pg_total_relation_size' THEN pg_total_relation_size(p_relation) END;
END $$;

-- Of the sharded tables and their indexes in this cell. One that was never analysed has -1, and is left out.
CREATE OR REPLACE FUNCTION synapse.sizes(p_measure text) RETURNS TABLE (name text, size numeric)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT relation::text, size
      FROM (SELECT relation FROM synapse.kinds WHERE kind = 'sharded'
            UNION ALL
            SELECT indexrelid FROM synapse.kinds JOIN pg_index ON indrelid = relation WHERE kind = 'sharded') AS own,
           synapse.own_size(p_measure, relation) AS size
     WHERE size >= 0
$$;

-- p_sums has the sums of all cells, by name.
DO $$
DECLARE
    f record;
BEGIN
    FOR f IN SELECT *
               FROM (VALUES ('reltuples', 'float4'), ('relpages', 'int4'), ('n_live_tup', 'int8'),
                            ('n_dead_tup', 'int8'), ('pg_relation_size', 'int8'), ('pg_table_size', 'int8'),
                            ('pg_indexes_size', 'int8'), ('pg_total_relation_size', 'int8')) AS v (name, type) LOOP
        EXECUTE pg_catalog.format(
            'CREATE OR REPLACE FUNCTION synapse.%1$I(p_sums jsonb, p_relation regclass) RETURNS %2$I LANGUAGE sql '
            'SET search_path = pg_catalog, pg_temp AS $f$ SELECT coalesce((p_sums -> p_relation::text)::numeric, '
            'synapse.own_size(%1$L, p_relation))::%2$I $f$',
            f.name, f.type);
    END LOOP;
END $$;
