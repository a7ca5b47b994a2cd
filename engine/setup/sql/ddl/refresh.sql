-- A peer refreshes a materialized view beside its link, from the rows that it had when the REFRESH arrived (decision 21).

-- The views whose contents may differ from those of the node that has refreshed them last.
CREATE TABLE IF NOT EXISTS synapse.stale_views (view regclass PRIMARY KEY, has_failed boolean NOT NULL);

-- The tables that a view's query reads, also through views, policies and functions. A source is searched for names.
CREATE OR REPLACE FUNCTION synapse.read_by_view(p_body jsonb) RETURNS SETOF regclass
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
    WITH RECURSIVE used (class, object) AS (
        SELECT 'pg_rewrite'::regclass::oid, oid FROM pg_rewrite WHERE ev_class = to_regclass(p_body ->> 'view')
        UNION SELECT next.* FROM used, LATERAL (
            SELECT refclassid, refobjid FROM pg_depend
             WHERE (classid, objid) = (class, object) AND class <> 'pg_class'::regclass AND refobjid >= 16384
            UNION ALL SELECT r.tableoid, r.oid FROM pg_rewrite r JOIN pg_class c ON c.oid = ev_class
                       WHERE (c.tableoid, c.oid) = (class, object) AND relkind = 'v'
            UNION ALL SELECT tableoid, oid FROM pg_policy WHERE class = 'pg_class'::regclass AND polrelid = object
            UNION ALL SELECT class, inhrelid FROM pg_inherits WHERE class = 'pg_class'::regclass AND inhparent = object
            UNION ALL SELECT named.* FROM pg_proc p, regexp_matches(p.prosrc, '"([^"]+)"|(\w+)', 'g') AS word, LATERAL (
                    SELECT tableoid, oid FROM pg_class WHERE relname = coalesce(word[1], lower(word[2]))::name AND relpersistence <> 't'
                    UNION ALL SELECT tableoid, oid FROM pg_proc WHERE proname = coalesce(word[1], lower(word[2]))::name) AS named
                 WHERE (p.tableoid, p.oid) = (class, object) AND named.oid >= 16384) AS next)
    SELECT c.oid::regclass FROM used JOIN pg_class c ON (c.tableoid, c.oid) = (class, object)
     WHERE relkind = 'r' AND relnamespace <> 'synapse'::regnamespace
$$;

-- A snapshot does not keep TRUNCATE from emptying a table. The advisory lock holds back a refresh that the applier runs itself.
CREATE OR REPLACE FUNCTION synapse.begin_refreshes() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_table regclass;
BEGIN
    PERFORM pg_advisory_xact_lock(1400456200, 7);
    FOR v_table IN SELECT DISTINCT synapse.read_by_view(body) FROM (SELECT DISTINCT body FROM synapse.ddl_jobs) AS jobs LOOP
        EXECUTE format('LOCK TABLE ONLY %s IN ACCESS SHARE MODE', v_table);
    END LOOP;
END $$;
