-- How the writer's daemon of another cell gets numbers for its sessions (decision 39). draws.sql has their side.
--
-- A session spells its request in advisory locks, and asks by a position of the WAL, as for a reservation
-- (sequence/writer.sql). Its answer is the row in synapse.borrowed. A session whose snapshot cannot show that takes the
-- lock `loan_answer`, and finds its answer in two sequences.

CREATE SEQUENCE IF NOT EXISTS synapse.loans_asked MINVALUE 0 START 0;
CREATE SEQUENCE IF NOT EXISTS synapse.loans_answered MINVALUE 0 START 0;
CREATE SEQUENCE IF NOT EXISTS synapse.answer_after MINVALUE -9223372036854775808;
CREATE SEQUENCE IF NOT EXISTS synapse.answer_upto MINVALUE -9223372036854775808;

-- Has a sequence take its numbers from main, if it is to. Returns whether it does. It is not moved before a loan.
CREATE OR REPLACE FUNCTION synapse.begin_borrowing(p_of synapse.counting) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF p_of.in_main OR NOT synapse.is_shared_by_cells(p_of.sequence) THEN
        RETURN false;
    END IF;
    -- It has lost its CACHE or CYCLE. The session's currval is of before, and no draw that main would have to lend.
    PERFORM synapse.note_loan(sequence, ARRAY[NULL, NULL, synapse.drawn_by_session(sequence), NULL, 1])
       FROM synapse.reserved WHERE sequence = p_of.sequence AND counts = 'cluster' AND state <> 'borrowed';
    INSERT INTO synapse.reserved AS r (sequence, ordinal, low, high, free, state, counts, bounds)
    VALUES (p_of.sequence, p_of.ordinal, -9223372036854775808, 9223372036854775807, 0, 'borrowed', 'cluster', '(,)')
    ON CONFLICT (sequence) DO UPDATE
       SET (low, high, state, counts, bounds) = (excluded.low, excluded.high, 'borrowed', 'cluster', '(,)'),
           home = CASE r.counts WHEN 'cluster' THEN r.home
                                ELSE synapse.drawn_at_most(p_of, r, (synapse.position_of(r.sequence)).at) END
     WHERE (r.state, r.counts) <> ('borrowed', 'cluster');
    RETURN true;
END $$;

-- Anybody can take an advisory lock. Only our functions can compute this.
CREATE OR REPLACE FUNCTION synapse.loan_proof(p_pid integer, p_sequence oid, p_count integer, p_floor bigint)
RETURNS integer
LANGUAGE sql SET search_path = pg_catalog, pg_temp
AS $$
    SELECT ('x' || encode(sha256(textsend(concat_ws(' ', synapse.secret_setting('loan'), p_pid, p_sequence, p_count,
                                                    p_floor))), 'hex'))::bit(31)::integer
$$;

-- The block that a sequence counts in. ALTER SEQUENCE and RESTART IDENTITY give it another file, and that ends it.
DO $$ BEGIN PERFORM synapse.define_view('synapse.blocks', $view$
    SELECT sequence, after, upto, until, asked FROM synapse.borrowed
     WHERE file = pg_catalog.pg_relation_filenode(sequence)
$view$); END $$;

-- Asks the daemon once for so many numbers. With p_floor main has to lend them now, and above that one. A count of -1
-- makes the floor a given id, which only this cell has to pass. Returns the block, or nulls unless it is good for a
-- statement that has begun at p_since.
CREATE OR REPLACE FUNCTION synapse.ask_for_loan(p_sequence oid, p_count integer, p_floor bigint, p_since timestamptz,
                                                OUT after bigint, OUT upto bigint)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_has_snapshot boolean := NOT starts_with(current_setting('transaction_isolation'), 'read ');
    v_pause        float8 := 0.001;
    v_ticket       bigint;
