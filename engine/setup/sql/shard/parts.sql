-- The server's side of a commit in several cells (decision 29). shard/twophase has the rules.

-- Both tables are replicated within the cell. Each branch that has written leaves rows here in its own commit: the
-- deciding branch one for each other cell, and a prepared branch one for its deciding cell.
CREATE TABLE IF NOT EXISTS synapse.commits (
    id      bigint  NOT NULL,
    cell    text    NOT NULL,
    decides boolean NOT NULL,
    PRIMARY KEY (id, cell)
);

-- The XOR of the ids that were deleted from that table, and of the moves, for each other cell. It is replicated too.
-- Rows are only added and deleted, so two commits never conflict.
CREATE TABLE IF NOT EXISTS synapse.past_commits (
    entry  uuid   PRIMARY KEY DEFAULT pg_catalog.gen_random_uuid(),
    cell   text   NOT NULL,
    digest bigint NOT NULL
);

-- Two cells have seen the same common commits if their digests for each other are equal (shard/map/src/whole.rs).
DO $$ BEGIN PERFORM synapse.define_view('synapse.digests', $view$
    SELECT cell, pg_catalog.bit_xor(id) AS digest
      FROM (SELECT cell, id FROM synapse.commits UNION ALL SELECT cell, digest FROM synapse.past_commits) AS noted
     WHERE cell ~ '^[^ |]+$' GROUP BY cell
$view$); END $$;

-- What a prepared branch has changed, as messages of pgoutput, each behind its length. `is_final`: a commit of its
-- transaction cannot be undone. A prepared branch that commits through a carrier has an empty piece -1.
CREATE TABLE IF NOT EXISTS synapse.parts (
    id       bigint  NOT NULL,
    piece    integer NOT NULL,
    decider  text    NOT NULL,
    is_final boolean NOT NULL,
    changes  bytea   NOT NULL,
    PRIMARY KEY (id, piece)
);

DO $$ BEGIN PERFORM synapse.define_view('synapse.distributed_transactions', $view$
    SELECT id, decider, CASE WHEN prepared IS NULL THEN 'stored' ELSE 'prepared' END AS state, prepared, owner
      FROM (SELECT it[1]::bigint AS id, it[2] AS decider, prepared, owner
              FROM pg_catalog.pg_prepared_xacts,
                   pg_catalog.regexp_match(gid, '^synapse part (-?[0-9]{1,19}) for ([^ ]+)( final| carried)?$') AS it
             WHERE database = pg_catalog.current_database()
               AND it[1]::numeric BETWEEN -9223372036854775808 AND 9223372036854775807) p
      FULL JOIN (SELECT id, decider FROM synapse.parts WHERE piece = 0) s USING (id, decider)
     WHERE NOT EXISTS (SELECT FROM synapse.commits c WHERE c.id = coalesce(p.id, s.id))
$view$); END $$;

-- The deciding branch's commit is visible before that of a prepared branch. So a branch has a lock for each shard that
-- it has written, or one for all, and statements that come to these shards wait for it. Any statement may read
-- reference rows, so all wait for a branch that has some. Its key is the commit's id with some bits changed. Main is
-- never a prepared branch.
CREATE OR REPLACE FUNCTION synapse.hold_readers(p_id bigint) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_shards text := current_setting(synapse.writable_setting(), true);
    v_shard  integer := 0;
