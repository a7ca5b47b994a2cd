-- A statement that names its rows by a unique key or a foreign key runs in their cell (decision 41).
-- shard/coordinator/src/locate.rs is the endpoint's side.

-- A search that finds no row proves something only if it lacks no commit that another cell shows already.
CREATE OR REPLACE FUNCTION synapse.await_all_parts() RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ SELECT synapse.await_parts(ARRAY(SELECT generate_series(0, 255))) $$;

-- It changes with each move and each commit over cells that the caller's snapshot shows, and is never empty.
CREATE OR REPLACE FUNCTION synapse.common_commits() RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN ARRAY(SELECT cell || digest FROM synapse.digests ORDER BY cell); END $$;

-- A statement's rows are not where its endpoint has expected them. p_since has the common commits of a snapshot that
-- has shown them here after the statement had come. If only commits of this cell have followed, they have deleted the
-- rows, and the statement is right to find none.
CREATE OR REPLACE FUNCTION synapse.miss_rows(p_since text, p_has_others boolean) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF p_has_others IS NOT TRUE AND starts_with(current_setting('transaction_isolation'), 'read ')
       AND p_since = synapse.common_commits() THEN
        RETURN;
    END IF;
    RAISE SQLSTATE '57P97' USING MESSAGE = 'a row is not in the shard where the endpoint has last seen it',
        HINT = 'The endpoint looks for it again.';
END $$;

-- The expression with which a table's policies compare its shard key, if that only reads a setting, and no row passes
-- otherwise.
CREATE OR REPLACE FUNCTION synapse.key_of_policies(p_table regclass, p_key name) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off
SET standard_conforming_strings = on
AS $$
BEGIN
    RETURN (SELECT coalesce(min(value) FILTER (WHERE NOT polpermissive AND polcmd = '*' AND polroles = '{0}'),
                            CASE WHEN bool_and(value IS NOT NULL) FILTER (WHERE polpermissive)
                                      AND count(DISTINCT value) FILTER (WHERE polpermissive) = 1
                                 THEN min(value) FILTER (WHERE polpermissive) END)
              FROM pg_policy, pg_get_expr(polqual, polrelid) AS condition,
                   concat('(', quote_ident(p_key), ' = ') AS start,
                   substring(CASE WHEN starts_with(condition, start) THEN substr(condition, length(start) + 1) END,
                             '^(\(?(?:NULLIF\()?current_setting\(''[\w.]+''::text(?:, (?:true|false))?\)'
                             '(?:, ''''::text\))?(?:\)::(?:smallint|integer|bigint|uuid))?)\)$') AS value
             WHERE polrelid = p_table AND polqual IS NOT NULL);
END $$;
