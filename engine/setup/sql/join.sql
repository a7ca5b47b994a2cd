-- What a copy does besides its rows (decision 35).

-- Each step is deleted by the transaction that takes it, so an interrupted copy goes on. The stages: `wanted` by an
-- administrator until the schema is planned, then `schema` before the rows, and `late` after them.
CREATE TABLE IF NOT EXISTS synapse.join_steps (
    id        bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    stage     text  NOT NULL,
    role      name,
    settings  jsonb NOT NULL DEFAULT '{}',
    statement text
);
DO $$ BEGIN PERFORM synapse.keep_to_owners('synapse.join_steps'); END $$;

-- What gives an empty server this one's roles, and this database's owner, settings and grants.
CREATE OR REPLACE FUNCTION synapse.all_roles() RETURNS text
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    -- Event triggers come with the schema, after their functions.
    SELECT jsonb_path_query_array(
               synapse.role_changes('{}', synapse.roles_now()),
               '$[*] ? (@.kind != "event trigger" && (@.role == null || !(@.role starts with "pg_")))')::text
$$;

-- pg_dump shows the daemon's role no options of user mappings.
CREATE OR REPLACE FUNCTION synapse.all_mappings() RETURNS text
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT concat(string_agg(format('DROP USER MAPPING IF EXISTS FOR %1$s SERVER %2$I; '
                                    'CREATE USER MAPPING FOR %1$s SERVER %2$I OPTIONS (%3$s);',
                                    CASE umuser WHEN 0 THEN 'PUBLIC' ELSE umuser::regrole::text END, srvname,
                                    (SELECT string_agg(format('%I %L', option_name, option_value), ', ')
                                       FROM pg_options_to_table(umoptions))),
                             ' '))
      FROM pg_user_mapping JOIN pg_foreign_server s ON s.oid = umserver
     WHERE umoptions <> '{}'
$$;

-- Returns what it has left out of the roles, and why.
CREATE OR REPLACE FUNCTION synapse.plan_schema(p_key bytea, p_roles jsonb, p_steps jsonb) RETURNS SETOF text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET synapse.ddl = 'ignore'
AS $$
BEGIN
    PERFORM synapse.require_key(p_key);
    DELETE FROM synapse.join_steps WHERE stage = 'wanted';
    IF FOUND THEN
        EXECUTE format('REVOKE ALL ON DATABASE %I FROM PUBLIC', current_database());
        -- A role that exists, like the superuser, gets the cluster's password unless an operator has given it one here.
        RETURN QUERY
            SELECT format('role %s keeps the password that it has on this server', rolname)
              FROM jsonb_to_recordset(p_roles) AS c (kind text, role name, value text) JOIN pg_authid ON rolname = role
             WHERE kind = 'create' AND rolpassword <> value AND rolname <> session_user;
        p_roles := p_roles
                   || (SELECT coalesce(jsonb_agg(c || '{"kind": "password", "privileged": true}'), '[]')
                         FROM jsonb_array_elements(p_roles) AS c
                         JOIN pg_authid ON rolname = c ->> 'role'
                        WHERE c ->> 'kind' = 'create' AND rolpassword IS NULL);
        RETURN QUERY SELECT why
                       FROM synapse.change_roles(p_roles, true, session_user) AS why
                      WHERE why NOT LIKE '%signs in as this role';
        INSERT INTO synapse.join_steps (stage, role, settings, statement)
        SELECT 'schema', step ->> 'role', step -> 'settings', step ->> 'statement'
          FROM jsonb_array_elements(p_steps) WITH ORDINALITY AS steps (step, place) ORDER BY place;
    END IF;
END $$;

-- Old rows may break a constraint that is NOT VALID. So it comes back after them, as with pg_restore.
CREATE OR REPLACE FUNCTION synapse.defer_constraints() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET synapse.ddl = 'ignore'
SET session_replication_role = replica SET client_min_messages = warning SET DateStyle = 'ISO'
SET IntervalStyle = postgres SET extra_float_digits = 3 SET standard_conforming_strings = on
AS $$
DECLARE
    c record;
BEGIN
    IF synapse.has_slot() THEN
        RAISE object_not_in_prerequisite_state USING MESSAGE = 'this node is not being copied';
    END IF;
    -- A child's own copy can go once that of its parent has.
    LOOP
        SELECT CASE conrelid WHEN 0 THEN 'DOMAIN ' || contypid::regtype
                             ELSE 'TABLE ' || conrelid::regclass END AS owner,
               CASE conrelid WHEN 0 THEN 'DOMAIN ' || contypid::regtype ELSE conrelid::regclass::text END AS place,
               conname, pg_get_constraintdef(k.oid) AS definition, obj_description(k.oid, 'pg_constraint') AS comment
          INTO c
          FROM pg_constraint k
         WHERE contype IN ('c', 'n') AND NOT convalidated AND coninhcount = 0
           AND (to_jsonb(k) -> 'conenforced') IS DISTINCT FROM 'false' AND connamespace::regnamespace::text !~ '^pg_'
         ORDER BY k.oid LIMIT 1;
        EXIT WHEN NOT FOUND;
        EXECUTE format('ALTER %s DROP CONSTRAINT %I', c.owner, c.conname);
        INSERT INTO synapse.join_steps (stage, statement)
        VALUES ('late', format('ALTER %s ADD CONSTRAINT %I %s', c.owner, c.conname, c.definition));
        INSERT INTO synapse.join_steps (stage, statement)
        SELECT 'late', format('COMMENT ON CONSTRAINT %I ON %s IS %L', c.conname, c.place, c.comment)
         WHERE c.comment IS NOT NULL;
    END LOOP;
