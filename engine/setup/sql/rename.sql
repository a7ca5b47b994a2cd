-- Up to PostgreSQL 15 the stream does not notice that a schema has a new name: it goes on sending the old one with the
-- rows. After a swap of two schemas they would reach the wrong tables. It describes a table again when its row in
-- pg_class is written, as this RESET does. Unlike the trigger of event.sql this one may fail the statement.
CREATE OR REPLACE FUNCTION synapse.on_alter_schema() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET synapse.ddl = 'ignore' SET synapse.adopting = 'on'
AS $$
DECLARE
    v_table regclass;
BEGIN
    FOR v_table IN SELECT c.oid
                     FROM pg_event_trigger_ddl_commands() d JOIN pg_class c ON c.relnamespace = d.objid
                    WHERE c.relkind = 'r' AND c.relpersistence = 'p'
                      AND current_setting('server_version_num')::integer < 160000
                    ORDER BY 1
    LOOP
        EXECUTE format('ALTER TABLE ONLY %s RESET (synapse_no_option)', v_table);
    END LOOP;
END $$;

REVOKE ALL ON FUNCTION synapse.on_alter_schema() FROM PUBLIC;

DO $$ BEGIN
    IF NOT EXISTS (SELECT FROM pg_catalog.pg_event_trigger WHERE evtname = 'synapse_rename') THEN
        CREATE EVENT TRIGGER synapse_rename ON ddl_command_end WHEN TAG IN ('ALTER SCHEMA')
            EXECUTE FUNCTION synapse.on_alter_schema();
        ALTER EVENT TRIGGER synapse_rename ENABLE ALWAYS;
    END IF;
END $$;

-- Which columns were renamed on this node alone.
-- Rows with an old name may still be on their way, from here and to here.
CREATE TABLE IF NOT EXISTS synapse.renamed (
    id          bigint      GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    relation    oid         NOT NULL,
    number      smallint    NOT NULL,
    schema_name text        NOT NULL,
    table_name  text        NOT NULL,
    old_name    text        NOT NULL,
    new_name    text        NOT NULL,
    -- As in synapse.dropped.
    lsn         pg_lsn      NOT NULL DEFAULT pg_current_wal_insert_lsn(),
    xid         bigint      NOT NULL DEFAULT pg_current_xact_id()::text::bigint,
    renamed_at  timestamptz NOT NULL DEFAULT now()
);

CREATE OR REPLACE FUNCTION synapse.note_rename(p_table oid, p_number integer, p_old name) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    -- A rename that travels comes behind all its rows.
    IF synapse.ddl_way() IN ('replicate', 'replay') THEN
        RETURN;
    END IF;
    INSERT INTO synapse.renamed (relation, number, schema_name, table_name, old_name, new_name)
        WITH RECURSIVE family (oid) AS (
            SELECT p_table UNION SELECT inhrelid FROM pg_inherits JOIN family ON family.oid = inhparent)
    SELECT c.oid, a.attnum, nspname, relname, p_old, a.attname
      FROM family
      JOIN pg_class c USING (oid)
      JOIN pg_namespace n ON n.oid = relnamespace
      JOIN pg_attribute a ON attrelid = c.oid
     WHERE a.attname = (SELECT attname FROM pg_attribute WHERE (attrelid, attnum) = (p_table, p_number))
       AND a.attname <> p_old AND relkind = 'r' AND relpersistence = 'p' AND NOT synapse.is_local_schema(nspname)
       -- A policy does not follow the name, so the nodes would add up such rows differently.
       AND strpos(coalesce(substring(synapse.policy_of(c.oid) FROM 'counter(.*)'), ''), p_old) = 0;
    DELETE FROM synapse.renamed WHERE renamed_at < now() - interval '90 days';
EXCEPTION WHEN OTHERS THEN
    RAISE WARNING 'synapse: rows with the old name of this column will stop a link: %', SQLERRM;
END $$;

-- It is STABLE, so it reads with the statement's snapshot, in which the column has its old name.
CREATE OR REPLACE FUNCTION synapse.on_rename_column() RETURNS event_trigger
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM synapse.note_rename(objid, objsubid, attname)
       FROM pg_event_trigger_ddl_commands() JOIN pg_attribute ON (attrelid, attnum) = (objid, objsubid)
      WHERE object_type = 'table column';
END $$;

REVOKE ALL ON FUNCTION synapse.note_rename, synapse.on_rename_column FROM PUBLIC;

DO $$ BEGIN
    IF NOT EXISTS (SELECT FROM pg_catalog.pg_event_trigger WHERE evtname = 'synapse_column') THEN
        CREATE EVENT TRIGGER synapse_column ON ddl_command_end WHEN TAG IN ('ALTER TABLE')
            EXECUTE FUNCTION synapse.on_rename_column();
        ALTER EVENT TRIGGER synapse_column ENABLE ALWAYS;
    END IF;
END $$;
