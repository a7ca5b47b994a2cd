-- Gives the roles of `synapsectl role create` their rights on new objects, whoever makes these (decision 37).
--
-- Such a role is a grantee of the default privileges of pg_read_all_data or pg_write_all_data. Those two create nothing, so the
-- server itself never uses these entries. They are replicated and dumped, and only one who has these rights can make them.

-- The statements for these objects and all such roles, or for all objects and one role.
CREATE OR REPLACE FUNCTION synapse.preset_grants(p_objects oid[], p_role regrole) RETURNS SETOF text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
    WITH rights AS (
        SELECT defaclobjtype::text AS class, grantee::regrole, string_agg(privilege_type, ', ') AS list
          FROM pg_default_acl, aclexplode(defaclacl)
         WHERE defaclnamespace = 0 AND grantee NOT IN (0, defaclrole) AND grantee = coalesce(p_role, grantee)
           AND concat(defaclrole::regrole, ' ', defaclobjtype, ' ', privilege_type)
               ~ '^pg_(read_all_data ([rS] SELECT|n USAGE)|write_all_data (r (INSERT|UPDATE|DELETE)|S USAGE))$'
         GROUP BY 1, 2),
    objects AS (
        SELECT 'n' AS class, 'SCHEMA' AS word, tableoid AS catalog, oid, quote_ident(nspname) AS name, NULL::oid AS root FROM pg_namespace
         WHERE NOT synapse.is_local_schema(nspname) AND (p_objects IS NULL OR oid = ANY (p_objects))
        UNION ALL
        SELECT CASE relkind WHEN 'S' THEN 'S' ELSE 'r' END, CASE relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, c.tableoid, c.oid,
               c.oid::regclass::text, CASE WHEN relispartition THEN pg_partition_root(c.oid) END
          FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
         WHERE relkind IN ('r', 'p', 'v', 'm', 'f', 'S') AND NOT synapse.is_local_schema(nspname) AND (p_objects IS NULL OR c.oid = ANY (p_objects))),
    grants AS (
        SELECT list, word, name, grantee, row_number() OVER () / 100 AS part FROM objects o JOIN rights USING (class)
         WHERE (class = 'n' OR NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (catalog, o.oid, 'e')))
           -- A partition must be no way around its table's row security, or around a REVOKE.
           AND NOT EXISTS (SELECT FROM pg_class r WHERE r.oid = root AND (relrowsecurity OR p_role IS NULL AND EXISTS (
                   SELECT FROM string_to_table(list, ', ') AS it WHERE NOT has_table_privilege(grantee::oid, r.oid, it)))))
    SELECT format('GRANT %s ON %s %s TO %s', list, word, string_agg(name, ', '), grantee) FROM grants GROUP BY list, word, grantee, part
$$;

-- Each node does this by itself, before the statement's result is compared.
CREATE OR REPLACE FUNCTION synapse.grant_presets() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET synapse.ddl = 'ignore' SET session_replication_role = replica
AS $$
DECLARE
    v_grant text;
    v_roles oid[] := ARRAY(SELECT grantee FROM pg_default_acl, aclexplode(defaclacl)
                            WHERE defaclrole = 'pg_read_all_data'::regrole AND grantee NOT IN (0, defaclrole));
BEGIN
    FOR v_grant IN SELECT synapse.preset_grants(ARRAY(
        SELECT objid FROM pg_event_trigger_ddl_commands()
         WHERE command_tag ~ '^(CREATE (SCHEMA|SEQUENCE|(FOREIGN )?TABLE|(MATERIALIZED )?VIEW)|SELECT INTO)' AND NOT in_extension
           -- A view that is replaced keeps its rights. Its rule is newer than its type.
           AND NOT EXISTS (SELECT FROM pg_rewrite r JOIN pg_type t ON typrelid = ev_class WHERE ev_class = objid AND NOT r.xmin = t.xmin)), NULL)
    LOOP
        EXECUTE v_grant;
    END LOOP;
    -- Who may insert into a table needs the sequence of its new serial column.
    FOR v_grant IN SELECT DISTINCT format('GRANT USAGE ON SEQUENCE %s TO %s', d.objid::regclass, grantee::regrole)
                     FROM pg_event_trigger_ddl_commands() m JOIN pg_depend d ON (d.classid, d.objid, d.deptype) = (m.classid, m.objid, 'a')
                     JOIN pg_class c ON c.oid = d.refobjid, aclexplode(relacl)
                    WHERE command_tag = 'CREATE SEQUENCE' AND privilege_type = 'INSERT' AND grantee = ANY (v_roles)
    LOOP
        EXECUTE v_grant;
    END LOOP;
    -- A table that is attached keeps its rights, and an operator may have meant these.
    FOR v_grant IN SELECT format('REVOKE ALL ON %s FROM %s', string_agg(DISTINCT relid::text, ', '), string_agg(DISTINCT role::regrole::text, ', '))
                     FROM pg_event_trigger_ddl_commands() JOIN pg_class r ON r.oid = objid AND relkind = 'p', pg_partition_tree(r.oid), unnest(v_roles) AS role
                    WHERE command_tag = 'ALTER TABLE' AND level > 0 AND has_table_privilege(role, relid, 'SELECT')
                      AND (relrowsecurity OR NOT has_table_privilege(role, r.oid, 'SELECT')) GROUP BY r.oid
    LOOP
        RAISE WARNING 'synapse: roles from presets can use partitions without the row security or the rights of their table' USING HINT = v_grant;
    END LOOP;
END $$;
