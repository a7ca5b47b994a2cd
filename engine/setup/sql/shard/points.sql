-- Restore points of all cells (decision 31), and what a server that was restored to one takes into its new cluster.

-- Until its transaction ends, this cell decides no commit in several cells, prepares no final branch, and keeps its
-- placement. The server ends a session that takes too long, and then no COMMIT can succeed.
CREATE OR REPLACE FUNCTION synapse.hold_for_point(p_limit_ms integer) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '250ms'
AS $$
BEGIN
    -- The commits that it waits for take longer between regions, and the limit has grown with them.
    PERFORM set_config('idle_in_transaction_session_timeout', p_limit_ms::text, true),
            set_config('lock_timeout', (p_limit_ms / 4)::text, true);
    LOCK TABLE synapse.placement IN SHARE MODE;
    PERFORM pg_advisory_xact_lock({lock decision});
    -- A former writer may have decided it. That commit can arrive at any moment, and passes no lock.
    IF EXISTS (SELECT FROM synapse.parts p
                WHERE is_final AND NOT EXISTS (SELECT FROM synapse.commits c WHERE c.id = p.id)) THEN
        RAISE object_in_use USING
            MESSAGE = 'a schema change has not ended in all cells; hint: synapsectl cell settle shows it';
    END IF;
END $$;

-- Only a commit has the record flushed soon.
CREATE OR REPLACE FUNCTION synapse.mark_point(p_target text) RETURNS pg_lsn
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ SELECT pg_current_xact_id(); SELECT pg_create_restore_point(p_target) $$;

-- For a cell that comes back alone: how far this one knows the sequences to be used. The place -1 is that of the
-- numbers which main has lent.
CREATE OR REPLACE FUNCTION synapse.used_ids() RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN (SELECT coalesce(jsonb_agg(it), '[]')
              FROM (SELECT * FROM synapse.known_drawn() WHERE place >= 0
                    UNION ALL SELECT sequence::text, -1, upto FROM synapse.borrowed
                    UNION ALL SELECT name, -1, upto FROM synapse.spares
                    UNION ALL
                    SELECT sequence::regclass::text, -1, (sign * synapse.taken(c, start, writers_end, false))::bigint
                      FROM synapse.counting c WHERE used AND NOT cycle AND NOT synapse.is_main()) AS it
             WHERE upto IS NOT NULL);
END $$;

-- The node's first start takes what restored.sql has saved.
CREATE OR REPLACE FUNCTION synapse.take_restored() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET synapse.ddl = 'ignore' SET synapse.adopting = 'on' SET client_min_messages = warning
AS $$
DECLARE
    s record;
    k record;
BEGIN
    IF NOT EXISTS (SELECT FROM pg_namespace JOIN pg_roles r ON r.oid = nspowner
                    WHERE nspname = 'synapse_restored' AND rolsuper) THEN
        RETURN;
    END IF;
    SELECT * INTO STRICT s FROM synapse_restored.state;
    IF s.cells IS NULL THEN
        RAISE object_not_in_prerequisite_state USING
            MESSAGE = 'synapsectl cell restore was interrupted; hint: run it again';
    ELSIF NOT EXISTS (SELECT FROM synapse.node WHERE (cell, max_nodes) = (s.cell, s.max_nodes)) THEN
        RAISE object_not_in_prerequisite_state USING
            MESSAGE = format('this database was restored for another node; hint: set [node] cell = "%s" and max-nodes '
                             '= %s, empty its data-dir, and run synapsectl cell restore and synapsed prepare again',
                             s.cell, s.max_nodes);
    END IF;
    INSERT INTO synapse.placement (cell, version, serves, moving)
    SELECT s.cell, s.version, s.serves, 0::bit(256)
     WHERE s.version > 0;
    INSERT INTO synapse.cells (others)
    SELECT CASE s.cell WHEN 'main' THEN array_remove(s.cells, 'main') ELSE '{main}' END
     WHERE cardinality(s.cells) > 1;
    FOR k IN SELECT key, value, string_agg(quote_ident(attname), ', ') AS columns
               FROM jsonb_each(s.kept)
               JOIN pg_attribute
                 ON attrelid = to_regclass('synapse.' || key) AND attnum > 0 AND attidentity = '' AND NOT attisdropped
              WHERE value <> 'null' GROUP BY 1, 2
    LOOP
        EXECUTE format(
            'INSERT INTO synapse.%1$I (%2$s) SELECT %2$s FROM jsonb_populate_recordset(NULL::synapse.%1$I, $1)',
            k.key, k.columns)
          USING k.value;
    END LOOP;
    INSERT INTO synapse.balance (settings) SELECT s.balance WHERE s.balance IS NOT NULL;
    INSERT INTO synapse.schema_versions
    SELECT *
      FROM jsonb_populate_recordset(NULL::synapse.schema_versions, s.versions);
    PERFORM synapse.note_drawn(ARRAY[name], ARRAY[place], ARRAY[upto], false)
       FROM jsonb_to_recordset(s.all_drawn) AS d (name text, place integer, upto bigint)
      WHERE place >= 0 OR s.cell = 'main';
    PERFORM synapse.copy_kinds(s.kinds);
    PERFORM synapse.adopt_sequence(sequence)
       FROM (SELECT DISTINCT sequence FROM synapse.drawn WHERE place >= 0) AS drawn;
    DROP SCHEMA synapse_restored CASCADE;
END $$;