BEGIN
    PERFORM pg_advisory_xact_lock({lock loan_answer}) WHERE v_has_snapshot;
    PERFORM pg_advisory_xact_lock_shared({class loan_count}, p_count),
            pg_advisory_xact_lock_shared({class reservation_high}, (p_floor >> 32)::integer),
            pg_advisory_xact_lock_shared({class reservation_low}, p_floor::bit(32)::integer),
            pg_advisory_xact_lock_shared({class loan_proof},
                                         synapse.loan_proof(pg_backend_pid(), p_sequence, p_count, p_floor)),
            pg_advisory_xact_lock_shared({class loan}, p_sequence::integer);
    v_ticket := pg_current_wal_insert_lsn() - '0/0' + 1;
    WHILE coalesce(pg_sequence_last_value('synapse.loans_answered'), 0) < v_ticket LOOP
        IF NOT synapse.is_writer() OR clock_timestamp() > p_since + interval '30 s' THEN
            PERFORM synapse.refuse_without_loan(p_sequence);
        ELSIF coalesce(pg_sequence_last_value('synapse.loans_asked'), 0) < v_ticket THEN
            PERFORM setval('synapse.loans_asked', v_ticket);
            PERFORM pg_cancel_backend(pid)
               FROM pg_locks JOIN pg_database d ON d.oid = database AND datname = current_database()
              WHERE (locktype, classid, objid, objsubid) = ('advisory', {lock borrower}, 2)
                AND mode = 'ExclusiveLock' AND granted;
        END IF;
        PERFORM pg_sleep(v_pause);
        v_pause := least(v_pause + 0.0001, 0.02);
    END LOOP;
    IF v_has_snapshot THEN
        after := pg_sequence_last_value('synapse.answer_after');
        upto := pg_sequence_last_value('synapse.answer_upto');
    ELSE
        SELECT b.after, b.upto INTO after, upto FROM synapse.blocks b
         WHERE sequence = p_sequence AND until >= p_since
           AND (asked >= p_since OR p_floor IS NULL AND NOT synapse.has_exact_order(p_sequence));
    END IF;
    RAISE SQLSTATE 'SY000';
EXCEPTION WHEN SQLSTATE 'SY000' THEN
    -- The rollback has released the locks.
END $$;

CREATE OR REPLACE FUNCTION synapse.refuse_without_loan(p_sequence oid) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RAISE serialization_failure USING
        MESSAGE = format('cell %s has got no numbers of sequence %s', synapse.own_cell(), p_sequence::regclass),
        DETAIL = CASE WHEN synapse.is_writer()
                      THEN 'The cell main lends them. It does not answer and no spare numbers are left, '
                           'or a transaction there has locked the sequence.'
                      ELSE 'This node is no longer the writer.' END,
        HINT = 'Retry the transaction. If this lasts, synapsectl status says why.';
END $$;

-- Returns a position of the WAL when a session asks, or null after a second. The session ends this sleep with a cancel,
-- so the daemon has a connection for nothing else.
CREATE OR REPLACE FUNCTION synapse.await_borrowers() RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    BEGIN
        PERFORM pg_advisory_xact_lock({lock borrower});
        PERFORM pg_sleep(1)
          WHERE coalesce(pg_sequence_last_value('synapse.loans_asked'), 0)
                <= coalesce(pg_sequence_last_value('synapse.loans_answered'), 0);
        RAISE SQLSTATE 'SY000';
    EXCEPTION WHEN query_canceled OR SQLSTATE 'SY000' THEN
        -- The rollback has released the lock, so no further cancel is sent.
    END;
    RETURN CASE WHEN pg_sequence_last_value('synapse.loans_asked')
                     > coalesce(pg_sequence_last_value('synapse.loans_answered'), 0)
                THEN pg_current_wal_insert_lsn() - '0/0' END;
END $$;

-- The spare numbers that belong to the sequence which has their name now.
DO $$ BEGIN PERFORM synapse.define_view('synapse.usable_spares', $view$
    SELECT * FROM synapse.spares s WHERE NOT EXISTS (SELECT FROM synapse.nameless_spares n WHERE n.id = s.id)
$view$); END $$;

-- After a schema change. Another sequence could get the name of one that is gone.
CREATE OR REPLACE FUNCTION synapse.note_nameless_spares() RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp
AS $$
    DELETE FROM synapse.nameless_spares WHERE id NOT IN (SELECT id FROM synapse.spares);
    INSERT INTO synapse.nameless_spares SELECT id FROM synapse.usable_spares WHERE to_regclass(name) IS NULL;
$$;

CREATE OR REPLACE FUNCTION synapse.has_exact_order(p_sequence oid) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN EXISTS (SELECT FROM pg_description WHERE (objoid, classoid, objsubid) = (p_sequence, 'pg_class'::regclass, 0)
                                                AND description ~ 'synapse: exact order');
END $$;