END $$;

-- Autovacuum leaves out partitioned and small tables. The statement of a partitioned table covers its partitions.
CREATE OR REPLACE FUNCTION synapse.plan_statistics() RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    INSERT INTO synapse.join_steps (stage, statement)
    SELECT 'late', 'ANALYZE ' || c.oid::regclass FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
     WHERE relkind IN ('r', 'p', 'm') AND NOT relispartition AND NOT synapse.is_local_schema(nspname)
       AND (relkind = 'p' OR pg_relation_size(c.oid) > 0)
    EXCEPT SELECT stage, statement FROM synapse.join_steps
$$;

-- Takes as many steps as one transaction has locks for. Returns how many are left.
CREATE OR REPLACE FUNCTION synapse.take_steps(p_stage text) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET synapse.ddl = 'replay'
SET session_replication_role = replica SET client_min_messages = error SET lock_timeout = '10s'
AS $$
DECLARE
    s synapse.join_steps;
BEGIN
    FOR s IN SELECT * FROM synapse.join_steps
              WHERE stage = p_stage AND statement IS NOT NULL ORDER BY id LIMIT 25 FOR UPDATE LOOP
        PERFORM synapse.run_as(coalesce(s.role, current_user),
                               s.settings || '{"synapse.ddl_trusted": "on"}', s.statement);
        DELETE FROM synapse.join_steps WHERE id = s.id;
    END LOOP;
    RETURN (SELECT count(*) FROM synapse.join_steps WHERE stage = p_stage);
EXCEPTION WHEN OTHERS THEN
    RAISE USING ERRCODE = SQLSTATE,
        MESSAGE = format('cannot run `%s`: %s; hint: supply what it lacks, or leave it out as a superuser: '
                         'DELETE FROM synapse.join_steps WHERE id = %s',
                         regexp_replace(substring(s.statement FROM '^[^''$]{0,100}'), '[[:space:]]+', ' ', 'g'),
                         SQLERRM, s.id);
END $$;

-- Refreshes these materialized views, each after those that it reads.
-- Their rows are then newer than those of the peers' views.
CREATE OR REPLACE FUNCTION synapse.fill_views(p_names text[]) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET synapse.ddl = 'ignore' SET session_replication_role = replica SET lock_timeout = '10s'
AS $$
DECLARE
    v_left regclass[] := ARRAY(SELECT oid FROM pg_class
                                WHERE relkind = 'm'
                                  AND format('%s.%I', relnamespace::regnamespace, relname) = ANY (p_names));
    v_path text := (SELECT option_value
                      FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase, pg_options_to_table(setconfig)
                     WHERE (datname, setrole, option_name) = (current_database(), 0, 'search_path'));
    v_had  integer := 0;
    v_view regclass;
BEGIN
    FOREACH v_view IN ARRAY v_left LOOP
        EXECUTE format('REFRESH MATERIALIZED VIEW %s WITH NO DATA', v_view);
        INSERT INTO synapse.stale_views VALUES (v_view, 'failed') ON CONFLICT (view) DO UPDATE SET why = 'failed';
        -- It stays without data until its next REFRESH, which only main gets.
        IF synapse.needs_other_cells(v_view) THEN
            v_left := array_remove(v_left, v_view);
            DELETE FROM synapse.stale_views WHERE view = v_view AND NOT synapse.is_main();
        END IF;
    END LOOP;
    WHILE cardinality(v_left) <> v_had LOOP
        v_had := cardinality(v_left);
        FOREACH v_view IN ARRAY v_left LOOP
            BEGIN
                PERFORM synapse.run_as(pg_get_userbyid(relowner),
                                       jsonb_build_object('search_path', coalesce(v_path, '"$user", public')),
                                       'REFRESH MATERIALIZED VIEW ' || v_view)
                   FROM pg_class WHERE oid = v_view;
                UPDATE synapse.stale_views SET why = 'not compared' WHERE view = v_view;
                v_left := array_remove(v_left, v_view);
            EXCEPTION WHEN OTHERS THEN
                RAISE LOG 'synapse: cannot refresh % yet: %', v_view, SQLERRM;
            END;
        END LOOP;
    END LOOP;
END $$;
