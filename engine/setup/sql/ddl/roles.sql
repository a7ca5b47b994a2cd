-- Sends changes of roles, of the database and of event triggers to the peers (decision 25). No event trigger sees
-- those, so an endpoint has the catalogue compared before and after a statement that may make one. role_replay.sql is
-- the peer's side.

-- Whether a role can reach more than its own data.
CREATE OR REPLACE FUNCTION synapse.is_privileged(p_role name) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
    SELECT EXISTS (SELECT FROM pg_roles r WHERE pg_has_role(to_regrole(quote_ident(p_role))::oid, r.oid, 'MEMBER')
                      AND (r.rolsuper OR r.rolreplication OR r.rolcreaterole OR r.rolname LIKE 'pg\_%\_server\_%'))
$$;

-- docs/internals/formats.md lists the kinds. The key has OIDs, so it outlasts a new name. A null role is PUBLIC or ALL.
CREATE OR REPLACE FUNCTION synapse.role_facts() RETURNS TABLE (key text, kind text, role name, item text, value jsonb)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET TimeZone = 'UTC' SET DateStyle = 'ISO' SET jit = off
AS $$
DECLARE
    v_here oid := (SELECT oid FROM pg_database WHERE datname = current_database());
BEGIN
    RETURN QUERY
        SELECT concat_ws(' ', f.kind, f.role, coalesce(f.id, f.item)), f.kind, a.rolname, f.item, f.value
          FROM (
              SELECT v.kind, r.oid, NULL, NULL, v.value
                FROM pg_authid r,
                     LATERAL (VALUES ('role', to_jsonb(rolname)),
                                     ('password', to_jsonb(coalesce(rolpassword, ''))),
                                     ('options',
                                      jsonb_build_object(
                                          'SUPERUSER', rolsuper, 'INHERIT', rolinherit, 'CREATEROLE', rolcreaterole,
                                          'CREATEDB', rolcreatedb, 'LOGIN', rolcanlogin, 'REPLICATION', rolreplication,
                                          'BYPASSRLS', rolbypassrls, 'CONNECTION LIMIT', rolconnlimit,
                                          'VALID UNTIL', rolvaliduntil::text))) AS v (kind, value)
               WHERE rolname !~ '^pg_'
              -- From 16 on each grantor has a row, with more options. Before, the role's INHERIT holds for all of its
              -- memberships. 10 is the first superuser, whose name may differ.
              UNION ALL
              SELECT 'member', member, roleid::text, pg_get_userbyid(roleid)::text,
                     jsonb_agg(jsonb_build_object(
                                   'by', pg_get_userbyid(nullif(grantor, 10)), 'admin', admin_option,
                                   'inherit', coalesce(to_jsonb(m) -> 'inherit_option', to_jsonb(rolinherit)),
                                   'set', to_jsonb(m) -> 'set_option')
                               ORDER BY grantor)
                FROM pg_auth_members m JOIN pg_authid r ON r.oid = member
               GROUP BY member, roleid
              UNION ALL
              SELECT CASE setdatabase WHEN 0 THEN 'setting' ELSE 'setting here' END,
                     setrole, NULL, option_name, to_jsonb(option_value)
                FROM pg_db_role_setting, pg_options_to_table(setconfig)
               WHERE setdatabase IN (0, v_here)
              UNION ALL
              SELECT 'grant', grantee, concat_ws(' ', privilege_type, nullif(grantor, datdba)),
                     concat_ws(' ', privilege_type, pg_get_userbyid(nullif(grantor, datdba))) COLLATE "C",
                     to_jsonb(is_grantable)
                FROM pg_database, aclexplode(nullif(coalesce(datacl, acldefault('d', datdba)), '{}'))
               WHERE oid = v_here
              -- PUBLIC has a fact even without privileges, which shows that the object exists.
              UNION ALL
              SELECT 'privileges', grantee, NULL, object COLLATE "C",
                     coalesce(jsonb_object_agg(privilege_type, is_grantable ORDER BY is_grantable)
                                  FILTER (WHERE privilege_type IS NOT NULL), '{}')
                FROM (SELECT format('DATABASE %I', datname), coalesce(datacl, acldefault('d', datdba))
                        FROM pg_database WHERE oid <> v_here
                      UNION ALL
                      SELECT format('TABLESPACE %I', spcname), coalesce(spcacl, acldefault('t', spcowner))
                        FROM pg_tablespace) AS objects (object, acl),
                     LATERAL (SELECT grantee, privilege_type, is_grantable FROM aclexplode(nullif(acl, '{}'))
                              UNION ALL SELECT 0, NULL, NULL) AS granted
               WHERE grantee <> 10 GROUP BY grantee, object
              UNION ALL SELECT 'owner', datdba, NULL, NULL, 'true' FROM pg_database WHERE oid = v_here
              UNION ALL SELECT 'limit', 0, NULL, NULL, to_jsonb(datconnlimit) FROM pg_database WHERE oid = v_here
              UNION ALL
              SELECT 'comment', CASE classoid WHEN 'pg_authid'::regclass THEN objoid ELSE 0 END,
                     NULL, NULL, to_jsonb(description)
                FROM pg_shdescription
               WHERE classoid = 'pg_authid'::regclass OR (classoid, objoid) = ('pg_database'::regclass, v_here)
              -- An extension's script makes its own on each node.
              UNION ALL
              SELECT 'event trigger', 0, NULL, evtname,
                     jsonb_build_object('event', evtevent, 'tags', evttags, 'enabled', evtenabled,
                                        'schema', nspname, 'function', proname,
                                        'owner', pg_get_userbyid(nullif(evtowner, 10)),
                                        'comment', obj_description(e.oid, 'pg_event_trigger'))
                FROM pg_event_trigger e JOIN pg_proc p ON p.oid = evtfoid JOIN pg_namespace n ON n.oid = pronamespace
               WHERE nspname <> 'synapse'
                 AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (e.tableoid, e.oid, 'e'))
              -- CLUSTER ... USING leaves this mark, and fires no event either.
              UNION ALL
              SELECT 'clustered', 0, indexrelid::text, indexrelid::regclass::text, 'true'
                FROM pg_index JOIN pg_class c ON c.oid = indexrelid
               WHERE indisclustered AND relpersistence <> 't' AND indexrelid >= 16384
              -- One object of each owner shows where REASSIGN OWNED has put them all.
              UNION ALL
              (SELECT DISTINCT ON (refobjid) 'owns', refobjid, '', ARRAY[dbid, classid, objid]::text, 'true'::jsonb
                 FROM pg_shdepend
                WHERE deptype = 'o' AND dbid IN (0, v_here)
                  AND classid NOT IN ('pg_default_acl'::regclass, 'pg_user_mapping'::regclass)
                ORDER BY refobjid, dbid DESC, objid)
          ) AS f (kind, role, id, item, value)
          LEFT JOIN pg_authid a ON a.oid = f.role
         WHERE f.role = 0 OR a.oid IS NOT NULL;
    IF current_setting('server_version_num')::integer >= 150000 THEN
        RETURN QUERY
            SELECT concat_ws(' ', 'parameter', grantee, parname), 'parameter', pg_get_userbyid(nullif(grantee, 0)),
                   parname, jsonb_object_agg(privilege_type, is_grantable ORDER BY is_grantable)
              FROM pg_parameter_acl, aclexplode(paracl)
             WHERE grantee <> 10 GROUP BY grantee, parname;
    END IF;
