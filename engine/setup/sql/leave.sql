-- Drops the schema synapse. A function for applications stays in it while an object of theirs needs that function, and
-- the next installation takes it over. The setting synapse.dropped names their objects that needed anything else.
DO $$
DECLARE
    v_lent     regprocedure[] := ARRAY(
        SELECT oid FROM pg_proc
         WHERE pronamespace = 'synapse'::regnamespace AND proname IN ('shard_of', 'new_key', 'new_uuid'));
    v_function regprocedure;
BEGIN
    CREATE SCHEMA synapse_lent;
    FOREACH v_function IN ARRAY v_lent LOOP
        EXECUTE format('ALTER FUNCTION %s SET SCHEMA synapse_lent', v_function);
    END LOOP;

    PERFORM set_config('synapse.dropped', ARRAY(
        WITH RECURSIVE doomed (class, object, part) AS (
            SELECT 'pg_namespace'::regclass::oid, 'synapse'::regnamespace::oid, 0
            UNION
            SELECT it.* FROM doomed, LATERAL (
                SELECT classid, objid, objsubid FROM pg_depend
                 WHERE (refclassid, refobjid) = (class, object) AND part IN (0, refobjsubid)
                UNION ALL
                -- A view goes with its rule, and a generated column with its expression.
                SELECT refclassid, refobjid, refobjsubid FROM pg_depend
                 WHERE (classid, objid, objsubid) = (class, object, part) AND deptype = 'i') AS it)
        SELECT type || ' ' || identity FROM doomed, pg_identify_object(class, object, part)
         WHERE CASE WHEN type IN ('view', 'materialized view', 'function', 'procedure', 'table column', 'index')
                    THEN schema !~ '^(synapse$|pg_)'
                    ELSE type IN ('policy', 'table constraint', 'domain constraint') AND identity !~ ' on synapse\.' END
         ORDER BY 1)::text, false);
    DROP SCHEMA synapse CASCADE;

    FOREACH v_function IN ARRAY v_lent LOOP
        CONTINUE WHEN EXISTS (SELECT FROM pg_depend WHERE (refclassid, refobjid) = ('pg_proc'::regclass, v_function));
        EXECUTE format('DROP FUNCTION %s', v_function);
    END LOOP;
    IF EXISTS (SELECT FROM pg_proc WHERE oid = ANY (v_lent)) THEN
        ALTER SCHEMA synapse_lent RENAME TO synapse;
        GRANT USAGE ON SCHEMA synapse TO PUBLIC;
    ELSE
        DROP SCHEMA synapse_lent;
    END IF;
END $$;
