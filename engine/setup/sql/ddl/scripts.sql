-- The script of an extension runs on each node, and must have the same result there as in the client's session.
--
-- Some scripts, like those of PostGIS, add their schema to the session's default search path, go on with that path, and
-- store it for the database. The default of the daemon's sessions is its own. So on a peer the script gets the
-- database's path, what it stores is taken back, and the origin sends what it has stored there.

CREATE OR REPLACE FUNCTION synapse.database_settings() RETURNS text[]
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
    SELECT coalesce((SELECT setconfig FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase
                      WHERE (datname, setrole) = (current_database(), 0)),
                    '{}')
$$;

-- Before another node's statement. Returns the database's settings if it runs a script, and otherwise null.
CREATE OR REPLACE FUNCTION synapse.begin_script(p_text text) RETURNS text[]
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF p_text !~* E'^(\\s|--[^\n]*\n)*(create|alter)\\s+extension\\s' THEN
        RETURN NULL;
    END IF;
    PERFORM synapse.note('in_script', 'true'),
            set_config(synapse.secret_setting('path'),
                       coalesce((SELECT option_value FROM pg_options_to_table(synapse.database_settings())
                                  WHERE option_name = 'search_path'),
                                (SELECT setting FROM pg_file_settings WHERE name = 'search_path' AND applied),
                                '"$user", public'),
                       true);
    RETURN synapse.database_settings();
END $$;

-- note_caller() gives each statement of such a script this path. Functions that set the daemon's path alone keep it.
CREATE OR REPLACE FUNCTION synapse.path_in_script(p_path text) RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT coalesce(replace(nullif(p_path, own), own,
                            nullif(current_setting(synapse.secret_setting('path'), true), '')),
                    p_path)
      FROM current_setting('search_path') AS own
$$;

-- p_before is what begin_script() has returned.
CREATE OR REPLACE FUNCTION synapse.end_script(p_before text[]) RETURNS void
LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_here oid := (SELECT oid FROM pg_database WHERE datname = current_database());
BEGIN
    PERFORM synapse.note('in_script', NULL), set_config(synapse.secret_setting('path'), '', true);
    DELETE FROM pg_db_role_setting WHERE (setdatabase, setrole) = (v_here, 0) AND p_before = '{}';
    UPDATE pg_db_role_setting SET setconfig = p_before
     WHERE (setdatabase, setrole) = (v_here, 0) AND setconfig <> p_before;
END $$;

-- After a client's script. p_before are the database's settings at its start.
CREATE OR REPLACE FUNCTION synapse.send_script_settings(p_before text[]) RETURNS void
LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM synapse.send_roles(jsonb_object_agg(key, value))
       FROM (SELECT key, value FROM jsonb_each(synapse.roles_now()) WHERE NOT starts_with(key, 'setting here 0 ')
             UNION ALL
             SELECT 'setting here 0 ' || option_name, jsonb_build_array('setting here', NULL, option_name, option_value)
               FROM pg_options_to_table(p_before)) AS facts
     HAVING p_before <> synapse.database_settings();
END $$;