BEGIN
    IF current_setting('synapse.ddl_follows_rows', true) <> '' THEN
        PERFORM pg_advisory_xact_lock(p_id # 258);
        RETURN;
    ELSIF bit_count(v_shards::bit(256)) > 16 THEN
        PERFORM pg_advisory_xact_lock(p_id # 257);
        RETURN;
    END IF;
    WHILE strpos(substr(v_shards, v_shard + 1), '1') > 0 LOOP
        v_shard := v_shard + strpos(substr(v_shards, v_shard + 1), '1');
        PERFORM pg_advisory_xact_lock(p_id # v_shard);
    END LOOP;
END $$;

-- The numbers of the locks that a statement on these shards waits for.
CREATE OR REPLACE FUNCTION synapse.locks_of_readers(p_shards integer[]) RETURNS integer[]
LANGUAGE sql IMMUTABLE
RETURN p_shards || CASE WHEN pg_catalog.cardinality(p_shards) > 0 THEN ARRAY[256, 257] ELSE ARRAY[257] END;

CREATE OR REPLACE FUNCTION synapse.await_locks_of_parts(p_locks integer[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM pg_advisory_lock_shared(key), pg_advisory_unlock_shared(key)
       FROM (SELECT split_part(gid, ' ', 3)::numeric AS id
               FROM pg_prepared_xact()
              WHERE gid ~ '^synapse part -?[0-9]{1,19} ' OFFSET 0) AS parts,
            unnest(p_locks) AS number,
            LATERAL (SELECT least(greatest(id, -9223372036854775808), 9223372036854775807)::bigint
                            # (number + 1)) AS locks (key);
END $$;

CREATE OR REPLACE FUNCTION synapse.await_parts(p_shards integer[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM synapse.await_locks_of_parts(synapse.locks_of_readers(p_shards))
      WHERE current_setting('transaction_isolation') LIKE 'read %';
END $$;

-- The locks of the branches that this snapshot shows as stored, but not as committed. Only their deciding cells may
-- have committed before it. A branch that has ended since may have had any lock.
CREATE OR REPLACE FUNCTION synapse.locks_of_open_parts() RETURNS integer[]
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_held integer[] := '{}';
    v_id   bigint;
BEGIN
    FOR v_id IN SELECT id FROM synapse.parts p
                 WHERE piece = 0 AND NOT EXISTS (SELECT FROM synapse.commits c WHERE c.id = p.id) LOOP
        v_held := v_held
                  || ARRAY(SELECT it FROM generate_series(0, 257) AS it
                            WHERE CASE WHEN pg_try_advisory_lock_shared(v_id # (it + 1))
                                       THEN NOT pg_advisory_unlock_shared(v_id # (it + 1))
                                       ELSE true END);
        IF NOT EXISTS (SELECT FROM pg_prepared_xact() WHERE starts_with(gid, format('synapse part %s ', v_id))) THEN
            RETURN ARRAY(SELECT generate_series(0, 257));
        END IF;
    END LOOP;
    RETURN v_held;
END $$;

-- A transaction with one snapshot has taken it before it can wait. So it fails after the wait, and its endpoint repeats
-- it if it has locked no row (shard/coordinator/src/answers.rs). The repeat names the locks of the error's detail: a
-- prepared branch that has one by then is later than the client's transaction.
CREATE OR REPLACE FUNCTION synapse.check_snapshot(p_shards integer[], p_awaited integer[]) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_held   integer[];
    v_needed integer[];
BEGIN
    IF starts_with(current_setting('transaction_isolation'), 'read ') THEN
        RETURN;
    END IF;
    v_held := coalesce(nullif(current_setting('synapse.open_parts', true), ''),
                       set_config('synapse.open_parts', synapse.locks_of_open_parts()::text, true));
    IF v_held = '{}' THEN
        RETURN;
    END IF;
    v_needed := ARRAY(SELECT unnest(synapse.locks_of_readers(p_shards)) EXCEPT SELECT unnest(p_awaited));
    IF v_needed && v_held THEN
        PERFORM synapse.await_locks_of_parts(v_needed);
        RAISE serialization_failure USING
            MESSAGE = 'could not serialize access, because the snapshot may lack a commit that another cell has shown',
            DETAIL = CASE WHEN pg_current_xact_id_if_assigned() IS NULL
                          THEN 'It has awaited such commits, by their locks ' || array_to_string(v_needed, ' ') || '.'
                          ELSE 'That transaction in several cells has ended by now.' END,
            HINT = 'Retry the transaction.';
    END IF;
END $$;

-- True if the transaction has written, and its commit is provisional now. By the lock the daemon sees that it is open.
CREATE OR REPLACE FUNCTION synapse.vote(p_id bigint, p_look boolean) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF pg_current_xact_id_if_assigned() IS NULL THEN
        RETURN false;
    ELSIF current_setting('synchronous_commit') NOT IN ('remote_write', 'remote_apply') THEN
        PERFORM set_config('synchronous_commit', 'remote_write', true);
    END IF;
    PERFORM pg_advisory_xact_lock(p_id), synapse.hold_readers(p_id);
    IF current_setting('synapse.ddl_temporary', true) = 'true' THEN
        p_look := NOT synapse.forget_temporary();
    END IF;
    RETURN synapse.provisional(p_look);
END $$;

-- A note that its other cell lacks holds up reads of several cells, and an invented name stays for good. Any role can
-- get a transaction id, so the reader of a preset must have changed a row. Only main knows all cells.
CREATE OR REPLACE FUNCTION synapse.check_note(p_cells text[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_has_written boolean := pg_current_xact_id_if_assigned() IS NOT NULL;
BEGIN
    IF v_has_written AND synapse.is_preset_reader(session_user) THEN
        v_has_written := EXISTS (SELECT FROM pg_class
                                  WHERE oid >= 16384 AND relkind = 'r' AND relpersistence = 'p'
                                    AND pg_stat_get_xact_tuples_inserted(oid) + pg_stat_get_xact_tuples_updated(oid)
                                        + pg_stat_get_xact_tuples_deleted(oid) > 0);
    END IF;
    IF NOT v_has_written THEN
        RAISE insufficient_privilege USING
            MESSAGE = 'the transaction has changed no row in this cell, so it cannot commit together with another',
            HINT = 'Give the statements of this cell a transaction of their own.';
    ELSIF synapse.is_main() AND NOT p_cells <@ coalesce((SELECT others FROM synapse.cells), '{}') THEN
        RAISE serialization_failure USING
            MESSAGE = 'the transaction has written in a cell that its snapshot does not know',
            HINT = 'Retry the transaction.';
    END IF;
END $$;

-- Everybody can see an id. Only its endpoint knows the secret, so nobody else can decide its commit.
CREATE OR REPLACE FUNCTION synapse.note_commit(p_secret uuid, p_cells text[], p_decides boolean) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
    PERFORM synapse.check_note(p_cells);
    -- A restore point has no decision without its parts (points.sql), and a read of several cells can hold
    -- decisions back.
    PERFORM pg_advisory_xact_lock_shared({lock decision}) WHERE p_decides;
    INSERT INTO synapse.commits
    SELECT ('x' || encode(sha256(uuid_send(p_secret)), 'hex'))::bit(64)::bigint, unnest(p_cells), p_decides;
END $$;
