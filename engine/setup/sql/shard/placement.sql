-- Which shards this node's cell reads and writes (decision 27). `Placement` in shard/map has the same rules.

-- This table is replicated within the cell, and only the writer's daemon changes it. It is empty until the cell's first
-- move.
CREATE TABLE IF NOT EXISTS synapse.placement (
    only_row boolean  PRIMARY KEY DEFAULT true CHECK (only_row),
    cell     text     NOT NULL,
    version  bigint   NOT NULL,
    serves   bit(256) NOT NULL,
    moving   bit(256) NOT NULL,
    stage    text     CHECK (stage IN ('sending', 'closed', 'given', 'receiving', 'discarding')),
    source   text,
    after    bigint,
    target   text
);

DO $$ BEGIN PERFORM synapse.define_view('synapse.present_placement', $view$
    SELECT cell, version, serves, moving, stage, source, after, target FROM synapse.placement
    UNION ALL
    SELECT cell, 0, CASE cell WHEN 'main' THEN ~0::bit(256) ELSE 0::bit(256) END, 0::bit(256), NULL, NULL, NULL, NULL
      FROM synapse.node
     WHERE NOT EXISTS (SELECT FROM synapse.placement)
$view$); END $$;

-- The oldest versions of the placement under which this server takes writes, and changes of sharded tables. Every
-- snapshot sees a sequence at once.
CREATE SEQUENCE IF NOT EXISTS synapse.drained MINVALUE 0 START 0;
CREATE SEQUENCE IF NOT EXISTS synapse.awaited MINVALUE 0 START 0;

-- These bodies are parsed here, so they are inlined and no search path changes them.
CREATE OR REPLACE FUNCTION synapse.shard_of(key bigint) RETURNS integer
LANGUAGE sql IMMUTABLE PARALLEL SAFE RETURN (pg_catalog.hashint8extended(key, 1::bigint) & 255)::integer;
CREATE OR REPLACE FUNCTION synapse.shard_of(key text) RETURNS integer
LANGUAGE sql IMMUTABLE PARALLEL SAFE
RETURN (pg_catalog.hashtextextended(key COLLATE pg_catalog."C", 1::bigint) & 255)::integer;
CREATE OR REPLACE FUNCTION synapse.shard_of(key uuid) RETURNS integer
LANGUAGE sql IMMUTABLE PARALLEL SAFE RETURN (pg_catalog.uuid_hash_extended(key, 1::bigint) & 255)::integer;

-- The setting that has a 1 for each shard that the transaction may write.
CREATE OR REPLACE FUNCTION synapse.writable_setting() RETURNS text
LANGUAGE sql RETURN synapse.secret_setting('writable');

-- A transaction holds a shared advisory lock of class `shard` for each shard that it writes. So that the server's
-- lock table does not fill, the lock `all_shards` stands for all shards after the first 16.
CREATE OR REPLACE FUNCTION synapse.lock_shard(p_shard integer) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_setting text := synapse.writable_setting();
    v_had     bit(256) := coalesce(nullif(current_setting(v_setting, true), ''), '0')::bit(256);
    v_is_wide boolean := bit_count(v_had) >= 16;
    v_locked  boolean := pg_advisory_xact_lock_shared({class shard}, CASE WHEN v_is_wide THEN {key all_shards}
                                                                          ELSE p_shard END) IS NOT NULL;
    p         record;
BEGIN
    -- The view takes longer to start than the table, and each transaction comes here.
    SELECT cell, version, CASE stage WHEN 'closed' THEN serves & ~moving ELSE serves END AS writes INTO p
      FROM synapse.placement;
    IF NOT FOUND THEN
        SELECT cell, version, CASE stage WHEN 'closed' THEN serves & ~moving ELSE serves END AS writes INTO p
          FROM synapse.present_placement LIMIT 1;
    END IF;
    IF get_bit(p.writes, p_shard) IS DISTINCT FROM 1 THEN
        RAISE SQLSTATE '57P99'
            USING MESSAGE = format('cell %s does not write shard %s', p.cell, p_shard),
                  HINT = 'Connect through an endpoint.';
    ELSIF p.version < pg_sequence_last_value('synapse.drained') THEN
        RAISE serialization_failure USING MESSAGE = 'shards have moved since this transaction took its snapshot',
            HINT = 'Retry the transaction.';
    END IF;
    RETURN set_config(v_setting, CASE WHEN v_is_wide THEN v_had | p.writes ELSE set_bit(v_had, p_shard, 1) END::text,
                      true) IS NOT NULL;
