-- Code that runs when a row is written also runs in the daemon's sessions, and can take the daemon's role there. So
-- only a trusted role may give a table such code (decision 18).

-- The owners that the database had when it was adopted or upgraded. Each node has its own list. 0 stands for all roles.
DO $$
DECLARE
    v_adopting text := pg_catalog.current_setting('synapse.adopting', true);
BEGIN
    -- In an upgrade on_ddl() would warn of the table's trigger.
    PERFORM pg_catalog.set_config('synapse.adopting', 'on', true);
    IF pg_catalog.to_regclass('synapse.trusted_owners') IS NULL THEN
        CREATE TABLE synapse.trusted_owners (role regrole PRIMARY KEY);
        INSERT INTO synapse.trusted_owners
        SELECT DISTINCT refobjid
          FROM pg_catalog.pg_shdepend, pg_catalog.pg_identify_object(classid, objid, 0)
         WHERE dbid = (SELECT oid FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database())
           AND deptype = 'o' AND type ~ '^(table|function|type|schema)$' AND coalesce(schema, '') !~ '^pg_temp';
    END IF;
    PERFORM synapse.keep_to_owners('synapse.trusted_owners'),
            pg_catalog.set_config('synapse.adopting', coalesce(v_adopting, 'off'), true);
END $$;

CREATE OR REPLACE FUNCTION synapse.is_trusted(p_role name) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    -- That includes every superuser.
    IF pg_has_role(p_role, 'pg_database_owner', 'MEMBER')
       OR pg_has_role(p_role, to_regrole('synapse_trusted')::oid, 'MEMBER') THEN
        RETURN true;
    END IF;
    RETURN EXISTS (SELECT FROM synapse.trusted_owners WHERE role::oid = 0 OR pg_has_role(p_role, role::oid, 'MEMBER'));
END $$;

-- A statement carries its origin's verdict among its settings, so that no link stops where the lists differ.
CREATE OR REPLACE FUNCTION synapse.with_trust(p_settings jsonb, p_role name) RETURNS jsonb
LANGUAGE sql STABLE
AS $$
    SELECT p_settings - 'synapse.ddl_trusted'
           || CASE WHEN synapse.is_trusted(p_role) THEN '{"synapse.ddl_trusted": "on"}' ELSE '{}' END::jsonb
$$;

-- Functions that give their caller no more than a value.
-- PostgreSQL's own functions that run a query are volatile, or have "xml" in their name.
CREATE OR REPLACE FUNCTION synapse.is_harmless(p_function oid) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
    SELECT CASE WHEN p.oid < 16384 THEN provolatile <> 'v' AND proname !~ '_to_xml'
                     OR proname ~ '^(nextval|random(_normal)?|clock_timestamp|timeofday|gen_random_uuid|uuidv[47])$'
                ELSE lanname IN ('c', 'internal') AND (provolatile = 'i' OR probin ~ '/(uuid-ossp|pgcrypto)$') END
      FROM pg_proc p JOIN pg_language l ON l.oid = prolang WHERE p.oid = p_function
$$;

-- What the statement that has just ended has given tables and types.
-- A row that an earlier transaction has written was judged then.
CREATE OR REPLACE FUNCTION synapse.new_code() RETURNS SETOF text
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp SET jit = off SET plan_cache_mode = force_generic_plan SET enable_seqscan = off
AS $$
DECLARE
    v_objects oid[] := ARRAY(SELECT objid FROM pg_event_trigger_ddl_commands());
    v_tables  oid[];
BEGIN
    WITH RECURSIVE touched (relation) AS (
        SELECT unnest(v_objects) UNION SELECT indrelid FROM pg_index WHERE indexrelid = ANY (v_objects)
        UNION SELECT inhrelid FROM pg_inherits JOIN touched ON inhparent = relation)
    SELECT array_agg(oid) INTO v_tables
      FROM pg_class
     WHERE oid = ANY (ARRAY(TABLE touched)) AND relkind IN ('r', 'p') AND relpersistence <> 't';
    RETURN QUERY
        -- With `is_bare`, no function of an extension may be called either: the daemon would take the search path of
        -- the table's owner.
        WITH trees (place, written, tree, is_bare) AS (
            SELECT format('constraint %I', conname), xmin, conbin::text, true FROM pg_constraint
             WHERE (conrelid = ANY (v_tables) OR contypid = ANY (v_objects)) AND connamespace <> pg_my_temp_schema()
            UNION ALL
            SELECT 'index ' || indexrelid::regclass, xmin, concat(indexprs, indpred), true
              FROM pg_index WHERE indrelid = ANY (v_tables)
            UNION ALL
            SELECT 'the partition key of ' || partrelid::regclass, xmin, partexprs::text, true
              FROM pg_partitioned_table WHERE partrelid = ANY (v_tables)
            UNION ALL
            SELECT format('statistics object %I', stxname), xmin, stxexprs::text, true
              FROM pg_statistic_ext WHERE oid = ANY (v_objects)
            -- A default runs for the rows of a peer that lacks the column.
            UNION ALL
            SELECT format('column %s.%I', adrelid::regclass, attname), d.xmin, adbin::text, attgenerated <> ''
              FROM pg_attrdef d JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum)
             WHERE adrelid = ANY (v_tables)
            UNION ALL
            SELECT 'domain ' || oid::regtype, xmin, typdefaultbin::text, false
              FROM pg_type WHERE oid = ANY (v_objects)),
        calls (place, written, function, is_bare) AS (
            SELECT place, written, m[2]::oid, is_bare AND m[1] = ''
              FROM trees, regexp_matches(tree, ':((?:op)?)funcid (\d+)', 'g') AS m
            UNION ALL
            SELECT format('column %s.%I', attrelid::regclass, attname), a.xmin, refobjid, true
              FROM pg_attribute a
              JOIN pg_constraint k ON contypid = atttypid AND contypid <> 0
              JOIN pg_depend ON (classid, objid, refclassid) = (k.tableoid, k.oid, 'pg_proc'::regclass)
             WHERE attrelid = ANY (v_tables)
            UNION ALL
            SELECT 'operator ' || oprname, xmin, oprcode, false
              FROM pg_operator
             WHERE oid = ANY (v_objects) AND oprnamespace <> pg_my_temp_schema()
            UNION ALL SELECT 'a cast', xmin, castfunc, false FROM pg_cast WHERE oid = ANY (v_objects)
            UNION ALL
            SELECT 'type ' || rngtypid::regtype, xmin, rngsubdiff, false FROM pg_range WHERE rngtypid = ANY (v_objects))
        SELECT format('%s calls %s', place, function::regprocedure) FROM calls
         WHERE age(written) <= 0 AND (is_bare AND function >= 16384 OR NOT synapse.is_harmless(function))
        UNION ALL
        SELECT format('trigger %I fires for the rows of other nodes', tgname)
          FROM pg_trigger
         WHERE tgrelid = ANY (v_tables) AND tgenabled IN ('A', 'R') AND NOT tgisinternal AND age(xmin) <= 0
           AND (tgqual IS NOT NULL OR (SELECT pronamespace FROM pg_proc WHERE oid = tgfoid) <> 'synapse'::regnamespace)
        UNION ALL SELECT format('rule %I fires for the rows of other nodes', rulename) FROM pg_rewrite
                   WHERE ev_class = ANY (v_tables) AND ev_enabled IN ('A', 'R') AND age(xmin) <= 0;
