-- Moves the sequences into this node's own windows once the daemon no longer holds the writer's lock.
-- The server runs this to its end without its client. It commits in each round, so it holds no snapshot.
DO $$
DECLARE
    v_sequence oid;
BEGIN
    -- A sequence that an open transaction has drawn from is tried again.
    FOR v_round IN 1 .. 600 LOOP
        WHILE NOT pg_catalog.pg_try_advisory_xact_lock_shared({lock writer}) LOOP
            PERFORM pg_catalog.pg_sleep(0.1);
            COMMIT;
        END LOOP;
        COMMIT;
        FOR v_sequence IN SELECT c.oid FROM synapse.reserved JOIN pg_catalog.pg_class c ON c.oid = sequence
                           WHERE counts = 'cluster' AND relpersistence = 'p' LOOP
            BEGIN
                PERFORM synapse.bring_back(v_sequence);
            EXCEPTION WHEN lock_not_available THEN
                -- Another session is moving it.
            END;
            COMMIT;
        END LOOP;
        EXIT WHEN NOT FOUND;
        PERFORM pg_catalog.pg_sleep(0.1);
    END LOOP;
END $$
