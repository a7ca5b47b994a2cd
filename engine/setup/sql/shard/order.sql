-- The server's side of the law "in order" (shard/map/src/order.rs).

-- The transactions that a snapshot lacks, and that have their commit time: they only wait for the disk or a quorum. One
-- that is left out here only costs another try.
CREATE OR REPLACE FUNCTION synapse.committing(p_snapshot pg_snapshot) RETURNS xid8[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_next bigint := pg_snapshot_xmax(p_snapshot)::text;
BEGIN
    RETURN ARRAY(SELECT it
                   FROM (SELECT pg_snapshot_xip(p_snapshot)
                         UNION ALL SELECT generate_series(v_next, v_next + 31)::text::xid8) AS unseen (it)
                  WHERE CASE WHEN it::xid::text::bigint > 2 THEN pg_xact_commit_timestamp(it::xid) IS NOT NULL END);
END $$;

-- Notes which transactions have begun to commit: those of the snapshot, and those above.
CREATE OR REPLACE FUNCTION synapse.mark_commits() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_mark pg_snapshot := pg_current_snapshot();
BEGIN
    PERFORM set_config('synapse.mark', v_mark::text, true),
            set_config('synapse.committing', synapse.committing(v_mark)::text, true),
            set_config('synapse.noted', '', true);
END $$;

-- For a query without a transaction, whose endpoint keeps the mark: `Look` in shard/coordinator. All is of the caller's
-- snapshot. The first part differs after each change of the schema, and on each other server.
CREATE OR REPLACE FUNCTION synapse.look() RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN concat((SELECT changes FROM synapse.ddl_count), ' ', extract(epoch FROM pg_postmaster_start_time()), '/',
                  array_to_string(synapse.committing(pg_current_snapshot()), ','), '/', synapse.snapshot());
END $$;

-- Whether a transaction has committed that a snapshot lacks, apart from p_known. No function tells the next id, so this
-- asks until the server says that an id lies in the future.
CREATE OR REPLACE FUNCTION synapse.has_commit_after(p_snapshot pg_snapshot, p_known xid8[]) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_next bigint := pg_snapshot_xmax(p_snapshot)::text;
BEGIN
    IF EXISTS (SELECT FROM pg_snapshot_xip(p_snapshot) AS it
                WHERE it <> ALL (p_known) AND pg_xact_status(it) = 'committed') THEN
        RETURN true;
    END IF;
    WHILE pg_xact_status(v_next::text::xid8) IS DISTINCT FROM 'committed' OR v_next::text::xid8 = ANY (p_known) LOOP
        v_next := v_next + 1;
    END LOOP;
    RETURN true;
EXCEPTION WHEN invalid_parameter_value THEN
    RETURN false;
END $$;

-- Whether a commit that has begun after the mark is visible by now.
CREATE OR REPLACE FUNCTION synapse.shows_new_commit() RETURNS boolean
LANGUAGE sql RETURN synapse.has_commit_after(pg_catalog.current_setting('synapse.mark')::pg_catalog.pg_snapshot,
                                             pg_catalog.current_setting('synapse.committing')::pg_catalog.xid8[]);

-- Whether any commit has become visible since the mark, or since the transaction has taken its one snapshot.
CREATE OR REPLACE FUNCTION synapse.misses_commit() RETURNS boolean
LANGUAGE sql RETURN synapse.has_commit_after(
    CASE WHEN pg_catalog.starts_with(pg_catalog.current_setting('transaction_isolation'), 'read ')
         THEN pg_catalog.current_setting('synapse.mark')::pg_catalog.pg_snapshot
         ELSE pg_catalog.pg_current_snapshot() END,
    '{}');

-- A write calls this, so it sees that write's own snapshot. It returns 0, which suits an OFFSET.
CREATE OR REPLACE FUNCTION synapse.note_snapshot() RETURNS integer
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM set_config('synapse.noted', ARRAY[synapse.shows_new_commit()::text, synapse.snapshot()]::text, true);
    RETURN 0;
END $$;

-- What it has seen. A write without rows may not have called it, and then this later snapshot has to do.
CREATE OR REPLACE FUNCTION synapse.noted_snapshot(OUT snapshot text, OUT shows_new_commit boolean,
                                                  OUT is_of_write boolean)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    is_of_write := current_setting('synapse.noted') <> '';
    PERFORM synapse.note_snapshot() WHERE NOT is_of_write;
    SELECT it[1]::boolean, it[2] INTO shows_new_commit, snapshot
      FROM CAST(current_setting('synapse.noted') AS text[]) AS it;
END $$;
