-- How a session of another cell than main keeps to the numbers that were lent (decision 39).
--
-- Nothing stops nextval at the end of a block. So each draw is checked afterwards. A number beyond the block is kept if
-- main lends it too, and is otherwise drawn again. The sequence never goes back below a block, so all that a session
-- draws after it has seen one is lent, up to that block's end. It notes what it has seen in a local setting for each
-- sequence, which is an array:
--
--   1  the end of the block             4  where the sequence stood then
--   2  the beginning of the block       5  how many numbers to ask for next
--   3  its currval at its last look     6  the highest id beyond the block that it has given a row
--
-- A session that forges this gets ids that it could give its rows anyway.

CREATE OR REPLACE FUNCTION synapse.loan_note(p_sequence oid) RETURNS bigint[]
LANGUAGE sql
RETURN nullif(pg_catalog.current_setting(pg_catalog.concat('synapse.loan_', p_sequence), true), '')::bigint[];

CREATE OR REPLACE FUNCTION synapse.note_loan(p_sequence oid, p_note bigint[]) RETURNS text
LANGUAGE sql RETURN pg_catalog.set_config(pg_catalog.concat('synapse.loan_', p_sequence), p_note::text, true);

-- A statement that may draw begins. A block that is too old counts as used up, and so does one from before the
-- sequence has asked for exact order.
CREATE OR REPLACE FUNCTION synapse.look_at_loan(p_sequence oid) RETURNS bigint[]
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_at   bigint := pg_sequence_last_value(p_sequence);
    v_note bigint[] := synapse.loan_note(p_sequence);
    b      record;
BEGIN
    SELECT CASE WHEN until >= clock_timestamp() AND NOT synapse.has_exact_order(sequence) THEN upto
                ELSE least(upto, coalesce(v_at, after)) END AS upto, after
      INTO b FROM synapse.blocks WHERE sequence = p_sequence;
    -- Only this cell draws for a tenant. Its next loan passes the ids of this transaction, which main cannot lend.
    IF NOT FOUND AND (v_at IS NULL OR v_note[1] = 9223372036854775807) AND synapse.has_altered(p_sequence) THEN
        b.upto := 9223372036854775807
                  WHERE EXISTS (SELECT FROM synapse.numbered n JOIN synapse.kinds k ON k.relation = n.relation::regclass
                                 WHERE sequence = p_sequence AND tenant IS NOT NULL);
    END IF;
    v_note := ARRAY[b.upto, b.after, synapse.drawn_by_session(p_sequence), v_at, 1, v_note[6]];
    PERFORM synapse.note_loan(p_sequence, v_note);
    RETURN v_note;
END $$;

CREATE OR REPLACE FUNCTION synapse.has_altered(p_sequence oid) RETURNS boolean
LANGUAGE sql SET search_path = pg_catalog, pg_temp
AS $$
    SELECT EXISTS (SELECT FROM pg_locks WHERE (relation, pid) = (p_sequence, pg_backend_pid())
                                          AND mode IN ('ShareRowExclusiveLock', 'AccessExclusiveLock'))
$$;

CREATE OR REPLACE FUNCTION synapse.is_borrowed(p_sequence oid) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN EXISTS (SELECT FROM synapse.reserved WHERE sequence = p_sequence AND state = 'borrowed'); END $$;

-- Waits for a block.
CREATE OR REPLACE FUNCTION synapse.await_loan(p_sequence oid, p_count integer, p_floor bigint,
                                              OUT after bigint, OUT upto bigint)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_since timestamptz := clock_timestamp();
BEGIN
    IF synapse.has_altered(p_sequence) THEN
        RAISE feature_not_supported USING
            MESSAGE = format('cell %s cannot draw from sequence %s, which this transaction has created or changed',
                             synapse.own_cell(), p_sequence::regclass),
            DETAIL = 'The cell main lends its numbers once that has committed.',
            HINT = 'Commit first, and draw in the next transaction.';
    END IF;
    LOOP
        SELECT * INTO after, upto FROM synapse.ask_for_loan(p_sequence, p_count, p_floor, v_since);
        EXIT WHEN upto IS NOT NULL;
        PERFORM pg_sleep(least(extract(epoch FROM clock_timestamp() - v_since) / 2, 0.1));
    END LOOP;
