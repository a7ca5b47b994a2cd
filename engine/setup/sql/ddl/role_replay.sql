-- Carries out a peer's changes of roles and of the database (roles.sql). Each can be repeated.

-- From 16 on a role revokes only what it has granted, so each grant keeps its grantor.
CREATE OR REPLACE FUNCTION synapse.set_membership(p_member name, p_role name, p_grants jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_role     oid := quote_ident(p_role)::regrole;
    v_grantors oid[] := '{}';
    g          record;
BEGIN
    IF current_setting('server_version_num')::integer < 160000 THEN
        EXECUTE format('REVOKE %I FROM %I', p_role, p_member);
        -- Here every member can take the role, and with it the attributes that none inherits.
        IF p_grants @? '$[*] ? (@.set != false)'
           OR p_grants @? '$[*] ? (@.inherit != false)' AND NOT synapse.is_privileged(p_role)
              AND NOT EXISTS (SELECT FROM pg_roles WHERE rolbypassrls AND pg_has_role(v_role, oid, 'MEMBER')) THEN
            EXECUTE format('GRANT %I TO %I %s',
                           p_role, p_member, CASE WHEN p_grants @> '[{"admin": true}]' THEN 'WITH ADMIN OPTION' END);
        END IF;
        RETURN;
    END IF;
    FOR g IN SELECT w.*,
                    coalesce((SELECT member FROM pg_auth_members
                               WHERE (roleid, member) = (v_role, to_regrole(quote_ident(w.by))) AND admin_option
                               LIMIT 1),
                             10) AS grantor
               FROM jsonb_to_recordset(p_grants) AS w (by name, admin boolean, inherit boolean, set boolean)
    LOOP
        EXECUTE format('GRANT %I TO %I WITH %s GRANTED BY %s', p_role, p_member,
                       concat_ws(', ', 'ADMIN ' || g.admin, 'INHERIT ' || g.inherit, 'SET ' || g.set),
                       g.grantor::regrole);
        v_grantors := v_grantors || g.grantor;
    END LOOP;
    FOR g IN SELECT grantor FROM pg_auth_members
              WHERE (roleid, member) = (v_role, quote_ident(p_member)::regrole) AND grantor <> ALL (v_grantors)
              ORDER BY grantor DESC
    LOOP
        EXECUTE format('REVOKE %I FROM %I GRANTED BY %s CASCADE', p_role, p_member, g.grantor::regrole);
    END LOOP;
END $$;

-- A setting's stored value as ALTER ROLE takes it. Some are lists of names, and each of those is quoted.
CREATE OR REPLACE FUNCTION synapse.setting_literal(p_name text, p_value text) RETURNS text
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$
    SELECT coalesce(string_agg(quote_literal(coalesce(replace(m[1], '""', '"'), lower(m[2]))), ', '),
                    quote_literal(p_value), 'DEFAULT')
      FROM regexp_matches(p_value, '"((?:[^"]|"")*)"|([^,\s"][^,\s]*)', 'g') AS m
     WHERE p_name ~ '^(search_path|temp_tablespaces|\w+_preload_libraries)$'
$$;

-- No SECURITY DEFINER function may name the settings `role` and `session_authorization`. So they have another name
-- while the statement runs.
CREATE OR REPLACE FUNCTION synapse.rename_setting(p_role name, p_old text, p_new text) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp
AS $$
    UPDATE pg_db_role_setting
       SET setconfig = ARRAY(SELECT coalesce(nullif(option_name, p_old), p_new) || '=' || option_value
                               FROM pg_options_to_table(setconfig))
     WHERE setrole = coalesce(to_regrole(quote_ident(p_role))::oid, 0)
       AND p_old IN (SELECT option_name FROM pg_options_to_table(setconfig))
$$;

-- A change without a value removes something. Key words come from the peer's catalogue, never from its users.
CREATE OR REPLACE FUNCTION synapse.role_statement(p_kind text, p_role name, p_item text, p_value jsonb) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_text    text := p_value #>> '{}';
    v_grantee text := coalesce(quote_ident(p_role), 'PUBLIC');
    v_here    text := format('DATABASE %I', current_database());
BEGIN
    CASE p_kind
    WHEN 'create' THEN RETURN format('CREATE ROLE %I PASSWORD %L', p_role, nullif(v_text, ''));
    WHEN 'password' THEN RETURN format('ALTER ROLE %I PASSWORD %L', p_role, nullif(v_text, ''));
    WHEN 'drop' THEN RETURN format('DROP ROLE %I', p_role);
    WHEN 'rename' THEN RETURN format('ALTER ROLE %I RENAME TO %I', p_role, p_item);
    WHEN 'reassign' THEN RETURN format('REASSIGN OWNED BY %I TO %I', p_role, p_item);
    WHEN 'owner' THEN RETURN format('ALTER %s OWNER TO %I', v_here, p_role);
    WHEN 'limit' THEN RETURN format('ALTER %s CONNECTION LIMIT %s', v_here, v_text::integer);
    WHEN 'comment' THEN RETURN format('COMMENT ON %s IS %L', coalesce('ROLE ' || quote_ident(p_role), v_here), v_text);
    WHEN 'member' THEN RETURN format('SELECT synapse.set_membership(%L, %L, %L)', p_role, p_item, p_value);
    WHEN 'options' THEN
        RETURN (SELECT format('ALTER ROLE %I %s', p_role,
                              string_agg(CASE WHEN value = 'true' THEN key
                                              WHEN value = 'false' THEN 'NO' || key
                                              WHEN key = 'VALID UNTIL' THEN format('%s %L', key, value)
                                              ELSE format('%s %s', key, value::integer) END,
                                         ' '))
                  FROM jsonb_each_text(p_value));
    WHEN 'setting', 'setting here' THEN
        IF p_item IN ('role', 'session_authorization') THEN
            RETURN format('SELECT synapse.rename_setting(%L, %L, %L); %s; '
                          'SELECT synapse.rename_setting(%1$L, %3$L, %2$L)',
                          p_role, p_item, 'synapse.renamed',
                          synapse.role_statement(p_kind, p_role, 'synapse.renamed', p_value));
        END IF;
        RETURN format('ALTER ROLE %s %s SET %s = %s',
                      coalesce(quote_ident(p_role), 'ALL'), CASE p_kind WHEN 'setting here' THEN 'IN ' || v_here END,
                      (SELECT string_agg(quote_ident(part), '.') FROM string_to_table(p_item, '.') AS part),
                      synapse.setting_literal(p_item, v_text));
    WHEN 'grant' THEN
        -- A REVOKE with CASCADE follows the grantors, so each node must record the same.
        IF p_item ~ ' ' THEN
            RETURN format('SELECT synapse.run_as(%L, ''{}'', %L)', substring(p_item FROM ' (.*)'),
                          synapse.role_statement(p_kind, p_role, split_part(p_item, ' ', 1), p_value));
        END IF;
        RETURN format(CASE v_text WHEN 'true' THEN 'GRANT %s ON %s TO %s WITH GRANT OPTION'
                                  WHEN 'false' THEN
                                      'GRANT %s ON %s TO %s; REVOKE GRANT OPTION FOR %1$s ON %2$s FROM %3$s CASCADE'
                                  ELSE 'REVOKE %s ON %s FROM %s CASCADE' END,
                      p_item, v_here, v_grantee);
    WHEN 'event trigger' THEN
        RETURN concat_ws('; ', format('DROP EVENT TRIGGER IF EXISTS %I', p_item), (
            SELECT format('CREATE EVENT TRIGGER %1$I ON %I %s EXECUTE FUNCTION %I.%I(); ALTER EVENT TRIGGER %1$I %6$s; '
                          'ALTER EVENT TRIGGER %1$I OWNER TO %7$I; COMMENT ON EVENT TRIGGER %1$I IS %8$L',
                          p_item, event,
                          (SELECT 'WHEN TAG IN (' || string_agg(quote_literal(tag), ', ') || ')' FROM unnest(tags) tag),
                          schema, function,
                          CASE enabled WHEN 'D' THEN 'DISABLE' WHEN 'R' THEN 'ENABLE REPLICA'
                                       WHEN 'A' THEN 'ENABLE ALWAYS' ELSE 'ENABLE' END,
                          coalesce(owner, pg_get_userbyid(10)), comment)
              FROM jsonb_to_record(p_value) AS t (event text, tags text[], enabled text, schema name, function name,
                                                  owner name, comment text)
             WHERE p_value IS NOT NULL));
    WHEN 'clustered' THEN
        RETURN concat((SELECT format('ALTER TABLE %s CLUSTER ON %I', indrelid::regclass, relname)
                         FROM pg_index JOIN pg_class c ON c.oid = indexrelid
                        WHERE indexrelid = to_regclass(p_item) AND indisvalid));
    WHEN 'parameter', 'privileges' THEN
        RETURN (SELECT format('REVOKE ALL ON %s FROM %s CASCADE; %s', object, v_grantee,
                              string_agg(format('GRANT %s ON %s TO %s %s', key, object, v_grantee,
                                                CASE value WHEN 'true' THEN 'WITH GRANT OPTION' END),
                                         '; ') FILTER (WHERE key IS NOT NULL))
                  FROM concat(CASE p_kind WHEN 'parameter' THEN format('PARAMETER %I', p_item) ELSE p_item END) object
                  LEFT JOIN jsonb_each_text(p_value) ON true
                 GROUP BY object);
    END CASE;
END $$;

-- Returns what it has left out, and why. p_daemon is the role of this node's daemon.
CREATE OR REPLACE FUNCTION synapse.change_roles(p_changes jsonb, p_passwords boolean, p_daemon name) RETURNS SETOF text
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp SET client_min_messages = error SET jit = off SET synapse.ddl = 'ignore'
AS $$
DECLARE
    c        record;
    v_exists boolean;
BEGIN
    -- A concurrent ALTER ROLE, as of follow_password(), would fail this one.
    LOCK TABLE pg_authid IN SHARE ROW EXCLUSIVE MODE;
    FOR c IN SELECT *
               FROM jsonb_to_recordset(p_changes) AS changes (
                        kind text, role name, item text, value jsonb, privileged boolean) LOOP
        v_exists := to_regrole(quote_ident(c.role)) IS NOT NULL;
        CONTINUE WHEN CASE c.kind WHEN 'create' THEN v_exists WHEN 'password' THEN NOT p_passwords
                                  ELSE c.value IS NULL AND c.role IS NOT NULL AND NOT v_exists END;
        BEGIN
            IF c.role = p_daemon AND c.kind IN ('password', 'options', 'rename', 'drop') THEN
                RAISE insufficient_privilege USING MESSAGE = 'the daemon of this node signs in as this role';
            ELSIF NOT c.privileged AND c.value IS NOT NULL
                  AND synapse.is_privileged(coalesce(c.item::name, c.role)) THEN
                RAISE insufficient_privilege USING
                    MESSAGE = format('%I has more rights on this node', coalesce(c.item, c.role::text));
            END IF;
            EXECUTE synapse.role_statement(c.kind, c.role, c.item, c.value);
        EXCEPTION WHEN syntax_error_or_access_rule_violation OR data_exception
                       OR feature_not_supported OR invalid_grantor OR invalid_catalog_name
                       OR dependent_objects_still_exist OR object_in_use OR cant_change_runtime_param THEN
            RETURN NEXT format('%s of %s: %s',
                               concat_ws(' ', c.kind, c.item), coalesce('role ' || c.role, 'the database'), SQLERRM);
            -- It may own objects in another database of this server.
            IF c.kind = 'drop' AND c.role <> p_daemon THEN
                EXECUTE format('ALTER ROLE %I NOLOGIN', c.role);
            END IF;
        END;
    END LOOP;
END $$;

-- Any role can change its own settings, so a refusal must not stop the link.
CREATE OR REPLACE FUNCTION synapse.replay_roles(p_key bytea, p_changes jsonb, p_passwords boolean) RETURNS SETOF text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM synapse.require_key(p_key);
    PERFORM synapse.remember('end', 'changes of roles', p_changes);
    RETURN QUERY SELECT synapse.change_roles(p_changes, p_passwords, session_user);
END $$;
