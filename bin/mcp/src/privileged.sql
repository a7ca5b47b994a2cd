-- What lets this role, or one that it can become, out of the database's own rights.
SELECT format('%I %s', rolname, why)
  FROM pg_catalog.pg_roles r,
       LATERAL (
           VALUES (1, rolsuper, 'is a superuser'),
                  (2, rolcreaterole, 'can create roles'),
                  (3, rolreplication, 'can copy the server''s files'),
                  (4,
                   rolname IN ('pg_read_server_files', 'pg_write_server_files', 'pg_execute_server_program')
                   OR EXISTS (SELECT FROM pg_catalog.pg_proc p
                               WHERE pronamespace = 'pg_catalog'::pg_catalog.regnamespace AND prolang <> 14
                                 AND proname ~ '^(pg_read_(binary_)?file|lo_(im|ex)port|pg_ls_dir|'
                                               'pg_file_(write|rename|unlink))$'
                                 AND pg_catalog.has_function_privilege(r.oid, p.oid, 'EXECUTE')),
                   'can reach the server''s files'),
                  (5, pg_catalog.has_column_privilege(r.oid, 'pg_catalog.pg_authid', 'rolpassword', 'SELECT'),
                   'can read the password hashes'),
                  -- Before 16, RESET makes a transaction writable again, and no rollback undoes a setval().
                  (6,
                   pg_catalog.current_setting('server_version_num')::int < 160000
                   AND EXISTS (SELECT FROM pg_catalog.pg_sequence
                                WHERE pg_catalog.has_sequence_privilege(r.oid, seqrelid, 'UPDATE')),
                   'can set sequences')
       ) AS it (rank, holds, why)
 WHERE holds AND pg_catalog.pg_has_role(session_user, r.oid, 'MEMBER')
 ORDER BY rolname <> session_user, rank LIMIT 1
