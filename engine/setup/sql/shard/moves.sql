-- The server's side of a move. shard/cells calls it, and what must keep out of a move's way.

-- Waits for the transactions that are open now, and may write one of p_shards. Without shards: for those that have read
-- the placement. From now on none may begin to write these, or to change a sharded table, under an earlier version than
-- p_version. Names a transaction that has outlasted the limit.
-- The wait takes none of their locks, so nobody queues behind it.
CREATE OR REPLACE FUNCTION synapse.await_transactions(p_shards bit(256), p_version bigint, p_limit_ms bigint)
RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_limit timestamptz := clock_timestamp() + p_limit_ms * interval '1 ms';
    v_floor regclass := CASE WHEN p_shards IS NULL THEN 'synapse.awaited' ELSE 'synapse.drained' END;
    v_open  text[];
    v_pid   integer;
BEGIN
    PERFORM setval(v_floor, p_version) WHERE p_version > coalesce(pg_sequence_last_value(v_floor), 0);
    FOR v_round IN 1 .. 2147483647 LOOP
        -- PREPARE gives a transaction another name here, so all prepared ones count until the last of the
        -- others has gone.
        SELECT array_agg(DISTINCT virtualtransaction), min(pid) INTO v_open, v_pid FROM pg_locks
         WHERE database = (SELECT oid FROM pg_database WHERE datname = current_database())
           AND (v_open IS NULL OR pid IS NULL AND v_pid IS NOT NULL OR virtualtransaction = ANY (v_open))
           AND CASE WHEN p_shards IS NULL THEN relation = 'synapse.placement'::regclass
                    WHEN (locktype, classid, objsubid) IS DISTINCT FROM ('advisory', {class shard}, 2) THEN false
                    WHEN objid < {key all_shards} THEN get_bit(p_shards, objid::integer) = 1 ELSE true END;
        IF v_open IS NULL THEN
            RETURN NULL;
        END IF;
        EXIT WHEN clock_timestamp() > v_limit;
        PERFORM pg_sleep(least(0.001 * v_round, 0.05));
    END LOOP;
    RETURN coalesce('the transaction of process ' || v_pid,
                    'a prepared transaction (pg_prepared_xacts has '
                    || (SELECT string_agg(quote_literal(gid), ', ')
                          FROM (SELECT gid FROM pg_prepared_xacts
                                 WHERE database = current_database() ORDER BY prepared LIMIT 3) AS p)
                    || ')',
                    'a prepared transaction');
END $$;

-- A copy has one definition of its tables, and strays would miss what a migration does to the rows. A move waits for a
-- transaction that has passed this.
-- So none has come further for a prepared branch that is made again, and its undo could need the lost node.
CREATE OR REPLACE FUNCTION synapse.refuse_during_move() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF (SELECT stage IS NOT NULL OR version < pg_sequence_last_value('synapse.awaited') FROM synapse.present_placement)
       AND NOT synapse.has_inherited_turn() THEN
        PERFORM synapse.refuse_ddl('shards are moving',
                                   'Try again when synapsectl cell list shows no move, or run synapsectl shard pause.',
                                   '55000');
    END IF;
END $$;

-- Whether this transaction has sharded a table only because of its foreign key. Anybody can forge the note.
CREATE OR REPLACE FUNCTION synapse.is_chosen(p_table regclass) RETURNS boolean
LANGUAGE sql SET search_path = pg_catalog, pg_temp
AS $$
    SELECT p_table = ANY (synapse.noted('chosen', '{}')::oid[]) AND age(xmin) BETWEEN -1000000 AND 0
      FROM synapse.kinds WHERE relation = p_table
$$;

-- No change of a distribution moves a row.
-- So where other cells serve shards, only an empty table can be sharded, and none can cease to be.
CREATE OR REPLACE FUNCTION synapse.refuse_misplaced(p_tables jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    t record;
BEGIN
    PERFORM synapse.refuse_ddl(format('another cell has the rows of the schema %I', name),
                               format('Move shard %s into this cell first.', synapse.shard_of(name::text)), '55000')
       FROM jsonb_to_recordset(p_tables) AS n (schema name, kind text)
       JOIN synapse.tenants ON name = n.schema, synapse.present_placement
      WHERE kind = 'unsharded' AND get_bit(serves, synapse.shard_of(name::text)) = 0;
    FOR t IN SELECT n."table", n.kind, k.kind AS was
               FROM jsonb_to_recordset(p_tables) AS n ("table" regclass, kind text, shard_key name, follows name)
               LEFT JOIN synapse.table_kinds k USING ("table")
              WHERE (n.shard_key, n.follows) IS DISTINCT FROM (k.shard_key, k.follows)
                AND (SELECT bit_count(serves) < 256 FROM synapse.present_placement)
    LOOP
        IF t.was = 'sharded' AND EXISTS (SELECT FROM synapse.placement) AND NOT synapse.is_chosen(t."table") THEN
            PERFORM synapse.refuse_ddl(format('other cells may have rows of %s', t."table"),
                                       'Move all shards into this cell first.', '55000');
        ELSIF t.kind = 'sharded'
              AND EXISTS (SELECT FROM synapse.with_heirs(t."table") AS heir WHERE pg_relation_size(heir) > 0) THEN
            PERFORM synapse.refuse_ddl(format('%s has had rows, and this cell does not serve all shards', t."table"),
                                       'Shard a new or truncated table, or move all shards into this cell first.',
                                       '55000');
        END IF;
    END LOOP;
END $$;

-- The daemon's own writes pass the guard.
-- After this call no shard leaves or is deleted until the transaction has ended.
CREATE OR REPLACE FUNCTION synapse.keep_shards() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM pg_advisory_xact_lock_shared({lock all_shards});
    IF (SELECT stage FROM synapse.placement) IN ('closed', 'given', 'discarding') THEN
        RAISE lock_not_available USING
            MESSAGE = 'shards are leaving this cell; hint: try again when synapsectl cell list shows no move';
    END IF;
END $$;

-- The condition that the row `c` of a table is no stray. Null if the table can have none.
CREATE OR REPLACE FUNCTION synapse.spell_served(p_schema text, p_table text) RETURNS text
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT format('get_bit(%L::bit(256), %s) <> 0', serves, shard)
      FROM synapse.placement, synapse.all_kinds
     WHERE relation = to_regclass(format('%I.%I', p_schema, p_table)) AND shard IS NOT NULL
$$;

-- A sharded table whose rows may still change without a write of the application.
CREATE OR REPLACE FUNCTION synapse.unsettled_table() RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN (SELECT relation::text
              FROM (SELECT table_schema, table_name FROM synapse.displaced
                    UNION SELECT child_schema, child_table FROM synapse.orphans WHERE child_table IS NOT NULL) AS t
              JOIN synapse.kinds ON relation = to_regclass(format('%I.%I', table_schema, table_name))
             WHERE kind = 'sharded' LIMIT 1);
END $$;
