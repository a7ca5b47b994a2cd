-- A peer refreshes a materialized view beside its link, from the rows that it had when the REFRESH arrived
-- (decision 21).

-- The views whose contents may differ from those of the node that has refreshed them last.
CREATE TABLE IF NOT EXISTS synapse.stale_views (
    view regclass PRIMARY KEY,
    why  text NOT NULL CHECK (why IN ('failed', 'late', 'differs', 'not compared'))
);

-- Notes a digest of the view that a statement has just filled. Planning can run functions of the view's owner, so only
-- that role reads it. A large view is not read: that would prolong its lock.
CREATE OR REPLACE FUNCTION synapse.note_contents() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off SET TimeZone = 'UTC' SET DateStyle = 'ISO, MDY'
SET IntervalStyle = postgres SET extra_float_digits = 3
SET bytea_output = hex SET lc_monetary = 'C' SET quote_all_identifiers = off
AS $$
DECLARE
    v_view   pg_class;
    v_digest text;
BEGIN
    SELECT c.* INTO v_view
      FROM pg_event_trigger_ddl_commands() JOIN pg_class c ON (c.tableoid, c.oid) = (classid, objid)
     WHERE relkind = 'm';
    IF NOT v_view.relispopulated THEN
        v_digest := 'no data';
    ELSIF pg_get_userbyid(v_view.relowner) = current_user AND has_table_privilege(v_view.oid, 'SELECT')
          AND pg_table_size(v_view.oid) <= 16 * 1024 * 1024 THEN
        EXECUTE format(
            'SELECT concat_ws('' '', count(*), sum(hashtextextended(concat(ROW(v.*)) COLLATE "C", 0))) FROM %s v',
            v_view.oid::regclass)
           INTO v_digest;
    END IF;
    PERFORM set_config('synapse.ddl_contents', coalesce(v_digest, ''), true);
END $$;

-- Compares a view that a peer's statement has just filled here with what that statement had put into it there.
CREATE OR REPLACE FUNCTION synapse.compare_contents(p_body jsonb) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp
AS $$
    DELETE FROM synapse.stale_views WHERE view = to_regclass(p_body ->> 'view');
    INSERT INTO synapse.stale_views
    SELECT view, CASE WHEN is_equal IS NULL THEN 'not compared' ELSE 'differs' END
      FROM (SELECT to_regclass(p_body ->> 'view'),
                   synapse.noted('contents', NULL) = p_body ->> 'contents') AS c (view, is_equal)
     WHERE view IS NOT NULL AND is_equal IS NOT TRUE;
$$;

-- The tables that a view's query reads, also through views, policies and functions. A source is searched for names.
CREATE OR REPLACE FUNCTION synapse.read_by_view(p_body jsonb) RETURNS SETOF regclass
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
    WITH RECURSIVE used (class, object) AS (
        SELECT 'pg_rewrite'::regclass::oid, oid FROM pg_rewrite WHERE ev_class = to_regclass(p_body ->> 'view')
        UNION
        SELECT next.*
          FROM used,
               LATERAL (
                   SELECT refclassid, refobjid FROM pg_depend
                    WHERE (classid, objid) = (class, object) AND class <> 'pg_class'::regclass AND refobjid >= 16384
                   UNION ALL
                   SELECT r.tableoid, r.oid
                     FROM pg_rewrite r JOIN pg_class c ON c.oid = ev_class
                    WHERE (c.tableoid, c.oid) = (class, object) AND relkind = 'v'
                   UNION ALL
                   SELECT tableoid, oid FROM pg_policy WHERE class = 'pg_class'::regclass AND polrelid = object
                   UNION ALL
                   SELECT class, inhrelid FROM pg_inherits WHERE class = 'pg_class'::regclass AND inhparent = object
                   UNION ALL
                   SELECT named.*
                     FROM pg_proc p, regexp_matches(p.prosrc, '"([^"]+)"|(\w+)', 'g') AS word,
                          LATERAL (SELECT tableoid, oid FROM pg_class
                                    WHERE relname = coalesce(word[1], lower(word[2]))::name AND relpersistence <> 't'
                                   UNION ALL
                                   SELECT tableoid, oid FROM pg_proc
                                    WHERE proname = coalesce(word[1], lower(word[2]))::name) AS named
                    WHERE (p.tableoid, p.oid) = (class, object) AND named.oid >= 16384) AS next)
    SELECT c.oid::regclass FROM used JOIN pg_class c ON (c.tableoid, c.oid) = (class, object)
     WHERE relkind = 'r' AND relnamespace <> 'synapse'::regnamespace
$$;

-- A snapshot does not keep TRUNCATE from emptying a table.
-- The advisory lock holds back a refresh that the applier runs itself.
CREATE OR REPLACE FUNCTION synapse.begin_refreshes() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_table regclass;
BEGIN
    PERFORM pg_advisory_xact_lock({lock refresh});
    FOR v_table IN SELECT DISTINCT synapse.read_by_view(body)
                     FROM (SELECT DISTINCT body - 'contents' FROM synapse.ddl_jobs) AS jobs (body) LOOP
        EXECUTE format('LOCK TABLE ONLY %s IN ACCESS SHARE MODE', v_table);
    END LOOP;
END $$;