-- What the sessions ask for: `Need` of shard/map. A session without a floor has drawn one of its numbers already.
-- `with_snapshot` is null unless the session with a snapshot asks for this sequence, and says whether it has a floor.
CREATE OR REPLACE FUNCTION synapse.loan_requests()
RETURNS TABLE (name text, step bigint, at bigint, count bigint, drawn bigint, floor bigint, after bigint, upto bigint,
               is_fresh boolean, is_exact boolean, spare bigint, spare_after bigint, spare_upto bigint, is_used boolean,
               of_main bigint, given bigint, with_snapshot boolean, asked_at text)
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET jit = off SET plan_cache_mode = force_generic_plan SET datestyle = ISO
AS $$
#variable_conflict use_column
BEGIN
    RETURN QUERY
    SELECT r.sequence::text, seqincrement, p.at, count, drawn, requests.floor, b.after, b.upto,
           coalesce(until > clock_timestamp(), false) AND NOT is_exact, is_exact,
           s.id, s.after, s.upto, s.is_used, of_main, given, with_snapshot, clock_timestamp()::text
      FROM (SELECT sequence, sum(greatest(count, 0)) AS count, count(*) FILTER (WHERE floor IS NULL) AS drawn,
                   max(floor) FILTER (WHERE count >= 0) AS floor, max(floor) FILTER (WHERE count < 0) AS given,
                   sum(greatest(count, 0)) FILTER (WHERE floor IS NOT NULL) AS of_main,
                   bool_or(floor IS NOT NULL) FILTER (WHERE has_snapshot) AS with_snapshot
              FROM (SELECT pid, max(objid) FILTER (WHERE classid = {class loan}) AS sequence,
                           max(objid::integer) FILTER (WHERE classid = {class loan_count}) AS count,
                           max(objid::bigint << 32) FILTER (WHERE classid = {class reservation_high})
                           + max(objid::bigint) FILTER (WHERE classid = {class reservation_low}) AS floor,
                           max(objid::integer) FILTER (WHERE classid = {class loan_proof}) AS proof,
                           bool_or((classid, objid) = ({lock loan_answer})) AS has_snapshot
                      FROM pg_locks WHERE locktype = 'advisory' AND granted GROUP BY pid) AS spelled
             WHERE CASE WHEN sequence IS NOT NULL THEN proof = synapse.loan_proof(pid, sequence, count, floor) END
             GROUP BY sequence) AS requests
      JOIN synapse.reserved r ON (r.sequence, r.state) = (requests.sequence::regclass, 'borrowed')
      JOIN pg_sequence ON seqrelid = r.sequence
     CROSS JOIN synapse.peek_at(seqrelid) p
     CROSS JOIN synapse.has_exact_order(seqrelid) AS is_exact
      LEFT JOIN synapse.blocks b ON b.sequence = r.sequence
      LEFT JOIN LATERAL (SELECT * FROM synapse.usable_spares WHERE name = r.sequence::text LIMIT 1) s ON true
     WHERE p.at IS NOT NULL;
END $$;

-- Lets sessions draw these numbers. They were asked for at p_since. If spare numbers lie below them, it returns their
-- id and does nothing.
CREATE OR REPLACE FUNCTION synapse.take_loan(p_name text, p_after bigint, p_upto bigint, p_is_spare boolean,
                                             p_since timestamptz, p_lasts interval) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '50ms'
AS $$
DECLARE
    v_sequence regclass := (SELECT sequence FROM synapse.reserved
                             WHERE (sequence, state) = (to_regclass(p_name), 'borrowed'));
    v_passed   bigint := (SELECT min(id) FROM synapse.usable_spares
                           WHERE name = p_name AND after < p_upto AND NOT is_used);
    v_asked    timestamptz := CASE WHEN NOT p_is_spare THEN p_since END;
BEGIN
    IF v_sequence IS NULL OR v_passed IS NOT NULL THEN
        RETURN v_passed;
    END IF;
    -- Its lock keeps the file.
    PERFORM pg_sequence_last_value(v_sequence);
    UPDATE synapse.blocks SET (upto, until, asked) = (p_upto, p_since + p_lasts, coalesce(v_asked, asked))
     WHERE (sequence, upto) = (v_sequence, p_after);
    IF NOT FOUND AND NOT EXISTS (SELECT FROM synapse.blocks WHERE sequence = v_sequence AND upto > p_after) THEN
        -- A session keeps no number that it may have drawn before this.
        PERFORM setval(v_sequence, CASE WHEN p_after < seqmin THEN p_after + seqincrement ELSE p_after END,
                       p_after >= seqmin)
           FROM pg_sequence WHERE seqrelid = v_sequence;
        INSERT INTO synapse.borrowed
        VALUES (v_sequence, pg_relation_filenode(v_sequence), p_after, p_upto, p_since + p_lasts, v_asked)
        ON CONFLICT (sequence) DO UPDATE
           SET (file, after, upto, until, asked) = (excluded.file, p_after, p_upto, excluded.until, v_asked);
    END IF;
    RETURN NULL;
EXCEPTION WHEN lock_not_available OR numeric_value_out_of_range THEN
    -- The sequence is being altered. The session asks again.
    RETURN NULL;
END $$;

