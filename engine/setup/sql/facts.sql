-- The schema of this database and the server's roles, as facts that are the same on every node that ran the same
-- statements. They hold no OID and no column number, and nothing that the daemon sets for one node: replica identities,
-- the ranges of sequences, its own role and grants.
-- sql.rs fills in the braces: for all objects, or for those of one statement.
WITH roles AS (
    SELECT oid, quote_ident(rolname) AS name FROM pg_roles WHERE rolname <> 'synapse' AND (NOT {daemon} OR rolsuper)
    UNION ALL SELECT 0, 'PUBLIC'
),
here AS (SELECT * FROM pg_database WHERE datname = current_database()),
-- What initdb makes has OIDs below 16384.
candidates (class, oid, owner, acl, definition) AS (
    SELECT tableoid, oid, nspowner, coalesce(nspacl, acldefault('n', nspowner)), ''::text COLLATE "C"
      FROM pg_namespace WHERE nspname !~ '^(pg_|synapse$|information_schema$)'
    UNION ALL
    SELECT c.tableoid, c.oid, relowner,
           coalesce(relacl, acldefault(CASE relkind WHEN 'S' THEN 's' ELSE 'r' END::"char", relowner)),
           concat_ws(' ', CASE WHEN relpersistence = 'u' AND relkind = 'r' THEN 'UNLOGGED' END,
                     'OF ' || nullif(reloftype, 0)::regtype,
                     (SELECT CASE WHEN relispartition THEN 'PARTITION OF ' ELSE 'INHERITS ' END
                             || string_agg(inhparent::regclass::text, ', ' ORDER BY inhseqno)
                        FROM pg_inherits WHERE inhrelid = c.oid),
                     pg_get_expr(relpartbound, c.oid), 'PARTITION BY ' || pg_get_partkeydef(c.oid),
                     (SELECT 'USING ' || amname FROM pg_am WHERE oid = relam AND amname <> 'heap'),
                     (SELECT 'WITH (' || string_agg(o, ', ' ORDER BY o COLLATE "C") || ')' FROM unnest(reloptions) o),
                     CASE WHEN relrowsecurity THEN 'ROW LEVEL SECURITY' END,
                     CASE WHEN relforcerowsecurity THEN 'FORCED' END,
                     (SELECT concat('AS ', seqtypid::regtype, ' CACHE ', seqcache, CASE WHEN seqcycle THEN ' CYCLE' END)
                        FROM pg_sequence WHERE seqrelid = c.oid),
                     (SELECT concat_ws(' ', 'SERVER', srvname, ftoptions)
                        FROM pg_foreign_table JOIN pg_foreign_server s ON s.oid = ftserver
                       WHERE ftrelid = c.oid))
      FROM pg_class c
     WHERE c.oid >= 16384 AND relkind IN ('r', 'p', 'v', 'm', 'f', 'S') AND relpersistence <> 't'
    UNION ALL
    SELECT t.tableoid, t.oid, typowner, coalesce(typacl, acldefault('T', typowner)),
           CASE typtype
               WHEN 'e' THEN (SELECT concat('ENUM (',
                                            string_agg(quote_literal(enumlabel), ', ' ORDER BY enumsortorder), ')')
                                FROM pg_enum WHERE enumtypid = t.oid)
               WHEN 'd' THEN concat_ws(' ', 'DOMAIN', format_type(typbasetype, typtypmod),
                                       'COLLATE ' || nullif(nullif(typcollation, 0), 100)::regcollation,
                                       CASE WHEN typnotnull THEN 'NOT NULL' END,
                                       'DEFAULT ' || pg_get_expr(typdefaultbin, 0))
               WHEN 'r' THEN (SELECT 'RANGE OF ' || rngsubtype::regtype FROM pg_range WHERE rngtypid = t.oid)
               -- The text of a value has its fields by position.
               WHEN 'c' THEN (SELECT concat('(',
                                            string_agg(format('%I %s', attname, format_type(atttypid, atttypmod)), ', '
                                                       ORDER BY attnum),
                                            ')')
                                FROM pg_attribute
                               WHERE attrelid = typrelid AND NOT attisdropped)
               ELSE concat('INPUT ', typinput, ' OUTPUT ', typoutput) END
      FROM pg_type t
     WHERE t.oid >= 16384
       AND NOT EXISTS (SELECT FROM pg_depend d WHERE (d.classid, d.objid, d.deptype) = (t.tableoid, t.oid, 'i'))
    UNION ALL
    SELECT p.tableoid, p.oid, proowner, coalesce(proacl, acldefault('f', proowner)),
           CASE WHEN prokind = 'a' THEN (SELECT concat_ws(' ', 'SFUNC', aggtransfn, 'STYPE', aggtranstype::regtype,
                                                          'FINALFUNC', aggfinalfn, 'INITCOND ' || agginitval)
                                           FROM pg_aggregate WHERE aggfnoid = p.oid)
                WHEN prosqlbody IS NULL THEN pg_get_functiondef(p.oid)
                ELSE concat('RETURNS ', pg_get_function_result(p.oid)) END
      FROM pg_proc p
     WHERE p.oid >= 16384
       AND NOT EXISTS (SELECT FROM pg_depend d WHERE (d.classid, d.objid, d.deptype) = (p.tableoid, p.oid, 'i'))
    UNION ALL
    SELECT tableoid, oid, NULL, NULL, concat('VERSION ', extversion, ' SCHEMA ', extnamespace::regnamespace)
      FROM pg_extension WHERE extname <> 'plpgsql'
    UNION ALL
    SELECT tableoid, oid, oprowner, NULL, 'FUNCTION ' || oprcode FROM pg_operator WHERE oid >= 16384 AND oprcode <> 0
    UNION ALL
    SELECT tableoid, oid, NULL, NULL, concat_ws(' ', castfunc::regprocedure, castcontext, castmethod)
      FROM pg_cast WHERE oid >= 16384
    UNION ALL SELECT tableoid, oid, stxowner, NULL, pg_get_statisticsobjdef(oid) FROM pg_statistic_ext
    UNION ALL
    -- The column of an ICU locale has three names in five versions.
    SELECT tableoid, oid, collowner, NULL,
           concat_ws(' ', collprovider,
                     coalesce(to_jsonb(c) ->> 'colllocale', to_jsonb(c) ->> 'colliculocale', collcollate::text),
                     'RULES ' || (to_jsonb(c) ->> 'collicurules'),
                     CASE WHEN NOT collisdeterministic THEN 'NONDETERMINISTIC' END)
      FROM pg_collation c
     WHERE collnamespace <> 'pg_catalog'::regnamespace
    UNION ALL SELECT tableoid, oid, dictowner, NULL, concat(dictinitoption) FROM pg_ts_dict WHERE oid >= 16384
    UNION ALL
    SELECT tableoid, oid, cfgowner, NULL,
           (SELECT concat(string_agg(concat(maptokentype, ' ', mapdict::regdictionary), E'\n'
                                     ORDER BY maptokentype, mapseqno))
              FROM pg_ts_config_map WHERE mapcfg = c.oid)
      FROM pg_ts_config c WHERE oid >= 16384
    -- Of these only name, owner and privileges count.
    -- The options of a foreign server may differ by node, and may be secret.
    UNION ALL SELECT tableoid, oid, srvowner, coalesce(srvacl, acldefault('S', srvowner)), '' FROM pg_foreign_server
    UNION ALL
    SELECT tableoid, oid, fdwowner, coalesce(fdwacl, acldefault('F', fdwowner)), '' FROM pg_foreign_data_wrapper
    UNION ALL SELECT tableoid, oid, opcowner, NULL, '' FROM pg_opclass WHERE oid >= 16384
    UNION ALL
    SELECT tableoid, oid, NULL, defaclacl, ''
      FROM pg_default_acl
     WHERE cardinality(defaclacl) = 0
        OR ARRAY(SELECT a::text FROM aclexplode(defaclacl) a WHERE grantee IN (SELECT oid FROM roles) ORDER BY 1)
           <> ARRAY(SELECT a::text
                      FROM aclexplode(acldefault(translate(defaclobjtype::text, 'S', 's')::"char", defaclrole)) a
                     WHERE defaclnamespace = 0 ORDER BY 1)
),
objects AS MATERIALIZED (
    SELECT c.*, i.type || ' ' || i.identity AS object
      FROM candidates c, pg_identify_object(c.class, c.oid, 0) i
     WHERE {wanted} AND coalesce(i.schema, '') !~ '^(pg_temp_|synapse$)'
       AND NOT EXISTS (SELECT FROM pg_depend d WHERE (d.classid, d.objid, d.deptype) = (c.class, c.oid, 'e'))
),
relations AS (SELECT object, oid FROM objects WHERE class = 'pg_class'::regclass AND object NOT LIKE 'sequence %'),
columns AS (
    SELECT r.object, a.attrelid, a.attnum, a.attname, a.attacl
      FROM relations r JOIN pg_attribute a ON attrelid = r.oid AND attnum > 0 AND NOT attisdropped),