END $$;

-- True, or an error. After it the shard does not leave before this transaction has ended.
CREATE OR REPLACE FUNCTION synapse.keeps_shard(shard integer) RETURNS boolean
LANGUAGE sql RETURN CASE pg_catalog.substr(pg_catalog.current_setting(synapse.writable_setting(), true), shard + 1, 1)
                    WHEN '1' THEN true ELSE synapse.lock_shard(shard) END;

-- synapse.keeps_shard, for every role.
CREATE OR REPLACE FUNCTION synapse.may_write(shard integer) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER AS 'BEGIN RETURN synapse.keeps_shard(shard); END';

-- What the guard calls. A statement would spend more on inlining than a hundred rows spend on these calls. They set no
-- search path, because that costs as much again. A NULL has shard 0.
DO $$
DECLARE
    v_type text;
BEGIN
    FOREACH v_type IN ARRAY '{bigint, text, uuid}'::text[] LOOP
        EXECUTE pg_catalog.format(
            'CREATE OR REPLACE FUNCTION synapse.may_write_key(key %s) RETURNS boolean '
            'LANGUAGE plpgsql SECURITY DEFINER '
            'AS ''BEGIN RETURN synapse.keeps_shard(coalesce(synapse.shard_of(key), 0)); END''',
            v_type);
    END LOOP;
END $$;

-- This function's read leaves a lock on the placement, by which a move finds the transaction.
-- With `alone`, the cell must hold no rows that it does not serve.
CREATE OR REPLACE FUNCTION synapse.enter(shards integer[], alone boolean DEFAULT false) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    p       record;
    v_shard integer;
BEGIN
    SELECT cell, serves, moving INTO p FROM synapse.placement;
    IF NOT FOUND THEN
        SELECT cell, serves, moving INTO p FROM synapse.present_placement LIMIT 1;
    END IF;
    FOREACH v_shard IN ARRAY shards LOOP
        IF get_bit(p.serves, v_shard) IS DISTINCT FROM 1 THEN
            RAISE SQLSTATE '57P99'
                USING MESSAGE = format('cell %s does not serve shard %s', p.cell, v_shard),
                      HINT = 'Connect through an endpoint.';
        END IF;
    END LOOP;
    IF p.cell <> 'main' THEN
        IF EXISTS (SELECT FROM pg_prepared_xact()) THEN
            PERFORM synapse.await_parts(shards);
        END IF;
    END IF;
    IF current_setting('synapse.ddl_meanings', true) <> '' AND bit_count(p.serves) < 256 THEN
        RAISE feature_not_supported USING
            MESSAGE = 'the transaction has changed names or code by which statements find their cell',
            HINT = 'Commit the schema change first, and use sharded rows in the next transaction. '
                   'For a new tenant, call synapse.shard_schema() before you create its tables.';
    ELSIF alone AND p.moving | p.serves <> p.serves THEN
        RAISE SQLSTATE '57P99'
            USING MESSAGE = format('cell %s holds rows of shards that it does not serve', p.cell),
                  HINT = 'Connect through an endpoint.';
    END IF;
END $$;

-- What an operator has said about rebalancing: `Balance` in shard/cells. It is replicated within main.
CREATE TABLE IF NOT EXISTS synapse.balance (
    only_row boolean PRIMARY KEY DEFAULT true CHECK (only_row),
    settings jsonb NOT NULL
);
