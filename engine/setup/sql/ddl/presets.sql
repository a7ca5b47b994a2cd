-- Gives the roles of `synapsectl role create` their rights on new objects, whoever makes these (decision 37).
--
-- Such a role is a grantee of the default privileges of pg_read_all_data or pg_write_all_data. Those two create
-- nothing, so the server itself never uses these entries.
-- They are replicated and dumped, and only one who has these rights can make them.

-- What each such role gets on new schemas (n), tables (r) and sequences (S).
CREATE OR REPLACE FUNCTION synapse.preset_rights() RETURNS TABLE (class text, grantee regrole, privilege text)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp ROWS 10
AS $$ BEGIN RETURN QUERY
    SELECT defaclobjtype::text, a.grantee::regrole, privilege_type
      FROM pg_default_acl, aclexplode(defaclacl) a
     WHERE defaclrole IN ('pg_read_all_data'::regrole, 'pg_write_all_data'::regrole)
       AND defaclnamespace = 0 AND a.grantee NOT IN (0, defaclrole)
       AND concat(defaclrole::regrole, ' ', defaclobjtype, ' ', privilege_type)
           ~ '^pg_(read_all_data ([rS] SELECT|n USAGE)|write_all_data (r (INSERT|UPDATE|DELETE)|S USAGE))$';
END $$;

-- Whether a role was made from the preset `readonly` or `agent`.
CREATE OR REPLACE FUNCTION synapse.is_preset_reader(p_role name) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$ BEGIN
    RETURN coalesce((SELECT bool_and(privilege = 'SELECT')
                       FROM synapse.preset_rights()
                      WHERE class = 'r' AND pg_get_userbyid(grantee) = p_role),
                    false);
END $$;

-- The relations whose rows each of these shows, without asking for the reader's rights on them: the tables above a
-- partition or a child, and what a view reads.
-- A view with security_invoker does ask, but a materialized view has asked for its owner's.
CREATE OR REPLACE FUNCTION synapse.sources_of(p_relations oid[]) RETURNS TABLE (relation oid, source oid)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
    WITH RECURSIVE found (relation, kind, source) AS (
        SELECT oid, relkind, oid FROM pg_class
         WHERE oid = ANY (p_relations)
           AND NOT EXISTS (SELECT FROM pg_options_to_table(reloptions)
                            WHERE CASE option_name WHEN 'security_invoker' THEN option_value::boolean END)
        UNION
        SELECT relation, kind, next
          FROM found,
               LATERAL (SELECT inhparent FROM pg_inherits WHERE inhrelid = source AND kind NOT IN ('v', 'm')
                        -- The server records no dependency on its own catalogues.
                        UNION ALL
                        SELECT m[1]::oid
                          FROM pg_rewrite
                          JOIN pg_class c ON c.oid = ev_class, regexp_matches(ev_action::text, ':relid (\d+)', 'g') AS m
                         WHERE ev_class = source AND ev_type = '1'
                           AND (source = relation OR kind = 'm' AND relkind = 'v' AND source >= 16384)) AS n (next))
    SELECT relation, source FROM found WHERE source NOT IN (relation, 0)
$$;

-- The rights on these relations that would lead a role around row security, or around a right that it lacks. It is
-- about to get its rights on p_coming.
CREATE OR REPLACE FUNCTION synapse.barred_rights(p_relations oid[], p_coming oid[])
RETURNS TABLE (relation oid, grantee regrole, privilege text)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
    WITH RECURSIVE sources AS MATERIALIZED (SELECT * FROM synapse.sources_of(p_relations)),
    barred AS (
        SELECT relation, grantee, privilege
          FROM sources JOIN pg_class c ON c.oid = source, synapse.preset_rights()
         WHERE class = 'r'
           AND (relrowsecurity
                OR NOT (source IN (SELECT unnest(p_coming)) OR has_table_privilege(grantee::oid, source, privilege))
                OR NOT (relnamespace IN (SELECT unnest(p_coming))
                        OR has_schema_privilege(grantee::oid, relnamespace, 'USAGE')))
        UNION
        SELECT s.relation, grantee, privilege
          FROM barred b JOIN sources s ON source = b.relation AND source IN (SELECT unnest(p_coming)))
    TABLE barred
$$;

-- Those that the roles have, on these relations or on all.
CREATE OR REPLACE FUNCTION synapse.held_barred_rights(p_relations oid[])
RETURNS TABLE (relation oid, grantee regrole, privilege text)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
    SELECT *
      FROM synapse.barred_rights(
               coalesce(p_relations,
                        ARRAY(SELECT oid FROM pg_class
                               WHERE oid >= 16384 AND relpersistence <> 't' AND relacl IS NOT NULL
                                 AND (relkind IN ('v', 'm') OR oid IN (SELECT inhrelid FROM pg_inherits)))),
               '{}') AS barred
     WHERE EXISTS (SELECT FROM pg_class c, aclexplode(relacl) a
                    WHERE (c.oid, a.grantee, privilege_type) = (barred.relation, barred.grantee, barred.privilege))
$$;

-- The statements that take them.
CREATE OR REPLACE FUNCTION synapse.preset_leaks(relations oid[] DEFAULT NULL) RETURNS SETOF text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
    SELECT format('REVOKE %s ON %s FROM %s',
                  list, string_agg(relation::regclass::text, ', ' ORDER BY relation), grantee)
      FROM (SELECT relation, grantee, string_agg(privilege, ', ' ORDER BY privilege) AS list
              FROM synapse.held_barred_rights(relations) GROUP BY 1, 2) AS held
     GROUP BY list, grantee ORDER BY 1