END $$;

-- For status: a digest of the memberships, settings and grants of each role. The empty name stands for the database.
CREATE OR REPLACE FUNCTION synapse.role_digests() RETURNS TABLE (role text, digest bytea)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT concat(role), sha256(string_agg(fact, '' ORDER BY fact))
      FROM synapse.role_facts(),
           convert_to(concat_ws(' ', kind, item,
                                CASE kind WHEN 'member' THEN NULL
                                          WHEN 'event trigger' THEN value - 'owner'
                                          WHEN 'options' THEN value - '{LOGIN, VALID UNTIL}'::text[]
                                          ELSE value END),
                      'UTF8') AS fact
     WHERE role IS DISTINCT FROM session_user
       AND (kind IN ('options', 'setting', 'setting here', 'grant', 'limit', 'event trigger')
            OR kind = 'member' AND value @? '$[*] ? (@.set != false || @.inherit != false)')
     GROUP BY role
$$;

-- The present owner of an object, from its database, class and OID. Null if it is gone, or not in this database.
CREATE OR REPLACE FUNCTION synapse.owner_of(p_object oid[]) RETURNS name
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
    -- The server records nothing for the first superuser.
    SELECT pg_get_userbyid(
               coalesce((SELECT refobjid FROM pg_shdepend
                          WHERE (dbid, classid, objid, deptype) = (p_object[1], p_object[2], p_object[3], 'o')),
                        10))
     WHERE p_object[1] <> 0 AND pg_describe_object(p_object[2], p_object[3], 0) IS NOT NULL
