-- A writer's DDL lock ends with its term, unless its holder has asked to commit (decision 38).

-- The transaction whose DDL lock the daemon has recorded in the metadata log. Every snapshot sees a sequence at once.
CREATE SEQUENCE IF NOT EXISTS synapse.ddl_recorded MINVALUE 0 START 0;

CREATE OR REPLACE FUNCTION synapse.ends_with_term() RETURNS boolean
LANGUAGE sql SET search_path = pg_catalog, pg_temp
AS $$
    SELECT pg_sequence_last_value('synapse.ddl_recorded') = pg_current_xact_id_if_assigned()::xid::text::bigint IS TRUE
$$;

-- Returns when every later writer knows that this transaction may commit, and which tables it has written. In a request
-- synapse.ddl_count stands for that question. A commit through a carrier asks nothing: it is void without a quorum.
CREATE OR REPLACE FUNCTION synapse.ask_to_commit() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_tables oid[];
BEGIN
    IF NOT synapse.ends_with_term() OR NOT synapse.has_turn() OR synapse.noted('carried', NULL) IS NOT NULL THEN
        RETURN;
    END IF;
    v_tables := ARRAY(SELECT unnest(synapse.shared_tables(array_agg(relation)))
                        FROM pg_locks
                       WHERE pid = pg_backend_pid() AND locktype = 'relation'
                         AND mode IN ('RowExclusiveLock', 'AccessExclusiveLock')
                       ORDER BY 1);
    IF synapse.noted('commits', NULL) IS DISTINCT FROM v_tables::text THEN
        PERFORM synapse.request(
                    synapse.ddl_items({offset fence_writers}, v_tables || 'synapse.ddl_count'::regclass::oid), true),
                synapse.note('commits', v_tables::text);
    END IF;
END $$;

CREATE OR REPLACE FUNCTION synapse.ask_at_commit() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    -- SET CONSTRAINTS has called it in a change of all cells. Its last take_broadcast calls it again.
    IF synapse.noted('broadcasts', NULL) IS NOT NULL THEN
        PERFORM synapse.note('ask_at_commit', NULL);
    ELSE
        PERFORM synapse.ask_to_commit(), synapse.send_warnings();
    END IF;
    RETURN NULL;
END $$;

DO $$ BEGIN PERFORM synapse.create_at_commit('ask_at_commit'); END $$;
