-- Runs on a server that was restored, before it is detached. It ends the cell's move, and saves what
-- the new cluster needs in a schema of its own. synapse.take_restored() takes that back.
DO $$
DECLARE
    v_drawn  jsonb;
    t        record;
    c        synapse.counting;
    v_to     numeric;
    v_window record;
BEGIN
    SET LOCAL session_replication_role = replica;
    FOR t IN SELECT relation, synapse.spell_served(nspname, relname) AS served
               FROM synapse.kinds JOIN pg_class r ON r.oid = relation JOIN pg_namespace n ON n.oid = relnamespace
              WHERE kind = 'sharded' AND relkind = 'r'
                AND EXISTS (SELECT FROM synapse.placement WHERE stage IS NOT NULL)
    LOOP
        -- A child has no shard once its parent is deleted.
        EXECUTE format('DELETE FROM ONLY %s c WHERE (%s) IS NOT TRUE', t.relation, t.served);
    END LOOP;

    -- The new nodes get other places, so each must know what the old ones have drawn.
    -- The place -1 is that of the writers of main.
    CREATE TEMPORARY TABLE synapse_used ON COMMIT DROP AS
        SELECT sequence::text AS name, place, upto FROM synapse.drawn WHERE place >= 0 OR synapse.is_main()
        UNION ALL
        SELECT sequence::text, writer_place, upto
          FROM synapse.drawn, synapse.node
         WHERE place = -1 AND writer_place IS NOT NULL
        UNION ALL SELECT * FROM synapse.own_drawn();
    -- A node that was not restored may have known more. Its rows tell.
    FOR c IN SELECT * FROM synapse.counting WHERE used AND NOT cycle LOOP
        INSERT INTO pg_temp.synapse_used
        SELECT c.sequence::regclass, -1, c.sign * it
          FROM synapse.taken(c, c.start, c.writers_end, true) AS it
         WHERE it IS NOT NULL;
        v_to := c.high;
        FOR v_round IN 1 .. 100 LOOP
            v_to := synapse.taken(c, coalesce(c.writers_end + 1, c.start), v_to, true);
            EXIT WHEN v_to IS NULL;
            FOR v_place IN 0 .. c.nodes - 1 LOOP
                c.ordinal := v_place;
                v_window := synapse.own_window(c, v_to);
                CONTINUE WHEN (v_window.low <= v_to) IS NOT TRUE;
                INSERT INTO pg_temp.synapse_used VALUES (c.sequence::regclass, v_place, c.sign * v_to);
                v_to := v_window.low;
                EXIT;
            END LOOP;
            v_to := v_to - 1;
        END LOOP;
    END LOOP;
    v_drawn := (SELECT coalesce(jsonb_agg(u), '[]') FROM pg_temp.synapse_used u);

    CREATE SCHEMA synapse_restored;
    CREATE TABLE synapse_restored.state AS
    SELECT current_setting('synapse.point') AS point, n.cell, max_nodes, p.version, serves, v_drawn AS drawn,
           NULL::jsonb AS all_drawn, NULL::text[] AS cells, (SELECT settings FROM synapse.balance) AS balance,
           (TABLE synapse.declared) AS kinds, (SELECT others FROM synapse.cells) AS others,
           (SELECT jsonb_object_agg(d.cell, digest) FROM synapse.digests d) AS digests,
           (SELECT jsonb_agg(it) FROM synapse.commits it WHERE decides) AS decisions,
           (SELECT jsonb_agg(it) FROM synapse.spares it) AS spares,
           jsonb_build_object('policies', (SELECT jsonb_agg(it) FROM synapse.policies it),
                              'displaced', (SELECT jsonb_agg(it) FROM synapse.displaced it),
                              'rivals', (SELECT jsonb_agg(it) FROM synapse.rivals it),
                              'skipped', (SELECT jsonb_agg(it) FROM synapse.skipped it),
                              'voided', (SELECT jsonb_agg(it) FROM synapse.voided it),
                              'orphans', (SELECT jsonb_agg(it ORDER BY id) FROM synapse.orphans it)) AS kept,
           (SELECT coalesce(jsonb_agg(v), '[]') FROM synapse.schema_versions v) AS versions
      FROM synapse.node n, synapse.present_placement p;
    ALTER TABLE synapse_restored.state ADD PRIMARY KEY (cell);
END $$;