of_objects (object, part, definition, scope) AS (
    SELECT object, ''::text, definition, 'all' FROM objects
    UNION ALL SELECT object, 'owner', owner::regrole::text, 'all' FROM objects
    UNION ALL
    SELECT object,
           'comment'
           || coalesce(' on '
                       || (SELECT quote_ident(attname) FROM pg_attribute WHERE (attrelid, attnum) = (objoid, objsubid)),
                       ''),
           description, 'all'
      FROM objects o JOIN pg_description ON (classoid, objoid) = (o.class, o.oid)
     WHERE o.object <> 'schema public' AND o.class <> 'pg_extension'::regclass
    UNION ALL
    -- GRANT ALL includes MAINTAIN from 17 on.
    SELECT object,
           concat(CASE WHEN new THEN 'maintenance by ' ELSE 'privileges of ' END,
                  CASE WHEN grantee = owner THEN 'the owner' ELSE r.name END, place),
           string_agg(DISTINCT privilege, ', ' ORDER BY privilege), CASE WHEN new THEN 'major' ELSE 'all' END
      FROM (SELECT object, '' AS place, owner, acl FROM objects
            UNION ALL SELECT object, ' on ' || quote_ident(attname), NULL, attacl FROM columns) o
      CROSS JOIN aclexplode(nullif(acl, '{}')) a
      JOIN roles r ON r.oid = grantee,
           LATERAL (SELECT privilege_type = 'MAINTAIN',
                           concat(privilege_type,
                                  CASE WHEN is_grantable THEN ' WITH GRANT OPTION' END) COLLATE "C") p (new, privilege)
     GROUP BY 1, 2, 4
    UNION ALL
    SELECT object, 'column ' || quote_ident(attname),
           concat_ws(
               ' ', format_type(atttypid, atttypmod), 'COLLATE ' || nullif(attcollation, typcollation)::regcollation,
               CASE WHEN attnotnull THEN concat('NOT NULL', (SELECT ' NOT VALID' FROM pg_constraint k
                   WHERE (conrelid, contype, conkey[1]) = (attrelid, 'n', attnum) AND NOT convalidated LIMIT 1)) END,
               CASE attgenerated WHEN '' THEN 'DEFAULT ' WHEN 's' THEN 'STORED AS ' ELSE 'VIRTUAL AS ' END
               || pg_get_expr(adbin, adrelid),
               CASE attidentity WHEN 'a' THEN 'GENERATED ALWAYS AS IDENTITY'
                                WHEN 'd' THEN 'GENERATED BY DEFAULT AS IDENTITY' END,
               'STORAGE ' || nullif(attstorage, typstorage)::text),
           'all'
      FROM relations r
      JOIN pg_attribute ON attrelid = r.oid AND attnum > 0 AND NOT attisdropped
      JOIN pg_type t ON t.oid = atttypid
      LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
    UNION ALL
    SELECT object, 'order of columns', string_agg(quote_ident(attname), ', ' ORDER BY attnum), 'otherwise equal'
      FROM columns GROUP BY 1
    UNION ALL
    -- From 18 on NOT NULL is a constraint too, and the foreign keys that partitions inherit have other names.
    SELECT object, 'constraint ' || quote_ident(conname), pg_get_constraintdef(c.oid), 'all'
      FROM objects o JOIN pg_constraint c ON conrelid = CASE o.class WHEN 'pg_class'::regclass THEN o.oid ELSE 0 END
                                         AND contypid = CASE o.class WHEN 'pg_type'::regclass THEN o.oid ELSE 0 END
     WHERE contype NOT IN ('n', 't') AND NOT (contype = 'f' AND conparentid <> 0)
    UNION ALL
    SELECT object, 'index ' || indexrelid::regclass,
           pg_get_indexdef(indexrelid) || CASE WHEN indisvalid THEN '' ELSE ' INVALID' END, 'all'
      FROM relations r JOIN pg_index ON indrelid = r.oid
     WHERE NOT EXISTS (SELECT FROM pg_constraint WHERE (conrelid, conindid) = (indrelid, indexrelid) AND contype <> 'f')
    UNION ALL
    SELECT object, 'trigger ' || quote_ident(tgname),
           {trigger}
           || CASE tgenabled WHEN 'D' THEN ' DISABLED' WHEN 'A' THEN ' ALWAYS' WHEN 'R' THEN ' REPLICA' ELSE '' END,
           'all'
      FROM relations r JOIN pg_trigger t ON tgrelid = r.oid
     WHERE NOT tgisinternal AND tgparentid = 0 AND tgname !~ '^synapse_(joining|fence)'
    UNION ALL
    SELECT object, 'policy ' || quote_ident(polname),
           concat_ws(' ', CASE WHEN NOT polpermissive THEN 'AS RESTRICTIVE' END, 'FOR',
                     CASE polcmd WHEN 'r' THEN 'SELECT' WHEN 'a' THEN 'INSERT'
                                 WHEN 'w' THEN 'UPDATE' WHEN 'd' THEN 'DELETE' ELSE 'ALL' END,
                     'TO',
                     (SELECT string_agg(name, ', ' ORDER BY convert_to(name, 'UTF8'))
                        FROM roles WHERE oid = ANY (polroles)),
                     'USING ' || pg_get_expr(polqual, polrelid), 'WITH CHECK ' || pg_get_expr(polwithcheck, polrelid)),
           'all'
      FROM relations r JOIN pg_policy ON polrelid = r.oid
    -- Each major version prints a query in its own way.
    UNION ALL
    SELECT object, 'query', pg_get_viewdef(r.oid), 'major'
      FROM relations r JOIN pg_rewrite ON ev_class = r.oid AND rulename = '_RETURN'
    UNION ALL
    SELECT object, 'rule ' || quote_ident(rulename) || v.suffix, v.definition, v.scope
      FROM relations r
      JOIN pg_rewrite w ON ev_class = r.oid AND rulename <> '_RETURN',
           LATERAL (VALUES ('',
                            CASE ev_enabled WHEN 'D' THEN 'DISABLED' WHEN 'A' THEN 'ALWAYS'
                                            WHEN 'R' THEN 'REPLICA' ELSE '' END,
                            'all'),
                           (', its text', pg_get_ruledef(w.oid), 'major')) v (suffix, definition, scope)
    UNION ALL
    SELECT object, 'body', pg_get_functiondef(p.oid), 'major'
      FROM objects o JOIN pg_proc p ON (p.tableoid, p.oid) = (o.class, o.oid)
     WHERE prosqlbody IS NOT NULL {kinds}
),
-- No event trigger sees these. Each has the statement that makes it.
-- :"DBNAME" is psql's: the database may have another name on each node.
of_roles (object, part, definition, statement) AS (
    SELECT 'role ' || name, v.part, v.definition,
           CASE v.part WHEN '' THEN 'CREATE ROLE ' || name
                       ELSE concat_ws(' ', 'ALTER ROLE', name, v.part, nullif(v.definition, '')) END
      FROM roles
      JOIN pg_roles USING (oid),
           LATERAL (VALUES ('', '', true), ('LOGIN', '', rolcanlogin),
                           ('SUPERUSER', '', rolsuper), ('CREATEDB', '', rolcreatedb),
                           ('CREATEROLE', '', rolcreaterole), ('REPLICATION', '', rolreplication),
                           ('BYPASSRLS', '', rolbypassrls), ('NOINHERIT', '', NOT rolinherit),
                           ('CONNECTION LIMIT', rolconnlimit::text, rolconnlimit >= 0),
                           ('VALID UNTIL', quote_literal(rolvaliduntil),
                            rolvaliduntil < 'infinity')) v (part, definition, holds)
     WHERE holds AND rolname !~ '^pg_'
    UNION ALL
    SELECT 'role ' || member, 'member of ' || role, options,
           format('GRANT %s TO %s', role, member) || coalesce(' WITH ' || nullif(options, ''), '')
      -- From 16 on there is a row for each grantor, with two more options.
      FROM (SELECT m.name AS member, r.name AS role,
                   concat_ws(', ', CASE WHEN bool_or(admin_option) THEN 'ADMIN OPTION' END,
                             'INHERIT '
                             || nullif(bool_or((to_jsonb(a) ->> 'inherit_option')::bool), bool_or(rolinherit)),
                             'SET ' || nullif(bool_or((to_jsonb(a) ->> 'set_option')::bool), true)) AS options
              FROM pg_auth_members a
              JOIN roles m ON m.oid = a.member
              JOIN roles r ON r.oid = a.roleid
              JOIN pg_roles p ON p.oid = a.member
             WHERE rolname !~ '^pg_' GROUP BY 1, 2) g
    UNION ALL SELECT 'database', '', concat('ENCODING ', pg_encoding_to_char(encoding)), NULL FROM here
    UNION ALL SELECT 'database', 'owner', datdba::regrole::text, NULL FROM here
    UNION ALL
    SELECT 'database', format('%s for %s', privilege_type, name),
           CASE WHEN bool_or(is_grantable) THEN 'WITH GRANT OPTION' ELSE '' END,
           format('GRANT %s ON DATABASE :"DBNAME" TO %s%s',
                  privilege_type, name, CASE WHEN bool_or(is_grantable) THEN ' WITH GRANT OPTION' END)
      FROM here
      CROSS JOIN aclexplode(nullif(coalesce(datacl, acldefault('d', datdba)), '{}'))
      JOIN roles r ON r.oid = grantee
     WHERE grantee <> datdba GROUP BY privilege_type, name
    UNION ALL
    SELECT CASE setrole WHEN 0 THEN 'database' ELSE 'role ' || name END,
           concat('setting ', key, CASE setdatabase WHEN 0 THEN ' in all databases' END), value,
           format('ALTER ROLE %s%s SET %I = %s', CASE setrole WHEN 0 THEN 'ALL' ELSE name END,
                  CASE WHEN setdatabase <> 0 THEN ' IN DATABASE :"DBNAME"' END, key,
                  -- These take a list of names. A role chooses its own, so each is quoted.
                  coalesce((SELECT string_agg(quote_literal(coalesce(replace(m[1], '""', '"'), lower(m[2]))), ', ')
                              FROM regexp_matches(value, '"((?:[^"]|"")*)"|([^,\s"][^,\s]*)', 'g') m
                             WHERE key ~ '^(search_path|temp_tablespaces|\w+_preload_libraries)$'),
                           quote_literal(value)))
      FROM pg_db_role_setting JOIN roles r ON r.oid = setrole, pg_options_to_table(setconfig) o (key, value)
     WHERE setdatabase IN (0, (SELECT oid FROM here)) AND name !~ '^pg_'
)
SELECT object, part,
       CASE WHEN length(definition) <= 50000 THEN definition
            ELSE left(definition, 50000) || E'\n... SHA-256 '
                 || encode(sha256(convert_to(definition, 'UTF8')), 'hex') END,
       scope, statement
  FROM (SELECT *, NULL AS statement FROM of_objects
        UNION ALL SELECT object, part, definition, 'all', statement FROM of_roles WHERE {with roles}) facts
 -- What is dropped meanwhile has no name or no definition.
 WHERE object IS NOT NULL AND definition IS NOT NULL
 ORDER BY convert_to(object, 'UTF8'), convert_to(part, 'UTF8')
