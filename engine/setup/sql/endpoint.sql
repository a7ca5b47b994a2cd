-- Provisional commits, quorum commit for one statement, passwords that follow the writer, and pg_hba.conf.

CREATE TABLE IF NOT EXISTS synapse.voided (
    origin       text        NOT NULL,
    lsn          pg_lsn      NOT NULL,
    committed_at timestamptz NOT NULL,
    changes      jsonb       NOT NULL,
    PRIMARY KEY (origin, lsn)
);
COMMENT ON TABLE synapse.voided IS 'SynapseDB: commits of this node that had reached no quorum at a failover, '
                                   'and were taken back';

-- With ANY, or with more names than it waits for, the server would acknowledge a commit that no quorum has.
CREATE OR REPLACE FUNCTION synapse.require_all_standbys() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF NOT {waits for all} THEN
        RAISE object_not_in_prerequisite_state USING
            MESSAGE = 'synchronous_standby_names lets a commit on this node return without a quorum',
            DETAIL = 'Nothing was committed.',
            HINT = 'It must wait for all of its names, like FIRST 2 ("synapsed capture", archive).';
    END IF;
END $$;

-- An endpoint calls it before a commit. A schema change or a TRUNCATE could not be taken back; p_look says that one is
-- likely. By the lock the daemon sees that such a transaction can still commit.
CREATE OR REPLACE FUNCTION synapse.provisional(p_look boolean) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF current_setting('synapse.ddl_replicates', true) <> '' THEN
        PERFORM synapse.ask_to_commit();
    END IF;
    IF pg_current_xact_id_if_assigned() IS NULL
       OR current_setting('synchronous_commit') IN ('off', 'local') THEN
        RETURN false;
    ELSIF current_setting('synchronous_standby_names') <> '"synapsed capture"' THEN
        PERFORM synapse.require_all_standbys();
    END IF;
    IF current_setting('synchronous_standby_names') = '' OR current_setting('synapse.ddl_replicates', true) <> '' THEN
        RETURN false;
    ELSIF p_look THEN
        -- LOCK TABLE and temporary tables take such locks too. TRUNCATE writes its table's row of pg_class.
        IF EXISTS (SELECT FROM pg_locks LEFT JOIN pg_class c ON c.oid = relation
                    WHERE pid = pg_backend_pid() AND locktype = 'relation' AND mode = 'AccessExclusiveLock'
                      AND (relpersistence = 'p' AND age(c.xmin) <= 0 OR synapse.ddl_way() <> 'replicate')) THEN
            RETURN false;
        END IF;
    END IF;
    RETURN CASE WHEN pg_try_advisory_xact_lock_shared({lock provisional_commit})
                THEN pg_logical_emit_message(true, 'synapse-provisional', '') IS NOT NULL ELSE false END;
END $$;

CREATE OR REPLACE FUNCTION synapse.require_quorum() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM pg_replication_slots s JOIN pg_stat_get_wal_senders() w ON w.pid = s.active_pid
                    WHERE s.database = current_database() AND w.sync_state IN ('sync', 'quorum')
                      AND synapse.applied_by_all(w.pid) IS NOT NULL) THEN
        RAISE object_not_in_prerequisite_state USING MESSAGE = 'commits on this node cannot wait for a quorum',
            HINT = 'synapsed must run with an [endpoint] section, '
                   'and the server needs synchronous_standby_names = ''"synapsed capture"''.';
    END IF;
    PERFORM synapse.require_all_standbys();
    IF NOT synapse.check_quorum() THEN
        RAISE object_not_in_prerequisite_state USING MESSAGE = 'this node reaches no majority of the members',
            HINT = 'Nothing was executed. `synapsectl node list` shows who is missing.';
    END IF;
END $$;

-- It runs with the caller's rights and search path.
CREATE OR REPLACE FUNCTION synapse.execute_with_quorum(sql text, types text[] DEFAULT '{}',
                                                       arguments jsonb[] DEFAULT '{}')
RETURNS bigint
LANGUAGE plpgsql
AS $$
DECLARE
    v_using text;
BEGIN
    IF sql IS NULL OR cardinality(types) IS DISTINCT FROM cardinality(arguments) THEN
        RAISE invalid_parameter_value USING MESSAGE = 'expected a statement, and as many types as arguments';
    END IF;
    PERFORM synapse.require_quorum();
    -- USING takes a fixed number of values, so the block is made for this call.
    SELECT ' USING ' || string_agg(format('(SELECT v FROM pg_catalog.jsonb_to_record(%L) AS r (v %s))',
                                          jsonb_build_object('v', a.value), format_type(a.type::regtype, -1)), ', '
                                   ORDER BY a.n)
      INTO v_using
      FROM unnest(types, arguments) WITH ORDINALITY a (type, value, n);
    EXECUTE format('DO %L',
                   format('DECLARE n bigint; BEGIN EXECUTE %L%s; GET DIAGNOSTICS n = ROW_COUNT; '
                          'PERFORM pg_catalog.set_config(''synapse.rows'', n::text, true); END',
                          sql, v_using));
    IF current_setting('synchronous_commit') <> 'remote_apply' THEN
        SET LOCAL synchronous_commit = remote_write;
    END IF;
    RETURN current_setting('synapse.rows');
