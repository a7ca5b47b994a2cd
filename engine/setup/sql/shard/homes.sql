-- Keys for new tenants that have to be stored in one region (decision 53).

-- The shards that are stored in their home, and nowhere else. Each daemon writes this for its own server.
CREATE TABLE IF NOT EXISTS synapse.shards_at_home (shard integer PRIMARY KEY, home text NOT NULL);

-- A 1 for each of those in a region, or in a part of it.
CREATE OR REPLACE FUNCTION synapse.shards_in(p_region text) RETURNS bit
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_shards bit(256) := (SELECT bit_or(set_bit(0::bit(256), shard, 1)) FROM synapse.shards_at_home
                           WHERE starts_with(home || '/', p_region COLLATE "C" || '/'));
BEGIN
    IF v_shards IS NULL THEN
        RAISE object_not_in_prerequisite_state USING
            MESSAGE = format('no shard is at home in region %L', p_region),
            HINT = '`synapsectl shard homes` lists the homes. If their shards are away, check the regions of the nodes '
                   'in `synapsectl node list`. `synapsectl shard home` gives shards a home.';
    END IF;
    RETURN v_shards;
END $$;

-- A column of text takes a number or a uuid without a word, and hashes it otherwise. So a key is at home in both forms.
-- With a single shard that takes 65,536 draws on average, and one call in 10^13 would need more than two million.
CREATE OR REPLACE FUNCTION synapse.new_key(region text, maximum bigint DEFAULT 9007199254740991) RETURNS bigint
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_shards bit(256) := synapse.shards_in(region);
    v_key    bigint;
BEGIN
    FOR v_draw IN 1 .. CASE WHEN maximum > 0 THEN 40 * least(maximum, 50000) ELSE 0 END LOOP
        v_key := (uuid_hash_extended(gen_random_uuid(), 0) & 9223372036854775807) % maximum + 1;
        IF get_bit(v_shards, synapse.shard_of(v_key)) = 1 AND get_bit(v_shards, synapse.shard_of(v_key::text)) = 1 THEN
            RETURN v_key;
        END IF;
    END LOOP;
    RAISE invalid_parameter_value USING
        MESSAGE = format('no key from 1 to %s is at home in region %L', coalesce(maximum::text, 'NULL'), region),
        HINT = 'Pass a greater maximum.';
END $$;

CREATE OR REPLACE FUNCTION synapse.new_uuid(region text) RETURNS uuid
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_shards bit(256) := synapse.shards_in(region);
    v_key    uuid;
BEGIN
    LOOP
        v_key := gen_random_uuid();
        EXIT WHEN get_bit(v_shards, synapse.shard_of(v_key)) = 1
              AND get_bit(v_shards, synapse.shard_of(v_key::text)) = 1;
    END LOOP;
    RETURN v_key;
END $$;

-- For the event trigger, after a statement that has stored the result of a query.
CREATE OR REPLACE FUNCTION synapse.warn_of_copies() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_name text := (SELECT min(object_identity) FROM pg_event_trigger_ddl_commands()
                     WHERE object_type IN ('table', 'materialized view') AND schema_name <> 'pg_temp'
                       AND objid NOT IN (SELECT relation::oid FROM synapse.kinds WHERE kind = 'sharded'));
BEGIN
    IF v_name IS NOT NULL AND EXISTS (TABLE synapse.shards_at_home) AND synapse.is_main() THEN
        RAISE WARNING 'synapse: % is stored in cell main, also with rows whose home is in another region', v_name
            USING HINT = 'To keep such rows at home, use a view, or insert them into a sharded table.';
    END IF;
END $$;
