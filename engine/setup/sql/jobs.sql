-- The jobs of pg_cron follow the writer. engine/writer/src/settings/jobs.rs is the daemon's side.
--
-- No job starts elsewhere: the launcher first writes a row of cron.job_run_details, which only the writer takes.

-- A job names the port of the server that has scheduled it. p_ports has those of the former writers, with commas.
-- Returns them with this server's.
CREATE OR REPLACE FUNCTION synapse.take_jobs(p_key bytea, p_ports text) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s'
AS $$
DECLARE
    v_port  integer := current_setting('port');
    v_ports integer[] := string_to_array(p_ports, ',')::integer[];
BEGIN
    PERFORM synapse.require_key(p_key);
    IF EXISTS (SELECT FROM pg_extension WHERE extname = 'pg_cron') THEN
        -- Replicated rows fire no trigger, so the launcher has an old list of jobs. This fires it even without rows.
        EXECUTE 'UPDATE cron.job SET nodeport = $1 WHERE nodeport <> $1 AND nodeport = ANY ($2) '
                'AND (nodename = ANY ($3) OR starts_with(nodename, ''/''))'
          USING v_port, v_ports, ARRAY['', 'localhost', '127.0.0.1', '::1', current_setting('cron.host', true)];
        IF to_regclass('cron.job_run_details') IS NOT NULL THEN
            -- As at the start of a server. A run of this node is set right at its end.
            EXECUTE 'UPDATE cron.job_run_details SET status = ''failed'', return_message = ''the writer has changed'' '
                    'WHERE status NOT IN (''failed'', ''succeeded'')';
        END IF;
    END IF;
    RETURN array_to_string(ARRAY(SELECT DISTINCT unnest(v_ports || v_port) ORDER BY 1), ',');
END $$;

-- What a server that joins needs to run the same jobs.
CREATE OR REPLACE FUNCTION synapse.job_settings() RETURNS text[]
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN ({job settings});
END $$;

-- The libraries that run jobs, and that this server loads only at its next start.
CREATE OR REPLACE FUNCTION synapse.unloaded_workers() RETURNS text[]
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT ARRAY(SELECT library
                   FROM (SELECT setting FROM pg_file_settings WHERE name = 'shared_preload_libraries'
                          ORDER BY seqno DESC LIMIT 1) AS last,
                        unnest('{pg_cron, pg_partman_bgw}'::text[]) AS library
                  WHERE setting ~ library AND current_setting('shared_preload_libraries') !~ library)
$$;