END $$;

-- CONCURRENTLY commits its index before any event shows it, and the server keeps that index up to date even if it is
-- invalid. So the words decide. An index takes only immutable functions, and the lock keeps a new one from coming
-- before the statement is analysed.
CREATE OR REPLACE FUNCTION synapse.code_of_concurrent_index() RETURNS SETOF text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    LOCK TABLE synapse.trusted_owners IN SHARE MODE;
    IF current_query() ~* 'u&"' OR current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
        RETURN NEXT 'CREATE INDEX CONCURRENTLY cannot be checked for functions with Unicode escapes, '
                    'or at this isolation level';
    END IF;
    RETURN QUERY
        SELECT format('the index may call %s', oid::regprocedure)
          FROM pg_proc
         WHERE oid >= 16384 AND provolatile = 'i'
           AND current_query() ~* concat(
                   '(?<![[:alnum:]_])', regexp_replace(replace(proname, '"', '""'), '([^[:alnum:]_])', '\\\1', 'g'),
                   '"?\s*(\(|/[*]|--)|[.](\s|/[*].*[*]/|--.*)*"?',
                   regexp_replace(replace(proname, '"', '""'), '([^[:alnum:]_])', '\\\1', 'g'), '(?![[:alnum:]_])');
END $$;

-- note_caller() calls it before and after each statement, with the statement's role. No setting turns it off.
CREATE OR REPLACE FUNCTION synapse.require_trust(p_role name, p_event text, p_tag text) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_concurrent boolean := CASE p_tag WHEN 'CREATE INDEX' THEN current_query() ~* '\mconcurrently\M' END;
    v_code       text;
BEGIN
    IF p_tag !~ '^(CREATE|ALTER) '
       OR p_event = 'ddl_command_start' AND v_concurrent IS NOT TRUE
       OR synapse.is_trusted(p_role) THEN
        RETURN NULL;
    -- The origin has judged it. The daemon runs CONCURRENTLY outside of run_as().
    ELSIF current_setting(synapse.secret_setting('trusted'), true) = 'on'
          OR current_query() ~ '^CREATE (UNIQUE )?INDEX CONCURRENTLY '
             AND current_setting('application_name') LIKE 'synapsed %'
             AND has_function_privilege(session_user, 'synapse.sweep(boolean)', 'EXECUTE') THEN
        RETURN NULL;
    ELSIF p_event = 'ddl_command_start' THEN
        SELECT min(it) INTO v_code FROM synapse.code_of_concurrent_index() AS it;
    ELSIF p_tag ~ 'FUNCTION|ROUTINE'
          AND EXISTS (SELECT FROM pg_event_trigger_ddl_commands() JOIN pg_proc p ON p.oid = objid
                       WHERE provolatile = 'i') THEN
        LOCK TABLE synapse.trusted_owners IN ROW EXCLUSIVE MODE;
    ELSIF p_tag ~ 'TABLE|INDEX|SCHEMA|DOMAIN|TYPE|STATISTICS|OPERATOR|CAST' THEN
        SELECT min(it) INTO v_code FROM synapse.new_code() AS it;
    END IF;
    RETURN format('schema change refused: %s, and role %I is not trusted with code that the daemon runs',
                  v_code, p_role)
           WHERE v_code IS NOT NULL;
END $$;

-- The one command that trusts a role.
CREATE OR REPLACE FUNCTION synapse.how_to_trust(p_role name) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
    SELECT format('Such code can reach all data of the database. '
                  'To allow it, a superuser runs this through an endpoint, or on every node: %s %I',
                  CASE WHEN to_regrole('synapse_trusted') IS NULL THEN 'CREATE ROLE synapse_trusted ROLE'
                       ELSE 'GRANT synapse_trusted TO' END,
                  p_role)
$$;
