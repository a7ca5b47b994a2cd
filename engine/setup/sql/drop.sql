-- What is said of a table here goes with the table. Which tables and columns were dropped, and when, is kept: peers ask
-- it for rows that were on their way, and that nobody needs any more.
CREATE TABLE IF NOT EXISTS synapse.dropped (
    id          bigint      GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    schema_name text        NOT NULL,
    table_name  text        NOT NULL,
    column_name text,
    -- A transaction that wrote to it before this position, or that is the one which dropped it, wrote to what is gone.
    lsn         pg_lsn      NOT NULL DEFAULT pg_current_wal_insert_lsn(),
    xid         bigint      NOT NULL DEFAULT pg_current_xact_id()::text::bigint,
    dropped_at  timestamptz NOT NULL DEFAULT now()
);
DO $$ BEGIN
    IF pg_catalog.to_regclass('synapse.dropped_at') IS NULL THEN
        CREATE INDEX IF NOT EXISTS dropped_table ON synapse.dropped (schema_name, table_name);
        CREATE INDEX dropped_at ON synapse.dropped (dropped_at);
    END IF;
END $$;

-- Whatever goes wrong here is a warning: the application's statement never fails because of us.
CREATE OR REPLACE FUNCTION synapse.on_drop() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '3s'
AS $$
DECLARE
    v_gone record;
BEGIN
    FOR v_gone IN
        SELECT address_names[1] AS schema, address_names[2] AS "table", address_names[3] AS "column"
          FROM pg_event_trigger_dropped_objects()
         WHERE object_type IN ('table', 'table column') AND NOT is_temporary
           AND NOT synapse.is_local_schema(address_names[1])
    LOOP
        -- A drop that travels comes behind all its rows.
        INSERT INTO synapse.dropped (schema_name, table_name, column_name)
        SELECT v_gone.schema, v_gone."table", v_gone."column" WHERE synapse.ddl_way() NOT IN ('replicate', 'replay');
        IF v_gone."column" IS NOT NULL THEN
            UPDATE synapse.displaced SET image = image - v_gone."column"
             WHERE table_schema = v_gone.schema AND table_name = v_gone."table" AND image ? v_gone."column";
            CONTINUE;
        END IF;
        -- A DELETE alone would say that the application gives the rows up, on all nodes: nobody's rows are
        -- nobody's to give up.
        UPDATE synapse.displaced SET origin = '' WHERE table_schema = v_gone.schema AND table_name = v_gone."table";
        DELETE FROM synapse.displaced WHERE table_schema = v_gone.schema AND table_name = v_gone."table";
        DELETE FROM synapse.rivals WHERE table_schema = v_gone.schema AND table_name = v_gone."table";
        DELETE FROM synapse.orphans WHERE (schema_name, table_name) = (v_gone.schema, v_gone."table")
                                       OR (child_schema, child_table) = (v_gone.schema, v_gone."table");
    END LOOP;
    IF EXISTS (SELECT FROM pg_event_trigger_dropped_objects()
                WHERE object_type = 'publication' AND object_name = 'synapse') THEN
        -- Without it what is written here goes nowhere, and up to PostgreSQL 17 the stream could never be read
        -- past this point.
        PERFORM synapse.publish();
        RAISE WARNING 'synapse: the publication synapse stands again: '
                      'without it no other node would see what is written here'
            USING HINT = 'synapsectl node detach takes this node out, and the publication with it.';
    END IF;
    -- No peer is farther behind than journals reach.
    DELETE FROM synapse.dropped WHERE dropped_at < now() - interval '90 days';
EXCEPTION WHEN OTHERS THEN
    RAISE WARNING 'synapse: % left behind what was known of a table: %', tg_tag, SQLERRM
        USING HINT = 'synapsectl status shows it if it is in the way.';
END $$;

REVOKE ALL ON FUNCTION synapse.on_drop() FROM PUBLIC;

DO $$ BEGIN
    IF NOT EXISTS (SELECT FROM pg_catalog.pg_event_trigger WHERE evtname = 'synapse_drop') THEN
        CREATE EVENT TRIGGER synapse_drop ON sql_drop EXECUTE FUNCTION synapse.on_drop();
        -- Also in sessions whose session_replication_role is replica.
        ALTER EVENT TRIGGER synapse_drop ENABLE ALWAYS;
    END IF;
END $$;