$$;

-- What leads from one set of facts to the other, in the order in which a peer does it. Null if nothing has changed.
CREATE OR REPLACE FUNCTION synapse.role_changes(p_before jsonb, p_now jsonb) RETURNS jsonb
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
    WITH changed AS MATERIALIZED (
        SELECT key, fact ->> 0 AS kind, fact ->> 1 AS role, fact ->> 2 AS item, b.value -> 3 AS old, n.value -> 3 AS new
          FROM jsonb_each(p_before) b FULL JOIN jsonb_each(p_now) n USING (key), coalesce(n.value, b.value) AS fact
         WHERE b.value -> 3 IS DISTINCT FROM n.value -> 3
           AND (fact ->> 0 <> 'privileges'
                OR p_before ? concat('privileges 0 ', fact ->> 2) AND p_now ? concat('privileges 0 ', fact ->> 2))),
    steps (step, kind, role, item, value) AS (
        SELECT 1, kind, role, item, new FROM changed
         WHERE new IS NULL AND kind NOT IN ('role', 'password', 'options', 'owner', 'owns', 'clustered')
        UNION ALL SELECT CASE WHEN to_regrole(quote_ident(role)) IS NULL THEN 10 ELSE 2 END, 'drop', role, NULL, NULL
                    FROM changed WHERE kind = 'role' AND new IS NULL
        -- In two steps, because roles may have swapped their names.
        UNION ALL
        SELECT 3, 'rename', old #>> '{}', 'synapse ' || key, NULL FROM changed WHERE kind = 'role' AND old <> new
        UNION ALL SELECT 4, 'rename', 'synapse ' || key, role, NULL FROM changed WHERE kind = 'role' AND old <> new
        UNION ALL
        SELECT 5, 'create', role, NULL, p_now -> replace(key, 'role', 'password') -> 3
          FROM changed WHERE kind = 'role' AND old IS NULL
        UNION ALL
        SELECT 6, kind, role, NULL,
               (SELECT jsonb_object_agg(o.key, o.value)
                  FROM jsonb_each(jsonb_strip_nulls(new)) o
                 WHERE o.value IS DISTINCT FROM old -> o.key)
          FROM changed WHERE kind = 'options' AND new IS NOT NULL
        UNION ALL
        SELECT 6, 'reassign', role, owner, NULL
          FROM changed, synapse.owner_of(CASE kind WHEN 'owns' THEN item::oid[] END) AS owner
         WHERE new IS NULL AND owner IS NOT NULL
        -- A grantor needs its own grant first.
        UNION ALL
        SELECT CASE WHEN kind = 'owner' OR new @> '[{"by": null}]' THEN 7
                    WHEN kind = 'grant' AND item !~ ' ' THEN 7.5
                    WHEN new @> '[{"admin": true}]' OR new = 'true' THEN 8
                    ELSE 9 END,
               kind, role, item, new
          FROM changed
         WHERE new IS NOT NULL AND kind NOT IN ('role', 'options', 'owns') AND (kind <> 'password' OR old IS NOT NULL))
    SELECT jsonb_agg(jsonb_build_object('kind', kind, 'role', role, 'item', item, 'value', value,
                                        'privileged',
                                        CASE kind WHEN 'password' THEN synapse.is_privileged(role::name)
                                                  WHEN 'member' THEN synapse.is_privileged(item::name) END)
                     ORDER BY step)
      FROM steps
$$;

CREATE OR REPLACE FUNCTION synapse.roles_now() RETURNS jsonb
LANGUAGE sql SET search_path = pg_catalog, pg_temp
AS $$ SELECT jsonb_object_agg(key, jsonb_build_array(kind, role, item, value)) FROM synapse.role_facts() $$;

CREATE OR REPLACE FUNCTION synapse.session_start() RETURNS timestamptz
LANGUAGE sql SET search_path = pg_catalog, pg_temp
AS $$ SELECT backend_start FROM pg_stat_get_activity(pg_backend_pid()) $$;

