-- A publication FOR ALL TABLES would send the tables of this schema to subscribers that lack them. So it gets a list
-- instead, which an event trigger keeps whole. This comes before any row is written here.
CREATE TABLE IF NOT EXISTS synapse.wide_publications (publication oid PRIMARY KEY);

-- PostgreSQL 14 has no lists of schemas.
CREATE OR REPLACE FUNCTION synapse.publish_all() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET synapse.ddl = 'ignore' SET session_replication_role = replica
AS $$
DECLARE
    p       record;
    v_lacks text;
BEGIN
    FOR p IN SELECT oid, pubname FROM pg_publication JOIN synapse.wide_publications ON publication = oid LOOP
        IF current_setting('server_version_num')::integer >= 150000 THEN
            SELECT 'TABLES IN SCHEMA ' || string_agg(quote_ident(nspname), ', ') INTO v_lacks FROM pg_namespace n
             WHERE nspname !~ '^(pg_|synapse$|synapse_restored$|information_schema$)'
               AND NOT EXISTS (SELECT FROM pg_publication_namespace WHERE (pnpubid, pnnspid) = (p.oid, n.oid));
        ELSE
            SELECT 'TABLE ' || string_agg('ONLY ' || c.oid::regclass, ', ') INTO v_lacks
              FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
             WHERE relkind IN ('r', 'p') AND relpersistence = 'p'
               AND nspname !~ '^(pg_|synapse$|synapse_restored$|information_schema$)'
               AND NOT EXISTS (SELECT FROM pg_publication_rel WHERE (prpubid, prrelid) = (p.oid, c.oid));
        END IF;
        CONTINUE WHEN v_lacks IS NULL;
        EXECUTE format('ALTER PUBLICATION %I ADD %s', p.pubname, v_lacks);
    END LOOP;
END $$;

CREATE OR REPLACE FUNCTION synapse.on_publishable() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN PERFORM synapse.publish_all(); END $$;

-- No statement changes FOR ALL TABLES. Under its own number the publication keeps its options, owner and comment.
CREATE OR REPLACE FUNCTION synapse.widen_publications() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET synapse.ddl = 'ignore'
AS $$
DECLARE
    p     record;
    v_has text;
BEGIN
    DROP EVENT TRIGGER IF EXISTS synapse_publish;
    FOR p IN SELECT oid, pubname FROM pg_publication JOIN synapse.wide_publications ON publication = oid LOOP
        IF current_setting('server_version_num')::integer >= 150000 THEN
            SELECT 'TABLES IN SCHEMA ' || string_agg(pnnspid::regnamespace::text, ', ') INTO v_has
              FROM pg_publication_namespace WHERE pnpubid = p.oid;
        ELSE
            SELECT 'TABLE ' || string_agg('ONLY ' || prrelid::regclass, ', ') INTO v_has
              FROM pg_publication_rel WHERE prpubid = p.oid;
        END IF;
        EXECUTE CASE WHEN v_has IS NULL THEN '' ELSE format('ALTER PUBLICATION %I DROP %s', p.pubname, v_has) END;
        UPDATE pg_publication SET puballtables = true WHERE oid = p.oid;
    END LOOP;
END $$;

DO $$
DECLARE
    v_wide oid[] := ARRAY(SELECT oid FROM pg_catalog.pg_publication WHERE puballtables AND pubname <> 'synapse');
BEGIN
    IF v_wide <> '{}' THEN
        UPDATE pg_catalog.pg_publication SET puballtables = false WHERE oid = ANY (v_wide);
        INSERT INTO synapse.wide_publications SELECT pg_catalog.unnest(v_wide) ON CONFLICT DO NOTHING;
        PERFORM synapse.publish_all();
        IF NOT EXISTS (SELECT FROM pg_catalog.pg_event_trigger WHERE evtname = 'synapse_publish') THEN
            CREATE EVENT TRIGGER synapse_publish ON ddl_command_end
                WHEN TAG IN ('CREATE SCHEMA', 'CREATE TABLE', 'CREATE TABLE AS', 'SELECT INTO',
                             'ALTER TABLE', 'CREATE EXTENSION') EXECUTE FUNCTION synapse.on_publishable();
            ALTER EVENT TRIGGER synapse_publish ENABLE ALWAYS;
        END IF;
    END IF;
END $$;
