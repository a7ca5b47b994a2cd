-- Functions that are run when a row is written: those of constraints, indexes, generated columns and domains. The
-- daemon's role has to be allowed to run them, and an application that takes EXECUTE from everybody means others.
CREATE OR REPLACE FUNCTION synapse.functions_of(p_table oid) RETURNS SETOF oid
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$ BEGIN RETURN QUERY
    SELECT DISTINCT d.refobjid
      FROM (
          SELECT 'pg_constraint'::regclass AS class, c.oid
            FROM pg_constraint c
           WHERE c.conrelid = p_table AND c.contype = 'c'
          UNION ALL SELECT 'pg_class'::regclass, i.indexrelid FROM pg_index i WHERE i.indrelid = p_table
          UNION ALL
          SELECT 'pg_attrdef'::regclass, f.oid
            FROM pg_attrdef f JOIN pg_attribute a ON a.attrelid = f.adrelid AND a.attnum = f.adnum
           WHERE f.adrelid = p_table AND a.attgenerated <> ''
          UNION ALL
          SELECT 'pg_constraint'::regclass, c.oid
            FROM pg_constraint c JOIN pg_attribute a ON a.atttypid = c.contypid
           WHERE a.attrelid = p_table AND a.attnum > 0 AND c.contypid <> 0
      ) o
      JOIN pg_depend d ON d.classid = o.class AND d.objid = o.oid AND d.refclassid = 'pg_proc'::regclass;
END $$;

-- Lets the daemon's role run a table's functions, and act as the table's owner when it does. That is each role that
-- was granted this schema's functions.
CREATE OR REPLACE FUNCTION synapse.grant_functions(p_table oid) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_grant text;
BEGIN
    IF NOT EXISTS (SELECT FROM synapse.functions_of(p_table)) THEN
        RETURN;
    END IF;
    FOR v_grant IN
        SELECT format('GRANT EXECUTE ON FUNCTION %s TO %I', f::regprocedure, r.rolname)
          FROM pg_proc p CROSS JOIN LATERAL aclexplode(p.proacl) a JOIN pg_roles r ON r.oid = a.grantee
         CROSS JOIN synapse.functions_of(p_table) f
         WHERE p.oid = 'synapse.sweep(boolean)'::regprocedure AND NOT has_function_privilege(r.oid, f, 'EXECUTE')
        UNION ALL
        SELECT DISTINCT format('GRANT %I TO %I', o.rolname, r.rolname)
                        || CASE WHEN current_setting('server_version_num')::int >= 160000
                                THEN ' WITH INHERIT FALSE, SET TRUE'
                                ELSE '' END
          FROM pg_proc p
          CROSS JOIN LATERAL aclexplode(p.proacl) a
          JOIN pg_roles r ON r.oid = a.grantee
          JOIN pg_class c ON c.oid = p_table
          JOIN pg_roles o ON o.oid = c.relowner
         WHERE p.oid = 'synapse.sweep(boolean)'::regprocedure
           AND NOT r.rolsuper AND NOT pg_has_role(r.oid, o.oid, 'MEMBER') AND NOT pg_has_role(o.oid, r.oid, 'MEMBER')
           -- One that may do more than own things is left alone: the code could reach it.
           AND NOT EXISTS (SELECT FROM pg_roles m WHERE pg_has_role(o.oid, m.oid, 'MEMBER')
                              AND (m.rolsuper OR m.rolcreaterole OR m.rolreplication OR m.rolbypassrls
                                   OR m.rolname ~ '^pg_' AND m.rolname <> 'pg_database_owner'))
    LOOP
        EXECUTE v_grant;
    END LOOP;
END $$;

-- A stored value may break a constraint that its domain has got as NOT VALID, and a copy of that value is not checked
-- again. The daemon sends it as a text, which is. So it turns these constraints off, and on again before it commits. No
-- other session sees that. Returns whether there are any.
CREATE OR REPLACE FUNCTION synapse.pause_domain_checks(p_pauses boolean) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    UPDATE pg_constraint SET contype = CASE WHEN p_pauses THEN 't' ELSE 'c' END::"char"
     WHERE (conrelid, contype) = (0, CASE WHEN p_pauses THEN 'c' ELSE 't' END::"char")
       AND contypid <> 0 AND NOT convalidated;
    RETURN FOUND;
END $$;
