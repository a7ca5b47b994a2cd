-- Whether the application may store transaction ids or snapshots, and has not declared those local.
SELECT current_setting('synapse.transaction_ids', true) IS DISTINCT FROM 'local'
       AND (EXISTS (SELECT FROM pg_attribute JOIN pg_class c ON c.oid = attrelid
                     WHERE atttypid = ANY ('{xid8, xid8[], pg_snapshot, txid_snapshot}'::regtype[])
                       AND relkind = 'r' AND relpersistence = 'p' AND relnamespace <> 'synapse'::regnamespace)
            -- The numbers are those of txid_current and pg_current_xact_id, also with _if_assigned.
            OR EXISTS (SELECT FROM pg_attrdef JOIN pg_class c ON c.oid = adrelid
                        WHERE adbin::text ~ ':funcid (2943|3348|5059|5060) '
                          AND relnamespace <> 'synapse'::regnamespace)
            OR EXISTS (SELECT FROM pg_proc
                        WHERE CASE WHEN oid >= 16384 AND pronamespace <> 'synapse'::regnamespace
                                   THEN prosrc ~* '\m(txid_current|pg_current_xact_id)'
                                        OR prosqlbody::text ~ ':funcid (2943|3348|5059|5060) ' END))