-- Returns the facts that the peers will have.
CREATE OR REPLACE FUNCTION synapse.send_roles(p_before jsonb) RETURNS jsonb
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_now     jsonb := synapse.roles_now();
    v_changes jsonb := CASE WHEN p_before <> v_now THEN synapse.role_changes(p_before, v_now) END;
BEGIN
    IF v_changes IS NULL THEN
        RETURN v_now;
    ELSIF synapse.ddl_way() = 'replicate' THEN
        -- The changes may include those of other sessions. Without the lock an older state could commit last.
        PERFORM pg_advisory_xact_lock({lock roles});
        v_now := synapse.roles_now();
        v_changes := synapse.role_changes(p_before, v_now);
        IF EXISTS (SELECT FROM jsonb_to_recordset(v_changes) AS c (kind text, role name)
                     JOIN pg_stat_activity ON usename = role AND application_name = 'synapsed capture'
                    WHERE kind = 'password' AND datname = current_database()
                      AND (SELECT count(*) > 1 FROM synapse.members)) THEN
            RAISE feature_not_supported USING
                MESSAGE = 'the password of the daemon''s role cannot be changed through an endpoint',
                HINT = 'Node by node: change it on the server''s own port and in the daemon''s dsn, and restart that.';
        END IF;
        -- Version 0.1.0 skips this kind, and would stop at a new one.
        PERFORM synapse.emit('end', 'changes of roles', v_changes);
        PERFORM nextval('synapse.renames') WHERE v_changes @? '$[*] ? (@.kind == "rename")';
        -- Each cell runs CLUSTER by itself.
        PERFORM synapse.keep_roles(v_changes) WHERE v_changes @? '$[*] ? (@.kind != "clustered")';
        -- Later statements of this transaction need not ask whether the peers have these roles.
        PERFORM synapse.note('granted',
                             (synapse.noted('granted', '{}')::bigint[]
                              || synapse.ddl_items({offset needed_role},
                                                   array_agg(synapse.role_digest(coalesce(item, role)))))::text)
           FROM jsonb_to_recordset(v_changes) AS c (kind text, role name, item name)
          WHERE kind IN ('create', 'rename');
    ELSIF NOT synapse.replicates_ddl() AND v_changes @? '$[*] ? (@.kind != "password")'
          AND (SELECT count(*) > 1 FROM synapse.members) THEN
        RAISE WARNING 'synapse: this change of roles or of the database stays on this node, '
                      'because schema changes are manual'
            USING HINT = 'Run it on the other nodes too.';
    END IF;
    RETURN v_now;
END $$;

-- Sends what has changed since this session's last call. p_more says that further changes may follow.
CREATE OR REPLACE FUNCTION synapse.follow_roles(p_more boolean) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_row    tid;
    v_before jsonb;
    v_now    jsonb;
BEGIN
    SELECT ctid, facts INTO v_row, v_before
      FROM synapse.roles_before
     WHERE pid = pg_backend_pid() AND started = synapse.session_start();
    IF v_row IS NULL AND (NOT p_more OR current_setting('transaction_read_only') = 'on') THEN
        RETURN;
    END IF;
    v_now := synapse.send_roles(v_before);
    IF v_now = v_before AND (p_more OR current_setting('transaction_read_only') = 'on') THEN
        RETURN;
    END IF;
    DELETE FROM synapse.roles_before WHERE ctid = v_row;
    INSERT INTO synapse.roles_before SELECT pg_backend_pid(), synapse.session_start(), v_now WHERE p_more;
END $$;

-- The mark changes with the name of any role. The peers cannot know an unsent name yet, because the statement that
-- gave it has committed by itself.
CREATE OR REPLACE FUNCTION synapse.role_names(OUT mark text, OUT unsent text[])
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
    SELECT concat(pg_sequence_last_value('synapse.renames'), array_agg((oid, rolname) ORDER BY oid)),
           array(SELECT rolname::text
                   FROM synapse.roles_before b, pg_stat_get_activity(b.pid) a, pg_authid r
                  WHERE a.backend_start = b.started AND b.facts -> ('role ' || r.oid) ->> 3 IS DISTINCT FROM rolname
                  ORDER BY 1)
      FROM pg_authid
$$;

-- What sessions have left that ended in between.
DELETE FROM synapse.roles_before WHERE pid NOT IN (SELECT pid FROM pg_catalog.pg_stat_activity);
