-- The migrations that `synapsectl schema apply` has run. The table is replicated, and written only under the DDL lock,
-- so its order is the same on all nodes.
CREATE TABLE IF NOT EXISTS synapse.schema_versions (
    version    bigint      PRIMARY KEY,
    position   bigint      NOT NULL,
    name       text        NOT NULL,
    checksum   text        NOT NULL,
    applied_on text        NOT NULL,
    applied_by text        NOT NULL,
    applied_at timestamptz NOT NULL DEFAULT now()
);

-- Takes the DDL lock. What the transaction then reads in the table stays true until it ends.
CREATE OR REPLACE FUNCTION synapse.lock_versions() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_hint text;
BEGIN
    IF NOT synapse.may_create() THEN
        RAISE insufficient_privilege USING
            MESSAGE = format('role %I may create nothing in this database', synapse.session_role());
    ELSIF synapse.ddl_way() <> 'replicate' THEN
        PERFORM synapse.refuse_ddl('schema changes are not replicated here',
                                   'Versioned migrations need [schema] changes = "replicate".', '55000');
    END IF;
    PERFORM synapse.ask('{}', '{}', '{}');
EXCEPTION WHEN OTHERS THEN
    IF SQLERRM NOT LIKE 'schema change refused: %' THEN
        RAISE;
    END IF;
    GET STACKED DIAGNOSTICS v_hint = PG_EXCEPTION_HINT;
    RAISE USING ERRCODE = SQLSTATE, MESSAGE = SQLERRM, HINT = v_hint;
END $$;

-- Notes a migration as applied. Without a checksum it is noted as not applied.
CREATE OR REPLACE FUNCTION synapse.record_version(p_version bigint, p_name text, p_checksum text) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT synapse.lock_versions();
    DELETE FROM synapse.schema_versions WHERE version = p_version AND p_checksum IS NULL;
    INSERT INTO synapse.schema_versions (version, position, name, checksum, applied_on, applied_by)
    SELECT p_version, (SELECT coalesce(max(position), 0) + 1 FROM synapse.schema_versions),
           p_name, p_checksum, node, synapse.session_role()
      FROM synapse.node WHERE p_checksum IS NOT NULL;
$$;

-- The statements of a file, each with its first words.
CREATE OR REPLACE FUNCTION synapse.statements(p_text text) RETURNS TABLE (statement text, shape text)
LANGUAGE plpgsql IMMUTABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    s synapse.statement;
BEGIN
    s.next := 1;
    WHILE s.next IS NOT NULL LOOP
        s := synapse.statement_at(p_text, s.next, false);
        RETURN QUERY SELECT s.text, left(s.shape, 100) WHERE s.text IS NOT NULL;
    END LOOP;
END $$;
