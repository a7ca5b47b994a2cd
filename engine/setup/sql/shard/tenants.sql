-- A schema as tenant: all its tables have the schema's name as their shard key (decision 32).

CREATE OR REPLACE FUNCTION synapse.write_tenant(p_schema name, p_kind text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_oid oid := (SELECT oid FROM pg_namespace WHERE nspname = p_schema);
    v_was name := (SELECT name FROM synapse.tenants WHERE schema = v_oid);
BEGIN
    IF v_oid IS NULL OR synapse.is_local_schema(p_schema) THEN
        PERFORM synapse.refuse_ddl(format('%I is not a schema that the cluster replicates', p_schema),
                                   'Name the schema as it is stored, without quotes.', '42809');
    ELSIF p_kind = 'unsharded' THEN
        DELETE FROM synapse.kinds WHERE tenant = v_was;
        DELETE FROM synapse.tenants WHERE schema = v_oid;
    ELSIF v_was IS NULL THEN
        INSERT INTO synapse.tenants VALUES (v_oid, p_schema);
    END IF;
END $$;

-- For an endpoint: the shard of the first tenant in a search path.
CREATE OR REPLACE FUNCTION synapse.shard_of_path(p_schemas name[]) RETURNS integer
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN (SELECT synapse.shard_of(name::text)
              FROM synapse.tenants WHERE name = ANY (p_schemas)
             ORDER BY array_position(p_schemas, name) LIMIT 1);
END $$;

-- Like enter(), for names that may mean a tenant's tables. The client's own session has resolved them, so the endpoint
-- may be wrong about the search path, and the transaction may have changed names.
-- Only the code behind them must be as the endpoint knows it.
CREATE OR REPLACE FUNCTION synapse.enter_tenants(p_tables regclass[], p_locks boolean) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_changed text := nullif(current_setting('synapse.ddl_meanings', true), '');
    p         record;
    t         record;
BEGIN
    SELECT cell, serves INTO p FROM synapse.present_placement LIMIT 1;
    FOR t IN SELECT it, kind, synapse.shard_of(tenant::text) AS shard
               FROM unnest(p_tables) AS it LEFT JOIN synapse.kinds ON relation = it
              WHERE it IS NOT NULL LOOP
        IF t.shard IS NOT NULL AND get_bit(p.serves, t.shard) = 0
           OR t.kind IS NULL AND p.cell <> 'main'
           OR t.kind = 'reference' AND p_locks AND p.cell <> 'main' THEN
            RAISE SQLSTATE '57P99'
                USING MESSAGE = format('search path leads to %s, which cell %s does not serve', t.it, p.cell);
        ELSIF v_changed IS NOT NULL THEN
            PERFORM synapse.enter('{}')
              WHERE v_changed <> 'names' OR t.shard IS NULL
                 OR EXISTS (SELECT FROM pg_trigger WHERE tgrelid = t.it AND NOT tgisinternal)
                 OR (SELECT relrowsecurity OR relhasrules FROM pg_class WHERE oid = t.it);
        END IF;
        PERFORM synapse.await_parts(array_remove(ARRAY[t.shard], NULL))
          WHERE p.cell <> 'main' AND EXISTS (SELECT FROM pg_prepared_xact());
        PERFORM synapse.may_write(t.shard) WHERE p_locks AND t.shard IS NOT NULL;
    END LOOP;
END $$;
