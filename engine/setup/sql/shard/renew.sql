-- Version 0.2.0 has given its tables only some of the triggers of guard.sql. The script may lock no table, so the
-- daemon adds the others afterwards, to one table after the other.

DO $$ BEGIN
    IF pg_catalog.to_regclass('synapse.old_guards') IS NULL THEN
        CREATE TABLE synapse.old_guards (relation oid PRIMARY KEY);
        INSERT INTO synapse.old_guards SELECT relation FROM synapse.kinds;
        INSERT INTO synapse.old_guards SELECT relation FROM synapse.unsharded WHERE EXISTS (TABLE synapse.kinds);
    END IF;
END $$;

CREATE OR REPLACE FUNCTION synapse.renew_guards(p_table oid) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms'
AS $$
BEGIN
    IF EXISTS (SELECT FROM pg_class WHERE oid = p_table) THEN
        EXECUTE format('LOCK TABLE ONLY %s IN SHARE UPDATE EXCLUSIVE MODE', p_table::regclass);
        PERFORM synapse.place_guards(p_table);
    END IF;
    DELETE FROM synapse.old_guards WHERE relation = p_table;
EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
    -- The daemon tries again, and names the table in status meanwhile.
END $$;