END $$;

-- Has main lend no id that rows of this cell have, also those of this transaction. Returns the block if that has moved.
CREATE OR REPLACE FUNCTION synapse.pass_own_ids(p_sequence oid, p_count integer, OUT after bigint, OUT upto bigint)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET jit = off
AS $$
DECLARE
    v_of  synapse.counting := (SELECT c FROM synapse.counting c WHERE sequence = p_sequence);
    v_run bigint;
BEGIN
    v_of.writes := false;
    v_run := synapse.run_ahead(v_of);
    IF v_run IS NOT NULL THEN
        SELECT * INTO after, upto FROM synapse.ask_for_loan(p_sequence, p_count, v_run, clock_timestamp());
    END IF;
END $$;

-- A statement has given ids. This cell draws above p_id, and main passes those that it would soon meet.
CREATE OR REPLACE FUNCTION synapse.pass_given_id(p_sequence oid, p_id bigint) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF NOT synapse.has_altered(p_sequence) THEN
        IF (synapse.ask_for_loan(p_sequence, -1, p_id, clock_timestamp())).upto IS NOT NULL THEN
            PERFORM synapse.pass_own_ids(p_sequence, 0);
        END IF;
    END IF;
END $$;

-- Whether the number may stay that the session has drawn since its last look. With p_id it is asked for a row with that
-- id, which may have been given. p_passes: main has to hear of such an id.
CREATE OR REPLACE FUNCTION synapse.keeps_draw(p_sequence oid, p_id bigint, p_passes boolean) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_note  bigint[] := synapse.loan_note(p_sequence);
    v_drawn bigint;
    v_keeps boolean;
    b       record;
BEGIN
    IF v_note IS NULL THEN
        v_note := ARRAY[CASE WHEN NOT synapse.is_borrowed(p_sequence) THEN 9223372036854775807 END,
                        NULL, NULL, NULL, 1];
        PERFORM synapse.note_loan(p_sequence, v_note);
    END IF;
    v_drawn := CASE WHEN v_note[1] IS DISTINCT FROM 9223372036854775807 THEN synapse.drawn_by_session(p_sequence) END;
    IF p_id IS NULL AND (v_drawn IS NULL OR v_drawn <= v_note[1]) OR p_id <= v_note[1] THEN
        RETURN true;
    ELSIF v_drawn IS NULL OR p_id <> v_drawn
          OR v_drawn = v_note[3]
             AND (v_drawn <= v_note[4] OR (v_drawn <= pg_sequence_last_value(p_sequence)) IS NOT TRUE) THEN
        -- An endpoint checks its clients' own calls of nextval at their commit.
        IF p_id = v_drawn AND v_note[2] IS NOT NULL AND v_drawn <= v_note[4]
           AND current_setting('synapse.on_writer', true) IS DISTINCT FROM 'on' THEN
            PERFORM synapse.refuse_own_draw(p_sequence);
        ELSIF p_passes AND (p_id <= v_note[6]) IS NOT TRUE THEN
            v_note[6] := p_id;
            PERFORM synapse.note_loan(p_sequence, v_note);
        END IF;
        RETURN true;
    END IF;
    SELECT after, upto INTO b FROM synapse.blocks
     WHERE sequence = p_sequence AND until >= clock_timestamp() AND NOT synapse.has_exact_order(p_sequence)
       AND CASE after WHEN v_note[2] THEN v_drawn <= upto
                      ELSE coalesce(pg_sequence_last_value(p_sequence), after) < upto END;
    IF NOT FOUND THEN
        b := synapse.await_loan(p_sequence, least(v_note[5], 1000000)::integer, NULL);
        -- A long statement asks for more each time.
        v_note[5] := least(4 * v_note[5], 1000000);
    END IF;
    IF v_note[2] IS NULL THEN
        SELECT coalesce(p.after, b.after) AS after, coalesce(p.upto, b.upto) AS upto INTO b
          FROM synapse.pass_own_ids(p_sequence, 1) p;
    END IF;
    v_keeps := coalesce(b.after = v_note[2] AND v_drawn <= b.upto, false);
    v_drawn := CASE WHEN v_keeps THEN v_drawn END;
    PERFORM synapse.note_loan(p_sequence, ARRAY[b.upto, b.after, v_drawn, v_drawn, v_note[5], v_note[6]]);
    RETURN v_keeps;
