-- New tables and sequences are made fit in the transaction that creates them. Whatever goes wrong here is a warning:
-- the application's statement never fails because of us.
-- Columns that this transaction has added to a table with rows, and whose default is another value on each node: a
-- time, a random one, or a number of a sequence.
CREATE OR REPLACE FUNCTION synapse.columns_apart(p_table oid) RETURNS SETOF text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
    SELECT format('%s.%I', p_table::regclass, a.attname) FROM pg_attribute a JOIN pg_class c ON c.oid = a.attrelid
      LEFT JOIN pg_attrdef f ON f.adrelid = a.attrelid AND f.adnum = a.attnum
     WHERE a.attrelid = p_table AND c.relkind = 'r' AND pg_relation_size(c.oid) > 0 AND a.attgenerated = ''
       AND a.xmin = pg_current_xact_id()::xid AND (a.atthasmissing OR c.xmin = a.xmin AND c.relfilenode <> c.oid)
       AND (a.attidentity <> '' OR f.adbin::text ~ '{(SQLVALUEFUNCTION|NEXTVALUEEXPR) '
            OR EXISTS (SELECT FROM regexp_matches(f.adbin::text, ':funcid (\d+)', 'g') AS m
                         JOIN pg_proc p ON p.oid = m[1]::oid AND p.provolatile <> 'i'))
$$;

CREATE OR REPLACE FUNCTION synapse.on_ddl() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '3s'
AS $$
DECLARE
    v_object oid;
    v_touched oid[] := '{}';
    v_column text;
    v_travels boolean;
    v_moved boolean := false;
BEGIN
    IF current_setting('synapse.adopting', true) = 'on' THEN
        RETURN;
    END IF;
    BEGIN
        v_travels := synapse.ddl_way() IN ('replicate', 'replay');
        PERFORM set_config('synapse.adopting', 'on', true);
        IF tg_tag LIKE 'DROP %' THEN
            -- A dropped index, type or domain may have been part of a key.
            PERFORM synapse.adopt_table(t.oid) FROM synapse.tables_to_adopt() AS t(oid);
        ELSE
            FOR v_object IN
                WITH RECURSIVE touched(oid) AS (
                    SELECT objid FROM pg_event_trigger_ddl_commands() WHERE classid = 'pg_class'::regclass
                    UNION SELECT h.inhrelid FROM pg_inherits h JOIN touched t ON t.oid = h.inhparent)
                SELECT oid FROM touched
                UNION
                SELECT d.objid
                  FROM pg_depend d JOIN touched t ON t.oid = d.refobjid
                 WHERE d.classid = 'pg_class'::regclass
                   AND d.refclassid = 'pg_class'::regclass AND d.deptype IN ('a', 'i')
            LOOP
                PERFORM synapse.adopt_table(v_object);
                v_moved := synapse.adopt_sequence(v_object) IS NOT DISTINCT FROM 'disjoint' OR v_moved;
                PERFORM synapse.grant_functions(v_object);
                v_touched := v_touched || v_object;
            END LOOP;
            -- The writer's part of a CYCLE depends on the tables' keys.
            PERFORM synapse.adopt_sequence(seqrelid)
               FROM pg_sequence
              WHERE CASE WHEN seqcycle THEN EXISTS (
                             SELECT FROM synapse.numbered WHERE sequence = seqrelid AND relation = ANY (v_touched)) END;
            PERFORM synapse.guard_table(oid) FROM pg_class WHERE oid = ANY (v_touched) AND relkind IN ('r', 'p');
            IF v_moved AND tg_tag LIKE 'ALTER %' AND current_query() ~* '\mrestart\s+(with\s+)?-?\d' THEN
                RAISE WARNING 'synapse: the number after RESTART does not hold, because rows have such numbers, '
                              'or another node may give them'
                    USING HINT = 'To keep all nodes at N or beyond: ALTER SEQUENCE name START WITH N RESTART.';
            END IF;
            IF tg_tag = 'ALTER TABLE' AND EXISTS (
                SELECT FROM pg_event_trigger_ddl_commands() d JOIN pg_trigger t ON t.tgrelid = d.objid
                 WHERE d.classid = 'pg_class'::regclass AND t.tgenabled IN ('A', 'R') AND NOT t.tgisinternal
                   AND (SELECT pronamespace FROM pg_proc WHERE oid = t.tgfoid) <> 'synapse'::regnamespace)
            THEN
                RAISE WARNING 'synapse: this table has triggers that fire on rows of other nodes too: '
                              'what they write then stays on the node where they fire, and nodes differ'
                    USING HINT = 'Leave triggers that write as they are made: '
                                 'ENABLE TRIGGER, not ENABLE ALWAYS or ENABLE REPLICA.';
            END IF;
            FOR v_column IN SELECT synapse.columns_apart(objid) FROM pg_event_trigger_ddl_commands()
                             WHERE tg_tag = 'ALTER TABLE' AND object_type = 'table' AND NOT v_travels LOOP
                RAISE WARNING 'synapse: each node gives the rows that stand values of its own in the new column %',
                              v_column
                    USING HINT = 'Add it without a default on every node, fill it on one, wait, '
                                 'and set the default then.';
            END LOOP;
        END IF;
        PERFORM set_config('synapse.adopting', 'off', true);
    EXCEPTION WHEN OTHERS THEN
        RAISE WARNING 'synapse: % left a table or sequence unfit for replication: %', tg_tag, SQLERRM
            USING HINT = 'synapsed repairs it at its next start.';
    END;
END $$;

REVOKE ALL ON ALL FUNCTIONS IN SCHEMA synapse FROM PUBLIC;

DO $$ BEGIN
    IF NOT EXISTS (SELECT FROM pg_catalog.pg_event_trigger WHERE evtname = 'synapse') THEN
        CREATE EVENT TRIGGER synapse ON ddl_command_end
            WHEN TAG IN ('CREATE TABLE', 'CREATE TABLE AS', 'SELECT INTO', 'ALTER TABLE', 'CREATE SCHEMA',
                         'CREATE SEQUENCE', 'ALTER SEQUENCE', 'CREATE FOREIGN TABLE', 'DROP INDEX', 'DROP TYPE',
                         'DROP DOMAIN', 'DROP SCHEMA', 'DROP EXTENSION', 'DROP OWNED')
            EXECUTE FUNCTION synapse.on_ddl();
        -- Also in sessions whose session_replication_role is replica.
        ALTER EVENT TRIGGER synapse ENABLE ALWAYS;
    END IF;
END $$;
