-- What only a table's owner may do, for the daemon's role, which owns none: a closed list of acts, each on tables that
-- are named. No code of the application runs in them: a TRUNCATE that fires triggers in apply sessions is refused,
-- because it would have this function's rights.
CREATE OR REPLACE FUNCTION synapse.on_tables(p_act text, p_schemas text[], p_names text[]) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_table  record;
    v_tables text[] := '{}';
BEGIN
    FOR v_table IN
        SELECT c.oid, format('%I.%I', n.nspname, c.relname) AS name, c.relreplident
          FROM unnest(p_schemas, p_names) WITH ORDINALITY AS u(schema, name, position)
          JOIN pg_namespace n ON n.nspname = u.schema JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = u.name
         WHERE c.relkind IN ('r', 'p') AND NOT synapse.is_local_schema(n.nspname)
         ORDER BY u.position
    LOOP
        v_tables := v_tables || v_table.name;
        CASE p_act
            WHEN 'truncate' THEN
                -- Locked first, so that no trigger comes between the look and the act.
                EXECUTE format('LOCK TABLE ONLY %s IN ACCESS EXCLUSIVE MODE', v_table.name);
                IF EXISTS (SELECT FROM pg_trigger t WHERE t.tgrelid = v_table.oid AND t.tgenabled IN ('A', 'R')
                                                      AND NOT t.tgisinternal AND t.tgtype & 32 <> 0
                                                      AND t.tgfoid <> 'synapse.fenced()'::regprocedure) THEN
                    RAISE insufficient_privilege USING
                        MESSAGE = format('%s has a trigger on TRUNCATE that fires for rows of peers too', v_table.name),
                        HINT = 'Make it an ordinary one with ALTER TABLE ENABLE TRIGGER, '
                               'or let the daemon''s role own the table.';
                END IF;
            WHEN 'fence' THEN
                EXECUTE format('CREATE TRIGGER synapse_joining BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON %s '
                               'FOR EACH STATEMENT EXECUTE FUNCTION synapse.refuse_write()', v_table.name);
            WHEN 'unfence' THEN
                EXECUTE format('DROP TRIGGER IF EXISTS synapse_joining ON %s', v_table.name);
            WHEN 'send old rows' THEN
                IF v_table.relreplident <> 'f' THEN
                    EXECUTE format('ALTER TABLE %s REPLICA IDENTITY FULL', v_table.name);
                END IF;
        END CASE;
    END LOOP;
    IF p_act = 'truncate' AND v_tables <> '{}' THEN
        EXECUTE 'TRUNCATE ONLY ' || array_to_string(v_tables, ', ONLY ');
    END IF;
END $$;

REVOKE ALL ON FUNCTION synapse.on_tables(text, text[], text[]) FROM PUBLIC;
