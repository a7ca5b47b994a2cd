-- The daemon's role. One that exists and can do the work keeps its attributes and memberships.
DO $$
DECLARE
    v_role   text := current_setting('synapse.role');
    v_found  record;
    v_rights text;
BEGIN
    SELECT oid, rolsuper, rolreplication INTO v_found FROM pg_roles WHERE rolname = v_role;
    -- Before 15 only a superuser may set session_replication_role.
    IF v_found.rolsuper THEN
        NULL;
    ELSIF current_setting('server_version_num')::int < 150000 THEN
        v_rights := format('ALTER ROLE %I REPLICATION BYPASSRLS SUPERUSER;', v_role);
    ELSIF (v_found.rolreplication
           AND has_parameter_privilege(v_found.oid, 'session_replication_role', 'SET')) IS NOT TRUE THEN
        v_rights := format(
            'ALTER ROLE %1$I REPLICATION BYPASSRLS; GRANT pg_read_all_data, pg_write_all_data, pg_monitor TO %1$I; '
            'GRANT SET ON PARAMETER session_replication_role, deadlock_timeout TO %1$I;',
            v_role);
    END IF;
    IF v_found.oid IS NULL THEN
        EXECUTE format('CREATE ROLE %I LOGIN', v_role);
    -- These rights reach all data, so a role that an application may use does not get them unasked.
    ELSIF v_rights IS NOT NULL
          AND (EXISTS (SELECT FROM pg_shdepend
                        WHERE (refclassid, refobjid) = ('pg_authid'::regclass, v_found.oid) AND deptype <> 'a')
               OR EXISTS (SELECT FROM pg_auth_members WHERE v_found.oid IN (member, roleid) AND roleid >= 16384)
               OR EXISTS (
                   SELECT FROM pg_class, aclexplode(relacl)
                    WHERE grantee = v_found.oid AND relnamespace IS DISTINCT FROM to_regnamespace('synapse'))) THEN
        RAISE insufficient_privilege USING
            MESSAGE = format('role %I lacks rights that the daemon needs, and seems to have another use', v_role),
            HINT = 'Name a new role in [postgres] dsn, or run: ' || v_rights;
    ELSIF v_rights IS NOT NULL THEN
        RAISE WARNING 'role % lacked rights that the daemon needs', quote_ident(v_role)
            USING DETAIL = 'It has got them by: ' || v_rights;
    END IF;
    EXECUTE coalesce(v_rights, '');
    -- These belong to the database, so a role from pg_dumpall --globals-only lacks them.
    EXECUTE format('GRANT CONNECT, CREATE ON DATABASE %I TO %I', current_database(), v_role);
    EXECUTE (SELECT format('GRANT EXECUTE ON FUNCTION %s TO %I', string_agg(oid::regprocedure::text, ', '), v_role)
               FROM pg_proc WHERE pronamespace = 'pg_catalog'::regnamespace AND proname ~ '^pg_.*replication_origin');
END $$;