$$;

-- The statements for these objects and all such roles, or for all objects and one role.
CREATE OR REPLACE FUNCTION synapse.preset_grants(p_objects oid[], p_role regrole) RETURNS SETOF text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
    WITH objects AS (
        SELECT 'n' AS class, 'SCHEMA' AS word, oid, quote_ident(nspname) AS name FROM pg_namespace
         WHERE NOT synapse.is_local_schema(nspname) AND (p_objects IS NULL OR oid = ANY (p_objects))
        UNION ALL
        SELECT CASE relkind WHEN 'S' THEN 'S' ELSE 'r' END,
               CASE relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, c.oid, c.oid::regclass::text
          FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
         WHERE relkind IN ('r', 'p', 'v', 'm', 'f', 'S') AND NOT synapse.is_local_schema(nspname)
           AND (p_objects IS NULL OR c.oid = ANY (p_objects))
           AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (c.tableoid, c.oid, 'e'))),
    rights AS (
        SELECT oid, grantee, privilege
          FROM objects JOIN synapse.preset_rights() USING (class)
         WHERE grantee = coalesce(p_role, grantee)
        EXCEPT SELECT * FROM synapse.barred_rights(ARRAY(SELECT oid FROM objects), ARRAY(SELECT oid FROM objects))),
    grants AS (
        SELECT string_agg(privilege, ', ' ORDER BY privilege) AS list,
               word, name, grantee, row_number() OVER () / 100 AS part
          FROM objects JOIN rights USING (oid)
         GROUP BY word, name, grantee)
    SELECT format('GRANT %s ON %s %s TO %s', list, word, string_agg(name, ', '), grantee)
      FROM grants GROUP BY list, word, grantee, part
$$;

-- Whether a statement may give such a role a way around a table.
CREATE OR REPLACE FUNCTION synapse.may_leak(p_tag text) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$ BEGIN
    RETURN p_tag IN ('ALTER TABLE', 'CREATE VIEW', 'ALTER VIEW', 'REVOKE')
           AND current_setting('synapse.ddl', true) IS DISTINCT FROM 'ignore'
           AND current_setting('synapse.adopting', true) IS DISTINCT FROM 'on'
           AND EXISTS (SELECT FROM pg_default_acl WHERE defaclrole = 'pg_read_all_data'::regrole);
END $$;

-- The ways that are open before it stay open, because an operator may have meant them.
CREATE OR REPLACE FUNCTION synapse.note_leaks() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM synapse.note('leaks', ARRAY(SELECT it::text FROM synapse.held_barred_rights(NULL) AS it)::text);
END $$;

CREATE OR REPLACE FUNCTION synapse.close_new_leaks() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET synapse.ddl = 'ignore' SET session_replication_role = replica
AS $$
DECLARE
    v_meant  text[] := synapse.noted('leaks', NULL);
    v_revoke text;
BEGIN
    FOR v_revoke IN SELECT format('REVOKE %s ON %s FROM %s CASCADE',
                                  string_agg(privilege, ', ' ORDER BY privilege), relation::regclass, grantee)
                      FROM synapse.held_barred_rights(NULL) AS it
                     WHERE it::text NOT IN (SELECT unnest(v_meant))
                     GROUP BY relation, grantee LOOP
        EXECUTE v_revoke;
        RAISE NOTICE 'synapse: ran %', v_revoke
            USING DETAIL = 'That role is from a preset, and would pass the row security or the rights of a table.';
    END LOOP;
END $$;

-- Each node does this by itself, before the statement's result is compared.
CREATE OR REPLACE FUNCTION synapse.grant_presets() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET synapse.ddl = 'ignore' SET session_replication_role = replica
AS $$
DECLARE
    v_grant text;
    v_roles oid[] := ARRAY(SELECT grantee FROM pg_default_acl, aclexplode(defaclacl)
                            WHERE defaclrole = 'pg_read_all_data'::regrole AND grantee NOT IN (0, defaclrole));
BEGIN
    FOR v_grant IN SELECT synapse.preset_grants(
                              ARRAY(SELECT objid
                                      FROM pg_event_trigger_ddl_commands()
                                     WHERE command_tag ~ '^(CREATE (SCHEMA|SEQUENCE|(FOREIGN )?TABLE|'
                                                         '(MATERIALIZED )?VIEW)|SELECT INTO)'
                                       AND NOT in_extension
                                       -- A view that is replaced keeps its rights. Its rule is newer than its type.
                                       AND NOT EXISTS (SELECT FROM pg_rewrite r JOIN pg_type t ON typrelid = ev_class
                                                        WHERE ev_class = objid AND NOT r.xmin = t.xmin)),
                              NULL)
    LOOP
        EXECUTE v_grant;
    END LOOP;
    -- Who may insert into a table needs the sequence of its new serial column.
    FOR v_grant IN SELECT DISTINCT format('GRANT USAGE ON SEQUENCE %s TO %s', d.objid::regclass, grantee::regrole)
                     FROM pg_event_trigger_ddl_commands() m
                     JOIN pg_depend d ON (d.classid, d.objid, d.deptype) = (m.classid, m.objid, 'a')
                     JOIN pg_class c ON c.oid = d.refobjid, aclexplode(relacl)
                    WHERE command_tag = 'CREATE SEQUENCE' AND privilege_type = 'INSERT' AND grantee = ANY (v_roles)
    LOOP
        EXECUTE v_grant;
    END LOOP;
END $$;