-- The requests up to p_ticket have their answers. p_name is the sequence of the session that has a snapshot.
CREATE OR REPLACE FUNCTION synapse.answer_borrowers(p_ticket bigint, p_name text, p_of_main boolean,
                                                    p_since timestamptz) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT setval('synapse.answer_after', coalesce(after, 0), after IS NOT NULL),
           setval('synapse.answer_upto', coalesce(upto, 0), after IS NOT NULL)
      FROM (SELECT WHERE p_name IS NOT NULL OR pg_sequence_last_value('synapse.answer_after') IS NOT NULL) AS due
      LEFT JOIN synapse.blocks ON sequence = to_regclass(p_name) AND until >= p_since
                              AND (asked >= p_since OR NOT p_of_main AND NOT synapse.has_exact_order(sequence));
    SELECT setval('synapse.loans_answered', p_ticket);
$$;

-- The next statement that draws from one of these sequences, or from any, gets a new loan.
CREATE OR REPLACE FUNCTION synapse.end_blocks(p_names text[]) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    UPDATE synapse.borrowed SET until = '-infinity'
     WHERE until > clock_timestamp() - interval '1 min' AND coalesce(sequence::text = ANY (p_names), true)
$$;

-- The sequence was set in main. Returns the highest id of this cell among these numbers. With p_back it waits for the
-- transactions that may have drawn one.
CREATE OR REPLACE FUNCTION synapse.hear_setval(p_name text, p_after bigint, p_upto bigint, p_back boolean)
RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET lock_timeout = '250ms' SET synapse.adopting = 'on'
AS $$
DECLARE
    v_sequence regclass := p_name;
BEGIN
    PERFORM synapse.end_blocks(ARRAY[p_name]);
    IF p_back AND EXISTS (SELECT FROM synapse.blocks WHERE sequence = v_sequence) THEN
        PERFORM synapse.alter_sequence(v_sequence);
    END IF;
    RETURN synapse.highest_id(v_sequence, p_after, p_upto);
END $$;

-- A TRUNCATE in main has restarted this sequence.
CREATE OR REPLACE FUNCTION synapse.restart_borrowed(p_sequence regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET synapse.adopting = 'on'
AS $$ BEGIN PERFORM synapse.alter_sequence(p_sequence, 'RESTART'); END $$;

-- The sequences for which this cell should have spare numbers, and those for which it has some.
CREATE OR REPLACE FUNCTION synapse.wanted_spares()
RETURNS TABLE (name text, id bigint, after bigint, upto bigint, is_used boolean)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
    SELECT name, id, after, upto, is_used
      FROM (SELECT sequence::text FROM synapse.reserved JOIN pg_sequence ON seqrelid = sequence, synapse.placement
             WHERE state = 'borrowed' AND bit_count(serves | moving) > 0
               AND synapse.numbers_shards(sequence, serves | moving)) AS wanted (name)
      FULL JOIN (SELECT * FROM synapse.usable_spares WHERE to_regclass(name) IS NOT NULL) AS had USING (name)
$$;

-- Spare numbers that lie below a loan would make ids go down. Those of a sequence that is gone are deleted too, unless
-- main may still ask whether they were used.
CREATE OR REPLACE FUNCTION synapse.replace_spares(p_gone bigint[], p_names text[], p_ids bigint[], p_afters bigint[],
                                                  p_uptos bigint[]) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
    DELETE FROM synapse.spares
     WHERE id = ANY (p_gone) OR NOT is_used AND id IN (SELECT id FROM synapse.nameless_spares);
    INSERT INTO synapse.spares
    SELECT id, name, after, upto, false FROM unnest(p_names, p_ids, p_afters, p_uptos) AS n (name, id, after, upto)
     WHERE NOT EXISTS (SELECT FROM synapse.blocks b WHERE sequence = to_regclass(name) AND b.upto > n.after);
$$;

-- Whether these spare numbers were still there.
CREATE OR REPLACE FUNCTION synapse.use_spare(p_id bigint, p_after bigint, p_upto bigint) RETURNS boolean
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    WITH used AS (UPDATE synapse.spares SET (after, is_used) = (p_upto, true) WHERE (id, after) = (p_id, p_after)
                  RETURNING id)
    SELECT EXISTS (TABLE used)
$$;

-- No further number is taken from the spare ones with these ids or names, or from any. Returns the ids of those that
-- were used.
CREATE OR REPLACE FUNCTION synapse.give_up_spares(p_ids bigint[], p_names text[]) RETURNS SETOF bigint
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    DELETE FROM synapse.spares WHERE coalesce(id = ANY (p_ids) OR name = ANY (p_names), true) AND NOT is_used;
    UPDATE synapse.spares SET after = upto WHERE coalesce(id = ANY (p_ids) OR name = ANY (p_names), true) RETURNING id;
$$;
