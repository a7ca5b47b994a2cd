-- What a server has to have from its start to run the jobs of this one, in words.
SELECT ARRAY(SELECT library || ' in shared_preload_libraries'
               FROM unnest('{pg_cron, pg_partman_bgw}'::text[]) AS library
              WHERE current_setting('shared_preload_libraries') ~ library
             UNION ALL
             SELECT format('%s = %L', name, setting) FROM pg_settings
              WHERE name IN ('cron.database_name', 'cron.log_run', 'cron.timezone', 'cron.use_background_workers')
                AND (setting <> boot_val OR name = 'cron.log_run'))
