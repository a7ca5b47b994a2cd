-- The roles that were made from a preset, with the tables that a role may insert into if it is no application's.
SELECT rolname::text, preset, rolcanlogin,
       ARRAY(SELECT c.oid::regclass::text FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
              WHERE preset <> 'app' AND relkind IN ('r', 'p', 'v', 'f') AND NOT synapse.is_local_schema(nspname)
                AND has_any_column_privilege(r.oid, c.oid, 'INSERT') ORDER BY 1),
       (SELECT count(*) FROM pg_shdepend WHERE (refobjid, deptype) = (r.oid, 'o'))
  FROM pg_roles r,
       LATERAL (
           SELECT CASE WHEN bool_or(defaclrole = 'pg_write_all_data'::regrole) THEN 'app'
                       WHEN bool_or(defaclobjtype = 'f') THEN 'feed'
                       WHEN shobj_description(r.oid, 'pg_authid') = 'SynapseDB preset agent' THEN 'agent'
                       ELSE 'readonly' END
             FROM pg_default_acl, aclexplode(defaclacl)
            WHERE grantee = r.oid AND grantee <> defaclrole AND defaclrole::regrole::text ~ '^pg_(read|write)_all_data$'
           HAVING count(*) > 0) AS it (preset)
 ORDER BY 1