END $$;
COMMENT ON FUNCTION synapse.execute_with_quorum(text, text[], jsonb[]) IS
    'SynapseDB: runs a statement and returns its number of rows; the commit of the transaction waits for a quorum';

-- False for a role that is missing, or that can reach more than its own data: the daemon must not be able to
-- become such a one.
CREATE OR REPLACE FUNCTION synapse.follow_password(p_key bytea, p_role text, p_secret text,
                                                   p_until text, p_login boolean)
RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_role oid := (SELECT oid FROM pg_roles WHERE rolname = p_role);
BEGIN
    PERFORM synapse.require_key(p_key);
    IF v_role IS NULL OR synapse.is_privileged(p_role::name) THEN
        RETURN false;
    END IF;
    EXECUTE format('ALTER ROLE %I %s PASSWORD %L', p_role, CASE WHEN p_login THEN 'LOGIN' ELSE 'NOLOGIN' END, p_secret)
            || (SELECT CASE WHEN coalesce(rolvaliduntil, 'infinity') = p_until::timestamptz THEN ''
                            ELSE format(' VALID UNTIL %L', p_until) END
                  FROM pg_roles WHERE oid = v_role);
    RETURN true;
END $$;

-- pg_hba_file_rules, which only a superuser may read. Options and errors are left out, because they may have passwords.
CREATE OR REPLACE FUNCTION synapse.hba_rules()
RETURNS TABLE (file text, line_number int, type text, database text[], user_name text[], address text, netmask text,
               auth_method text)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
    SELECT coalesce(to_jsonb(r) ->> 'file_name', current_setting('hba_file')), r.line_number, r.type, r.database,
           r.user_name, r.address, r.netmask, r.auth_method
      FROM pg_hba_file_rules r
$$;

-- The files of those rules, and those that they name with @: the view shows neither quotes nor all options. is_newer
-- says that a file has changed since the server loaded it.
CREATE OR REPLACE FUNCTION synapse.hba_files(p_key bytea) RETURNS TABLE (file text, content bytea, is_newer boolean)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
    SELECT synapse.require_key(p_key);
    WITH RECURSIVE files (path, depth) AS (
        SELECT it, 0 FROM (SELECT current_setting('hba_file') UNION SELECT r.file FROM synapse.hba_rules() r) f (it)
        UNION
        SELECT CASE WHEN starts_with(name[1], '/') THEN '' ELSE regexp_replace(path, '[^/]*$', '') END || name[1],
               depth + 1
          FROM files, encode(pg_read_binary_file(path, 0, 16 << 20, true), 'escape') AS whole,
               regexp_matches(regexp_replace(whole, '#.*', '', 'gn'), '(?:^|[[:space:],])@([^[:space:],"]+)', 'g') name
         WHERE depth < 10)
    SELECT DISTINCT path, pg_read_binary_file(path, 0, 16 << 20, true),
           (pg_stat_file(path, true)).change BETWEEN pg_conf_load_time() AND clock_timestamp() IS TRUE
      FROM files;
$$;

-- A commit keeps its locks while it waits for capture. If decoding needs one, neither would ever go on. Returns the
-- processes that it has released. An endpoint waits again. A client of the own port would be told of a commit that no
-- quorum has, so its session ends.
CREATE OR REPLACE FUNCTION synapse.free_capture(p_key bytea) RETURNS SETOF int
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
BEGIN
    PERFORM synapse.require_key(p_key);
    RETURN QUERY WITH RECURSIVE waiting (pid) AS (
        SELECT r.pid FROM pg_stat_get_wal_senders() r, pg_stat_get_activity(r.pid) a
         WHERE r.sync_priority > 0 AND a.wait_event_type = 'Lock' AND pg_get_userbyid(a.usesysid) = session_user
        UNION SELECT unnest(pg_blocking_pids(w.pid)) FROM waiting w)
    SELECT w.pid FROM waiting w, pg_stat_get_activity(w.pid) a
     WHERE CASE WHEN a.wait_event IS DISTINCT FROM 'SyncRep' THEN false
                WHEN a.backend_type = 'client backend'
                     AND EXISTS (SELECT FROM pg_locks l
                                  WHERE (locktype, classid, objid, objsubid, l.pid, mode)
                                        = ('advisory', {lock own_write}, 2, w.pid, 'ShareLock'))
                THEN pg_terminate_backend(a.pid)
                ELSE pg_cancel_backend(a.pid) END;
END $$;

REVOKE ALL ON FUNCTION synapse.require_all_standbys, synapse.follow_password,
    synapse.hba_rules, synapse.hba_files, synapse.free_capture, synapse.applied_by_all FROM PUBLIC;
GRANT EXECUTE ON FUNCTION synapse.provisional, synapse.require_quorum, synapse.execute_with_quorum TO PUBLIC;