END $$;

CREATE OR REPLACE FUNCTION synapse.refuse_own_draw(p_sequence oid) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RAISE feature_not_supported USING
        MESSAGE = format('cell %s has drawn a number of sequence %s that main has not lent it',
                         synapse.own_cell(), p_sequence::regclass),
        DETAIL = 'A cell follows the defaults of an INSERT or COPY, but not with session_replication_role = replica, '
                 'and the nextval in a statement that an endpoint routes.',
        HINT = 'Write synapse.nextval() in place of DEFAULT or nextval().';
END $$;

-- Fails if the transaction may have drawn from one of these sequences, or from any, and has not checked that.
CREATE OR REPLACE FUNCTION synapse.require_kept(p_sequences oid[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
    IF EXISTS (SELECT FROM synapse.node WHERE lends AND cell <> 'main') THEN
        PERFORM synapse.refuse_own_draw(relation)
           FROM (SELECT DISTINCT relation FROM pg_locks
                  WHERE (pid, mode) = (pg_backend_pid(), 'RowExclusiveLock')
                    AND coalesce(relation = ANY (p_sequences), true) AND synapse.is_borrowed(relation)
                 OFFSET 0) AS used,
                synapse.drawn_by_session(relation) AS drawn, synapse.loan_note(relation) AS note
          -- A number beyond the sequence was drawn before it was restarted or set back.
          WHERE drawn <= pg_sequence_last_value(relation) AND drawn IS DISTINCT FROM note[3]
            AND (drawn <= CASE WHEN note IS NULL THEN (SELECT upto FROM synapse.blocks WHERE sequence = relation)
                               ELSE note[1] END) IS NOT TRUE;
    END IF;
END $$;

-- An UPDATE has set an id, or a statement has run without the other triggers.
CREATE OR REPLACE FUNCTION synapse.check_set_ids() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM synapse.require_kept(ARRAY[tg_argv[0]::oid]);
    -- The statement has given ids, as at the end of an INSERT.
    IF tg_op = 'UPDATE' AND synapse.noted('claims', '') = 'all' AND synapse.is_borrowed(tg_argv[0]::oid) THEN
        PERFORM synapse.pass_given_id(tg_argv[0]::oid, -9223372036854775808);
    END IF;
    RETURN NULL;
END $$;

-- An INSERT or COPY has ended.
CREATE OR REPLACE FUNCTION synapse.end_draws(p_sequence oid, p_note bigint[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM synapse.pass_given_id(p_sequence, p_note[6]) WHERE p_note[6] IS NOT NULL;
    -- COPY draws for the rows that it leaves to other cells too.
    p_note[3] := synapse.drawn_by_session(p_sequence);
    p_note[4] := pg_sequence_last_value(p_sequence);
    p_note[6] := NULL;
    PERFORM synapse.note_loan(p_sequence, p_note);
END $$;

-- The session is about to draw. With p_fresh, so many numbers are to be above all that any cell has drawn.
CREATE OR REPLACE FUNCTION synapse.prepare_draws(p_sequence oid, p_fresh integer) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_statement text := concat(p_sequence, ' ', extract(epoch FROM statement_timestamp()));
    b           record;
BEGIN
    IF p_fresh IS NULL AND synapse.noted('drawing', NULL) = v_statement THEN
        RETURN;
    ELSIF NOT synapse.is_borrowed(p_sequence) THEN
        PERFORM synapse.require_range(p_sequence);
        RETURN;
    -- A default of this row may have drawn, and its trigger will not find that number in currval.
    ELSIF synapse.loan_note(p_sequence) IS NOT NULL AND NOT synapse.keeps_draw(p_sequence, NULL, false) THEN
        RAISE serialization_failure USING
            MESSAGE = format('a row draws twice from sequence %s, and has to begin again', p_sequence::regclass),
            HINT = 'Retry the transaction. To avoid this, write synapse.nextval() in place of DEFAULT.';
    END IF;
    PERFORM synapse.note('drawing', v_statement);
    IF (synapse.look_at_loan(p_sequence))[1] IS DISTINCT FROM 9223372036854775807 AND p_fresh IS NOT NULL THEN
        b := synapse.await_loan(p_sequence, p_fresh, -9223372036854775808);
        PERFORM synapse.note_loan(p_sequence, ARRAY[b.upto, b.after] || (synapse.loan_note(p_sequence))[3:]);
    END IF;
END $$;

CREATE OR REPLACE FUNCTION synapse.before_draw(p_sequence oid) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER AS 'BEGIN PERFORM synapse.prepare_draws(p_sequence, NULL); END';

-- An endpoint calls this in place of PostgreSQL's own.
CREATE OR REPLACE FUNCTION synapse.nextval(regclass) RETURNS bigint
LANGUAGE plpgsql STRICT
AS $$
DECLARE
    v_number bigint;
BEGIN
    PERFORM synapse.before_draw($1);
    LOOP
        v_number := pg_catalog.nextval($1);
        EXIT WHEN synapse.keeps_draw($1, NULL, false);
    END LOOP;
    RETURN v_number;
END $$;

-- The same for a session that has drawn before. An identity column needs no right to its sequence.
CREATE OR REPLACE FUNCTION synapse.draw_again(p_sequence oid) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM currval(p_sequence::regclass);
    LOOP
        PERFORM nextval(p_sequence::regclass);
        EXIT WHEN synapse.keeps_draw(p_sequence, NULL, false);
    END LOOP;
    RETURN currval(p_sequence::regclass);
END $$;

-- A column's default as SQL, with synapse.nextval outside of main. Null for an identity column.
CREATE OR REPLACE FUNCTION synapse.spell_default(p_table oid, p_column name) RETURNS text
LANGUAGE plpgsql STABLE
AS $$
DECLARE
    v_call pg_catalog.text := CASE WHEN synapse.own_cell() OPERATOR(pg_catalog.=) 'main' THEN 'nextval('
                                   ELSE 'synapse.nextval(' END;
BEGIN
    -- The names are those of the caller's search path. Each second piece is a constant.
    RETURN (SELECT pg_catalog.string_agg(
                       CASE WHEN at OPERATOR(pg_catalog.%) 2 OPERATOR(pg_catalog.=) 0 THEN piece
                            ELSE pg_catalog.regexp_replace(piece, '(?<![\w."])nextval\(', v_call, 'g') END,
                       '''' ORDER BY at)
              FROM pg_catalog.pg_attribute
              JOIN pg_catalog.pg_type t ON t.oid OPERATOR(pg_catalog.=) atttypid
              LEFT JOIN pg_catalog.pg_attrdef
                ON adrelid OPERATOR(pg_catalog.=) attrelid AND adnum OPERATOR(pg_catalog.=) attnum,
                   pg_catalog.string_to_table(coalesce(pg_catalog.pg_get_expr(adbin, adrelid),
                                                       pg_catalog.pg_get_expr(typdefaultbin, 0)), '''')
                       WITH ORDINALITY AS pieces (piece, at)
             WHERE attrelid OPERATOR(pg_catalog.=) p_table AND attname OPERATOR(pg_catalog.=) p_column);
END $$;

-- The row's number was not lent. The argument has the sequence, whether the column has just its number, and the column.
-- It runs as the writing role, because a default or a domain may run any code.
CREATE OR REPLACE FUNCTION synapse.number_again() RETURNS trigger
LANGUAGE plpgsql
AS $$
DECLARE
    v_sequence pg_catalog.oid := pg_catalog.split_part(tg_argv[0], ' ', 1);
    v_form     pg_catalog.text := pg_catalog.split_part(tg_argv[0], ' ', 2);
    v_column   pg_catalog.name;
    v_value    pg_catalog.text;
BEGIN
    SELECT attname INTO v_column FROM pg_catalog.pg_attribute
     WHERE attrelid OPERATOR(pg_catalog.=) tg_relid
       AND attnum OPERATOR(pg_catalog.=) pg_catalog.split_part(tg_argv[0], ' ', 3)::pg_catalog.int2;
    IF v_form OPERATOR(pg_catalog.=) 'number' THEN
        v_value := synapse.draw_again(v_sequence);
    ELSIF v_form OPERATOR(pg_catalog.=) 'expression' THEN
        EXECUTE pg_catalog.format('SELECT (%s)::pg_catalog.text', synapse.spell_default(tg_relid, v_column))
           INTO v_value;
    ELSE
        RAISE serialization_failure USING
            MESSAGE = pg_catalog.format('a row draws twice from sequence %s, and has to begin again',
                                        v_sequence::pg_catalog.regclass),
            HINT = 'Retry the transaction. To avoid this, give each column a sequence of its own.';
    END IF;
    RETURN pg_catalog.jsonb_populate_record(new, pg_catalog.jsonb_build_object(v_column, v_value));
END $$;

-- The columns of sharded tables and their partitions that a sequence fills. `is_plain`: with just its number.
DO $$ BEGIN PERFORM synapse.define_view('synapse.numbered_shards', $view$
    SELECT DISTINCT k.relation::oid AS relation, relkind, n.sequence, a.attnum, a.attname, a.attnum = k.key AS is_key,
           n.indexed,
           n.most IS NOT NULL
           AND (r.attidentity <> ''
                -- pg_get_expr would lock the table. These are nextval, and the casts to regclass and the integers.
                OR adbin::text !~ '\{(?!FUNCEXPR|CONST|COERCETODOMAIN)|:funcid (?!(1574|1079|480|714) )') AS is_plain
      FROM synapse.kinds k
      JOIN pg_catalog.pg_class c ON c.oid = k.relation
      JOIN synapse.numbered n ON n.relation = coalesce(pg_catalog.pg_partition_root(k.relation), k.relation)::oid
      JOIN pg_catalog.pg_attribute r ON (r.attrelid, r.attname) = (n.relation, n.name)
      JOIN pg_catalog.pg_attribute a ON (a.attrelid, a.attname) = (k.relation, n.name)
      LEFT JOIN pg_catalog.pg_attrdef d ON (adrelid, adnum) = (r.attrelid, r.attnum)
     WHERE kind = 'sharded'
       AND (r.attidentity <> ''
            OR EXISTS (SELECT FROM pg_catalog.pg_depend
                        WHERE (classid, objid, refobjid) = ('pg_catalog.pg_attrdef'::regclass, d.oid, n.sequence)))
$view$); END $$;

-- For synapse.shard_triggers. The first name sorts before those of the application, whose triggers get the final id.
DO $$ BEGIN PERFORM synapse.define_view('synapse.draw_triggers', $view$
    SELECT relation, e.name, moment COLLATE "default", condition COLLATE "default", function, argument COLLATE "default"
      FROM (SELECT relation, relkind, sequence, min(attnum) AS attnum, min(attname::text) AS attname,
                   bool_or(is_key) IS TRUE AS is_key,
                   pg_catalog.string_agg(pg_catalog.quote_ident(attname), ', ') AS columns,
                   CASE WHEN count(*) > 1 THEN 'several' WHEN bool_and(is_plain) THEN 'number'
                        ELSE 'expression' END AS form
              FROM synapse.numbered_shards
             WHERE EXISTS (SELECT FROM synapse.node WHERE lends AND cell <> 'main')
             GROUP BY 1, 2, 3) AS numbered,
           LATERAL (VALUES
               (('!synapse_shard_' || sequence)::name, 'BEFORE INSERT',
                pg_catalog.format(
                    CASE form WHEN 'number'
                              THEN 'new.%2$I IS NOT NULL AND (new.%2$I::bigint <= (nullif(current_setting('
                                   '''synapse.loan_'' || ''%1$s'', true), '''')::bigint[])[1]) IS NOT TRUE '
                                   'AND NOT synapse.keeps_draw(%1$L, new.%2$I, %3$L)'
                              ELSE 'NOT synapse.keeps_draw(%1$L, NULL, false)' END,
                    sequence, attname, NOT is_key),
                'number_again'::name, pg_catalog.concat_ws(' ', sequence, form, attnum, is_key,
                    (SELECT atttypid FROM pg_catalog.pg_attribute a
                      WHERE (attrelid, a.attnum) = (relation, numbered.attnum)))),
               (('synapse_shard_set_' || sequence)::name, 'AFTER UPDATE OF ' || columns, NULL, 'check_set_ids',
                sequence::text),
               (('synapse_shard_replica_' || sequence)::name, 'AFTER INSERT OR UPDATE OF ' || columns,
                'NOT starts_with(current_setting(''application_name''), ''synapsed '')', 'check_set_ids',
                sequence::text)) AS e (name, moment, condition, function, argument)
     WHERE relkind = 'r' OR function <> 'number_again'
    UNION ALL
    -- In main the triggers of sequence/guard.sql do that, and these stand in for them. They are there before the second
    -- cell is, which must not lock the tables of a running application.
    SELECT DISTINCT relation, ('synapse_shard_replica_' || moment || '_' || sequence)::name, moment || ' INSERT',
           'NOT starts_with(current_setting(''application_name''), ''synapsed '') AND synapse.other_cells() <> ''{}''',
           (moment || '_insert')::name, sequence::text
      FROM synapse.numbered_shards, (VALUES ('before'), ('after')) AS m (moment)
     WHERE NOT is_key AND synapse.is_main()
$view$); END $$;

-- A schema change is about to fill a new column of this table.
CREATE OR REPLACE FUNCTION synapse.borrow_for_rewrite(p_table oid) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_sequence oid;
    v_rows     integer;
BEGIN
    FOR v_sequence IN SELECT DISTINCT sequence FROM synapse.numbered
                        JOIN pg_attribute a ON (attrelid, attname) = (relation, name)
                       WHERE relation = p_table AND age(a.xmin) <= 0
                         AND (synapse.is_borrowed(sequence)
                              OR synapse.is_writer() AND (SELECT writer_place >= max_nodes FROM synapse.node)) LOOP
        EXECUTE format('SELECT count(*) FROM ONLY %s', p_table::regclass) INTO v_rows;
        PERFORM synapse.prepare_draws(v_sequence, v_rows) WHERE v_rows > 0;
    END LOOP;
END $$;

-- One cell draws the ids of an INSERT for all. Each other cell calls this before, and the drawing cell afterwards: main
-- has to have heard of their spare numbers. With p_anew the cell's next numbers are above all that main has heard of.
CREATE OR REPLACE FUNCTION synapse.order_draws(p_table regclass, p_anew boolean) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
SET jit = off
AS $$
DECLARE
    v_note bigint[];
    n      record;
BEGIN
    IF synapse.is_main() THEN
        PERFORM synapse.refuse_skipped(sequence, synapse.drawn_by_session(sequence), NULL)
           FROM synapse.id_columns WHERE relation = p_table::oid AND synapse.is_watching(sequence);
        RETURN;
    END IF;
    PERFORM synapse.require_insert(p_table);
    FOR n IN SELECT sequence, count(*) = 1 AND bool_and(is_plain) AS is_plain FROM synapse.numbered_shards
              WHERE relation = p_table::oid GROUP BY sequence
    LOOP
        CONTINUE WHEN NOT synapse.is_borrowed(n.sequence);
        IF p_anew OR NOT starts_with(current_setting('transaction_isolation'), 'read ')
           OR EXISTS (SELECT FROM synapse.usable_spares WHERE name = n.sequence::regclass::text AND is_used) THEN
            CONTINUE WHEN synapse.has_altered(n.sequence);
            PERFORM synapse.await_loan(n.sequence, 0, -9223372036854775808);
        END IF;
        -- No trigger can read the number in such a value.
        IF NOT n.is_plain THEN
            v_note := synapse.look_at_loan(n.sequence);
            v_note[6] := 9223372036854775807;
            PERFORM synapse.note_loan(n.sequence, v_note);
        END IF;
    END LOOP;
END $$;

-- So many defaults of a column, for an endpoint that has the ids of an INSERT drawn in one cell. They ascend, and are
-- above all that any cell has drawn. It sets no search path, because the default is the caller's code.
CREATE OR REPLACE FUNCTION synapse.next_values(p_table regclass, p_column name, p_count integer) RETURNS SETOF text
LANGUAGE plpgsql
AS $$
DECLARE
    v_default pg_catalog.text := synapse.spell_default(p_table, p_column);
BEGIN
    PERFORM synapse.before_draws(p_table, p_column, p_count);
    IF v_default IS NULL THEN
        RETURN QUERY SELECT it::pg_catalog.text FROM synapse.next_identities(p_table, p_column, p_count) AS it;
    ELSE
        RETURN QUERY EXECUTE pg_catalog.format('SELECT (%s)::pg_catalog.text FROM pg_catalog.generate_series(1, $1)',
                                               v_default) USING p_count;
    END IF;
    PERFORM synapse.order_draws(p_table, false) WHERE p_count OPERATOR(pg_catalog.>) 0;
END $$;

CREATE OR REPLACE FUNCTION synapse.require_insert(p_table regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF NOT has_any_column_privilege(coalesce(nullif(current_setting('role'), 'none'), session_user),
                                    p_table, 'INSERT') THEN
        RAISE insufficient_privilege USING MESSAGE = format('permission denied for table %s', p_table);
    END IF;
END $$;

CREATE OR REPLACE FUNCTION synapse.before_draws(p_table regclass, p_column name, p_count integer) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
    IF p_count > 0 THEN
        PERFORM synapse.require_insert(p_table);
        PERFORM CASE WHEN NOT synapse.is_main() THEN synapse.prepare_draws(sequence, p_count) END,
                synapse.announce_draws(sequence, true),
                CASE WHEN synapse.is_main() THEN synapse.draw_past_own_ids(sequence) END
           FROM (SELECT DISTINCT sequence FROM synapse.numbered
                  WHERE (relation, name) = (p_table::oid, p_column)) AS its;
    END IF;
END $$;

-- An INSERT needs no right to the sequence of an identity column, so this needs none either. Nulls for another column.
CREATE OR REPLACE FUNCTION synapse.next_identities(p_table regclass, p_column name, p_count integer)
RETURNS SETOF bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
SET jit = off
AS $$
DECLARE
    v_sequence regclass := (
        SELECT pg_get_serial_sequence(root::text, attname)
          FROM pg_attribute, coalesce(pg_partition_root(p_table), p_table) AS root
         WHERE (attrelid, attname) = (root, p_column) AND attidentity <> '');
    v_in_main  boolean := synapse.is_main();
BEGIN
    PERFORM synapse.require_insert(p_table);
    RETURN QUERY SELECT CASE WHEN v_in_main THEN nextval(v_sequence) ELSE synapse.nextval(v_sequence) END
                   FROM generate_series(1, p_count);
END $$;
