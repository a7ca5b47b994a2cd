-- The server's settings follow those of the writer (decision 55). engine/writer/src/settings.rs is the daemon's side.

-- Whom a setting belongs to: the `cell`, or the `machine`. Null for a category that no supported version has.
CREATE OR REPLACE FUNCTION synapse.setting_scope(p_name text, p_category text) RETURNS text
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$
    SELECT CASE
        WHEN p_name IN ('max_connections', 'reserved_connections', 'superuser_reserved_connections') THEN 'cell'
        -- Paths and limits of the operating system, what the daemon sets for each node, and what takes one node out.
        WHEN p_name IN ('dynamic_library_path', 'extension_control_path', 'krb_server_keyfile', 'stats_temp_directory',
                        'max_stack_depth', 'dynamic_shared_memory_type', 'shared_memory_type', 'allow_alter_system',
                        'synchronous_commit', 'default_transaction_read_only') THEN 'machine'
        WHEN p_category IN ('File Locations', 'Preset Options', 'Connections and Authentication / Connection Settings',
                            'Connections and Authentication / SSL', 'Replication / Primary Server',
                            'Replication / Standby Servers', 'Reporting and Logging / Process Title',
                            'Reporting and Logging / Where to Log', 'Write-Ahead Log / Archiving',
                            'Write-Ahead Log / Archive Recovery', 'Write-Ahead Log / Recovery Target') THEN 'machine'
        WHEN p_category IN ('Connections and Authentication / Authentication',
                            'Connections and Authentication / TCP Settings', 'Replication / Sending Servers',
                            'Replication / Subscribers', 'Reporting and Logging / What to Log',
                            'Reporting and Logging / When to Log', 'Write-Ahead Log / Checkpoints',
                            'Write-Ahead Log / Recovery', 'Write-Ahead Log / Settings',
                            'Write-Ahead Log / Summarization')
             OR split_part(p_category, ' / ', 1)
                IN ('Autovacuum', 'Vacuuming', 'Client Connection Defaults', 'Customized Options', 'Developer Options',
                    'Error Handling', 'Lock Management', 'Query Tuning', 'Resource Usage', 'Statistics',
                    'Version and Platform Compatibility') THEN 'cell'
    END
$$;

-- The settings that this server knows and that are not its machine's.
CREATE OR REPLACE FUNCTION synapse.cell_settings() RETURNS TABLE (name text, needs_restart boolean, built_in text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lc_messages = 'C'
AS $$
    SELECT lower(name), context = 'postmaster', boot_val FROM pg_settings
     WHERE synapse.setting_scope(name, category) IS DISTINCT FROM 'machine'
$$;

-- What the configuration files say, loaded or not. is_altered: ALTER SYSTEM has set it.
CREATE OR REPLACE FUNCTION synapse.file_settings() RETURNS TABLE (name text, value text, is_altered boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_lines pg_file_settings[] := ARRAY(SELECT f FROM pg_file_settings f);
    v_wrong text := (SELECT concat(sourcefile || ':' || sourceline || ': ', error)
                       FROM unnest(v_lines) f
                      -- That one is about a line that was removed.
                      WHERE f.name IS NULL AND error !~ 'cannot be changed without restarting' LIMIT 1);
BEGIN
    -- The server has not read on behind it, so settings would seem to be gone.
    IF v_wrong IS NOT NULL THEN
        RAISE config_file_error USING MESSAGE = format('the server cannot read its configuration: %s', v_wrong);
    END IF;
    RETURN QUERY SELECT DISTINCT ON (1) lower(f.name), setting, sourcefile LIKE '%/postgresql.auto.conf'
                   FROM unnest(v_lines) f WHERE f.name IS NOT NULL ORDER BY 1, seqno DESC;
END $$;

-- The settings that the daemon needs, and that the server would not have after a restart.
CREATE OR REPLACE FUNCTION synapse.lost_at_restart() RETURNS text[]
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT ARRAY(SELECT format('%s = %s', name, setting)
                   FROM (VALUES ('wal_level', '^logical$'), ('track_commit_timestamp', '^(on|t|y|1)'),
                                ('max_wal_senders', '[1-9]'), ('max_replication_slots', '[1-9]')) AS v (name, wanted)
                   JOIN pg_settings USING (name) LEFT JOIN synapse.file_settings() USING (name)
                  WHERE source <> 'command line' AND coalesce(value, boot_val) !~* wanted)
$$;

-- No function can run ALTER SYSTEM. So this one lends the right to the daemon, and returns the statement to run.
CREATE OR REPLACE FUNCTION synapse.plan_setting(p_key bytea, p_name text, p_value text) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_name    text := (SELECT string_agg(quote_ident(part), '.') FROM string_to_table(p_name, '.') AS part);
    v_library text;
BEGIN
    PERFORM synapse.require_key(p_key);
    -- The server would take the value, and then refuse all connections, or not start again.
    SELECT library INTO v_library
      FROM regexp_split_to_table(p_value, '[\s,"]+') AS library, pg_config
     WHERE CASE WHEN name = 'PKGLIBDIR' AND p_name ~ '^(shared|session)_preload_libraries$' AND library <> ''
                     AND current_setting('dynamic_library_path') = '$libdir'
                THEN pg_stat_file(regexp_replace(CASE WHEN library ~ '^/' THEN library ELSE setting || '/'
                                                      || regexp_replace(library, '^[$]libdir/', '') END,
                                                 '([.]so)?$', '.so'), true) IS NULL END;
    IF FOUND THEN
        RAISE undefined_file USING MESSAGE = format('this server lacks the library %s', v_library);
    END IF;
    -- Before 17, ALTER SYSTEM takes an application's own setting only if the session has heard of it.
    IF p_name ~ '[.]' AND current_setting(p_name, true) IS NULL THEN
        PERFORM set_config(p_name, '', false);
    END IF;
    IF NOT (SELECT rolsuper FROM pg_roles WHERE rolname = session_user) THEN
        EXECUTE format('GRANT ALTER SYSTEM ON PARAMETER %s TO SESSION_USER', v_name);
    END IF;
    RETURN format('ALTER SYSTEM SET %s = %s', v_name, synapse.setting_literal(p_name, p_value));
END $$;

-- Takes those rights back, and has the server load its files if p_reload says so.
CREATE OR REPLACE FUNCTION synapse.end_settings(p_key bytea, p_names text[], p_reload boolean) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_name text;
BEGIN
    PERFORM synapse.require_key(p_key);
    IF NOT (SELECT rolsuper FROM pg_roles WHERE rolname = session_user) THEN
        FOREACH v_name IN ARRAY p_names LOOP
            EXECUTE format('REVOKE ALTER SYSTEM ON PARAMETER %I FROM SESSION_USER', v_name);
        END LOOP;
    END IF;
    PERFORM pg_reload_conf() WHERE p_reload;
END $$;
