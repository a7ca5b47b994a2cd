-- Makes the changes of main in another cell, in the same transaction of several cells (broadcast.sql).
--
-- An item runs as the role that it names.
-- So a batch needs the word of the daemon, which has it from an endpoint or from main.

-- With `pid` for the transaction that is open there. Without it for the daemon, which may have to write a stored
-- branch.
CREATE TABLE IF NOT EXISTS synapse.admitted (
    digest bytea       NOT NULL,
    pid    integer     NOT NULL,
    since  timestamptz NOT NULL,
    PRIMARY KEY (digest, pid)
);
DO $$ BEGIN PERFORM synapse.keep_to_owners('synapse.admitted'); END $$;

-- p_pid is 0 for the daemon.
CREATE OR REPLACE FUNCTION synapse.admit(p_key bytea, p_digests bytea[], p_pid integer) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM synapse.require_key(p_key);
    DELETE FROM synapse.admitted WHERE pid = nullif(p_pid, 0)
        OR since < now() - interval '1 hour' AND (pid <> 0 OR NOT EXISTS (SELECT FROM synapse.parts WHERE is_final));
    -- The clock may have been set back since that transaction began.
    INSERT INTO synapse.admitted
    SELECT DISTINCT unnest(p_digests), p_pid, greatest(now(), (SELECT max(xact_start) FROM pg_stat_get_activity(p_pid)))
    ON CONFLICT (digest, pid) DO UPDATE SET since = excluded.since;
END $$;

-- A snapshot does not show what the daemon has admitted since, but an insert meets it.
CREATE OR REPLACE FUNCTION synapse.is_admitted_after_snapshot(p_digest bytea) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_detail text;
BEGIN
    INSERT INTO synapse.admitted VALUES (p_digest, pg_backend_pid(), now()) ON CONFLICT DO NOTHING;
    RAISE SQLSTATE 'SY000';
EXCEPTION
    WHEN serialization_failure THEN
        -- Any other failure of a serializable transaction names its reason.
        GET STACKED DIAGNOSTICS v_detail = PG_EXCEPTION_DETAIL;
        IF v_detail <> '' THEN
            RAISE;
        END IF;
        RETURN true;
    WHEN SQLSTATE 'SY000' THEN RETURN false;
END $$;

-- With p_key the caller is the daemon.
CREATE OR REPLACE FUNCTION synapse.require_admitted(p_batch text, p_key bytea) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM synapse.require_key(p_key) WHERE p_key IS NOT NULL;
    IF NOT EXISTS (SELECT FROM synapse.admitted
                    WHERE digest = sha256(textsend(p_batch))
                      AND CASE WHEN p_key IS NULL THEN pid = pg_backend_pid() AND since >= transaction_timestamp()
                               ELSE pid = 0 END) THEN
        IF p_key IS NOT NULL OR starts_with(current_setting('transaction_isolation'), 'read ')
           OR NOT synapse.is_admitted_after_snapshot(sha256(textsend(p_batch))) THEN
            RAISE insufficient_privilege USING MESSAGE = 'the daemon of this node has not admitted these changes';
        END IF;
    END IF;
END $$;

-- A table's columns in their order. Without p_all only those that can be inserted.
CREATE OR REPLACE FUNCTION synapse.spell_columns(p_table regclass, p_all boolean) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
    SELECT string_agg('"' || replace(attname, '"', '""') || '"', ', ' ORDER BY attnum) FROM pg_attribute
     WHERE attrelid = p_table AND attnum > 0 AND NOT attisdropped AND (p_all OR attgenerated = '')
$$;

-- Rows come as texts without names, and so do those of a client.
CREATE OR REPLACE FUNCTION synapse.require_columns(p_table jsonb) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp
AS $$
    SELECT synapse.refuse_ddl(format('%s has the columns %s in cell main, and %s here',
                                     p_table ->> 'table', p_table ->> 'columns', here),
                              'Create it with the columns in the same order.', '55000')
      FROM synapse.spell_columns((p_table ->> 'table')::regclass, true) AS here
     WHERE here <> p_table ->> 'columns'
$$;

-- The condition that the row `t` has the key of another row.
CREATE OR REPLACE FUNCTION synapse.spell_same_key(p_table regclass, p_row text) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
    SELECT string_agg(format('t.%1$I OPERATOR(%2$s.%3$s) %4$s.%1$I',
                             attname, oprnamespace::regnamespace, oprname, p_row),
                      ' AND ')
      FROM pg_index, generate_series(0, indnkeyatts - 1) AS i, pg_attribute, pg_opclass c, pg_amop a, pg_operator o
     WHERE indexrelid = coalesce((SELECT indexrelid FROM pg_index
                                   WHERE indrelid = p_table AND indisprimary AND indimmediate),
                                 synapse.unique_key(p_table))
       AND (attrelid, attnum) = (indrelid, indkey[i]) AND c.oid = indclass[i] AND o.oid = amopopr
       AND (amopfamily, amoplefttype, amoprighttype, amopstrategy) = (opcfamily, opcintype, opcintype, 3)
$$;

-- An UPDATE must find the row as main has found it. A DELETE need not, so that it can mend a difference.
CREATE OR REPLACE FUNCTION synapse.spell_writes(p_kind text, p_table regclass, p_old text[], p_new text[]) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_key  text := synapse.spell_same_key(p_table, 'o');
    -- Without a key any one of the equal rows is meant.
    v_same text := coalesce(v_key, format('t.ctid = (SELECT e.ctid FROM ONLY %s e WHERE concat(e.*) = concat(o) '
                                          'LIMIT 1)', p_table));
    c      record;
BEGIN
    IF p_kind = 'delete' AND v_key IS NULL THEN
        RETURN format('DO %L', format('#variable_conflict use_variable
                                       DECLARE olds %1$s[] := %2$L; o %1$s;
                                       BEGIN FOR i IN 1 .. cardinality(olds) LOOP
                                           o := olds[i]; DELETE FROM ONLY %1$s t WHERE %3$s;
                                       END LOOP; END', p_table, p_old, v_same));
    ELSIF p_kind = 'delete' THEN
        RETURN format('DELETE FROM ONLY %s t USING unnest(%L::%1$s[]) o WHERE %3$s', p_table, p_old, v_key);
    ELSIF p_kind <> 'update' THEN
        RETURN format('INSERT INTO %s (%s) OVERRIDING SYSTEM VALUE SELECT %2$s FROM unnest(%3$L::%1$s[]) n',
                      p_table, synapse.spell_columns(p_table, false), p_new);
    END IF;
    SELECT string_agg(format('%1$I = n.%1$I', attname), ', ') FILTER (WHERE attidentity <> 'a') AS assignments,
           string_agg(format(' AND t.%1$I = n.%1$I', attname), '') FILTER (WHERE attidentity = 'a') AS same_identity,
           format('concat(ROW(%s)) = concat(ROW(%s))',
                  string_agg(format('t.%I', attname), ', '), string_agg(format('o.%I', attname), ', ')) AS same_row
      INTO c
      FROM pg_attribute
     WHERE attrelid = p_table AND attnum > 0 AND NOT attisdropped AND attgenerated = '';
    RETURN format('DO %L', format(
        '#variable_conflict use_variable
         DECLARE olds %1$s[] := %2$L; news %1$s[] := %3$L; o %1$s; n %1$s;
         BEGIN FOR i IN 1 .. cardinality(olds) LOOP
             o := olds[i]; n := news[i];
             %4$s WHERE %5$s AND %6$s;
             IF NOT FOUND THEN RAISE SQLSTATE ''55000'' USING MESSAGE = %7$L, HINT = %8$L; END IF;
         END LOOP; END',
        p_table, p_old, p_new,
        coalesce('UPDATE ONLY ' || p_table || ' t SET ' || c.assignments, 'PERFORM FROM ONLY ' || p_table || ' t'),
        v_same, concat(c.same_row, c.same_identity),
        format('another cell cannot update this row of the reference table %s', p_table),
        'Its row differs, or the row has got a new identity. Delete the row, and insert it again.'));
END $$;

-- ALTER TABLE would lock the tables. Nobody else sees this, because the same transaction undoes it.
CREATE OR REPLACE FUNCTION synapse.set_triggers(p_triggers oid[], p_states "char"[]) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp
AS $$
    WITH changed AS (
        UPDATE pg_trigger g SET tgenabled = coalesce(state, 'D')
          FROM unnest(p_triggers, p_states) AS u (id, state)
         WHERE g.oid = id RETURNING tgrelid)
    -- This makes the session read the tables' triggers again.
    UPDATE pg_attribute SET attnum = attnum WHERE attrelid IN (TABLE changed) AND attname = 'ctid'
$$;

-- Only the foreign keys of sharded tables act.
-- All other triggers and constraints have had their say in main, at their own time.
CREATE OR REPLACE FUNCTION synapse.follow_rows(p_kind text, p_table regclass, p_old text[], p_new text[]) RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp SET session_replication_role = replica SET synapse.adopting = 'on'
AS $$
DECLARE
    v_acting oid[] := ARRAY(
        SELECT g.oid
          FROM pg_trigger g JOIN synapse.kinds ON relation = coalesce(pg_partition_root(tgconstrrelid), tgconstrrelid)
         WHERE tgrelid = p_table AND tgisinternal AND kind = 'sharded' AND p_kind IN ('update', 'delete'));
    t        record;
BEGIN
    PERFORM synapse.note('follows_rows', 'on');
    PERFORM set_config('session_replication_role', 'local', true) WHERE v_acting <> '{}';
    SELECT array_agg(oid) AS triggers, array_agg(tgenabled) AS states INTO t FROM pg_trigger
     WHERE tgrelid = p_table AND (tgconstraint <> 0 OR NOT tgisinternal) AND oid <> ALL (v_acting)
       AND tgenabled IN ('A', CASE v_acting WHEN '{}' THEN 'R' ELSE 'O' END::"char");
    PERFORM synapse.set_triggers(t.triggers, '{}') WHERE t.triggers IS NOT NULL;
    PERFORM synapse.run_as(pg_get_userbyid(relowner),
                           jsonb_build_object('search_path',
                                              format('pg_catalog, %s, pg_temp', relnamespace::regnamespace)),
                           synapse.spell_writes(p_kind, p_table, p_old, p_new))
       FROM pg_class WHERE oid = p_table;
    PERFORM synapse.set_triggers(t.triggers, t.states) WHERE t.triggers IS NOT NULL;
END $$;

-- The statement is this cell's own schema change, with its DDL lock and its fences.
CREATE OR REPLACE FUNCTION synapse.follow_statement(p_body jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET synapse.ddl = 'ignore'
AS $$
BEGIN
    PERFORM synapse.fit_sequences(p_body -> 'sequences');
    PERFORM synapse.run_statement(p_body, '{"synapse.ddl": "cell"}');
    PERFORM synapse.require_kept(NULL);
    PERFORM synapse.refuse_ddl('its result in another cell differs from that in main: ' || m,
                               'Compare the cells with synapsectl schema diff.', '55000')
       FROM synapse.mismatches(p_body -> 'print') AS m;
END $$;

CREATE OR REPLACE FUNCTION synapse.follow_item(p_kind text, p_body jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET synapse.ddl = 'cell'
AS $$
DECLARE
    v_before jsonb;
BEGIN
    IF synapse.ddl_way() <> 'replicate' THEN
        PERFORM synapse.refuse_ddl('schema changes are not replicated in another cell',
                                   'Set [schema] changes = "replicate" there.', '55000');
    END IF;
    CASE p_kind
    WHEN 'run' THEN
        PERFORM synapse.follow_statement(p_body);
    WHEN 'columns' THEN
        PERFORM synapse.require_columns(p_body);
    WHEN 'declare' THEN
        PERFORM synapse.on_all_rows(relation, format('DELETE FROM ONLY %s', relation), '{}')
           FROM jsonb_to_recordset(p_body) AS t ("table" regclass, kind text) JOIN synapse.kinds k ON relation = "table"
          WHERE k.kind = 'reference' AND t.kind <> 'reference';
        PERFORM synapse.change_kinds(p_body);
    WHEN 'empty' THEN
        -- Endpoints read it here as soon as main has committed.
        EXECUTE format('LOCK TABLE ONLY %s', (p_body ->> 'table')::regclass);
        PERFORM synapse.require_columns(p_body),
                synapse.on_all_rows((p_body ->> 'table')::regclass,
                                    format('DELETE FROM ONLY %s', (p_body ->> 'table')::regclass), '{}');
    WHEN 'truncate' THEN
        PERFORM synapse.refuse_during_move()
           FROM synapse.kinds JOIN jsonb_to_recordset(p_body) AS t ("table" regclass) ON relation = "table"
          WHERE kind = 'sharded';
        -- The statement has named all that refers to them. A feed expects each table as often as main has truncated it.
        EXECUTE (SELECT format('TRUNCATE %s CASCADE', string_agg('ONLY ' || "table"::text, ', '))
                   FROM jsonb_to_recordset(p_body) AS t ("table" regclass));
    WHEN 'published' THEN
        -- `PUBLISHED` in shard/feed.
        PERFORM pg_logical_emit_message(true, 'synapse-published', p_body::text);
    WHEN 'restart' THEN
        PERFORM synapse.restart_borrowed((p_body #>> '{}')::regclass);
    WHEN 'roles' THEN
        v_before := synapse.roles_now();
        PERFORM synapse.refuse_ddl('another cell cannot change the ' || why,
                                   'Compare the cells with synapsectl schema diff.', '55000')
           FROM synapse.change_roles(p_body, true,
                                     (SELECT min(usename::text)::name
                                        FROM pg_stat_replication
                                       WHERE application_name = 'synapsed capture')) AS why
          WHERE why NOT LIKE '%the daemon of this node signs in as this role';
        PERFORM synapse.send_roles(v_before);
    WHEN 'added' THEN
        -- In a restored cluster its places may have been those of another cell, whose rows are still there.
        PERFORM synapse.note_drawn(ARRAY[name], ARRAY[place], ARRAY[upto], false)
           FROM jsonb_to_recordset(p_body) AS d (name text, place integer, upto bigint);
        PERFORM synapse.bring_back(sequence)
           FROM (SELECT DISTINCT sequence
                   FROM synapse.drawn, synapse.node
                  WHERE place IN (ordinal, writer_place)) AS own;
        INSERT INTO synapse.cells (others) VALUES ('{main}') ON CONFLICT DO NOTHING;
    END CASE;
END $$;

-- How often this session has read or filled each unsharded table.
CREATE OR REPLACE FUNCTION synapse.uses_of_unsharded() RETURNS jsonb
LANGUAGE sql SET search_path = pg_catalog, pg_temp
AS $$
    SELECT jsonb_object_agg(relation, pg_stat_get_xact_numscans(relation) + pg_stat_get_xact_tuples_inserted(relation)
                                      + (SELECT coalesce(sum(pg_stat_get_xact_numscans(indexrelid)), 0) FROM pg_index
                                          WHERE indrelid = relation))
      FROM synapse.unsharded
$$;

-- A cascade fires the triggers of sharded rows, and nobody forwards these. They would find unsharded tables empty.
CREATE OR REPLACE FUNCTION synapse.follow_cascade(p_kind text, p_table regclass, p_old text[], p_new text[])
RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET track_counts = on
AS $$
DECLARE
    v_before jsonb := synapse.uses_of_unsharded();
    v_used   text;
BEGIN
    PERFORM synapse.follow_rows(p_kind, p_table, p_old, p_new);
    SELECT key INTO v_used FROM jsonb_each(synapse.uses_of_unsharded()) WHERE value <> v_before -> key;
    IF FOUND THEN
        RAISE feature_not_supported USING
            MESSAGE = format('a cascade from the reference table %s fires a trigger that uses the unsharded table %s',
                             p_table, v_used),
            HINT = 'First delete or update the sharded rows that refer to it. That can be in the same transaction.';
    END IF;
END $$;

-- p_batch is what take_broadcast has returned. No trigger of the application fires: what those of main have done is
-- among the items. The two messages tell the writer which changes of a prepared branch come from this batch.
CREATE OR REPLACE FUNCTION synapse.follow(p_batch text, p_key bytea DEFAULT NULL) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET synapse.ddl_following = 'on' SET synapse.ddl = 'ignore'
SET session_replication_role = replica SET client_min_messages = error SET jit = off SET quote_all_identifiers = off
AS $$
DECLARE
    r record;
BEGIN
    PERFORM synapse.require_admitted(p_batch, p_key);
    -- A schema change may have to wait for a part that has this lock, and would hold the turn meanwhile.
    PERFORM pg_advisory_xact_lock({lock broadcast}), pg_logical_emit_message(true, 'synapse-follow', p_batch);
    -- Consecutive rows of one table are one step, and so are the tables of one TRUNCATE.
    FOR r IN WITH items AS (
                 SELECT place, item ->> 0 AS kind, item -> 1 AS body,
                        CASE WHEN item -> 1 ?| '{old, new}' THEN item #>> '{1, table}' END AS rows_of,
                        CASE WHEN item ->> 0 = 'truncate' THEN item #>> '{1, statement}' END AS statement
                   FROM jsonb_array_elements(convert_from(decode(p_batch, 'hex'), getdatabaseencoding())::jsonb)
                            WITH ORDINALITY AS u (item, place))
             SELECT kind, rows_of, jsonb_agg(body ORDER BY place) FILTER (WHERE rows_of IS NULL) AS bodies,
                    array_agg(body ->> 'old' ORDER BY place) AS olds, array_agg(body ->> 'new' ORDER BY place) AS news
               FROM (SELECT *,
                            CASE WHEN rows_of IS NULL AND statement IS NULL THEN place
                                 ELSE place - row_number() OVER (PARTITION BY kind, rows_of, statement ORDER BY place)
                            END AS run
                       FROM items) AS runs
              GROUP BY kind, rows_of, statement, run ORDER BY min(place)
    LOOP
        IF r.rows_of IS NULL THEN
            PERFORM synapse.follow_item(r.kind, CASE r.kind WHEN 'truncate' THEN r.bodies ELSE r.bodies -> 0 END);
        ELSIF p_key IS NULL AND r.kind IN ('update', 'delete')
              AND EXISTS (SELECT FROM pg_trigger JOIN synapse.kinds ON (relation, kind) = (tgrelid, 'sharded')
                           WHERE NOT tgisinternal) THEN
            PERFORM synapse.follow_cascade(r.kind, r.rows_of::regclass, r.olds, r.news);
        ELSE
            PERFORM synapse.follow_rows(r.kind, r.rows_of::regclass, r.olds, r.news);
        END IF;
    END LOOP;
    PERFORM pg_logical_emit_message(true, 'synapse-follow', '');
END $$;

-- For the daemon: the tables of a new cell that have rows which nobody would see.
CREATE OR REPLACE FUNCTION synapse.tables_with_rows(p_key bytea, p_but text[]) RETURNS SETOF regclass
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_table regclass;
BEGIN
    PERFORM synapse.require_key(p_key);
    FOR v_table IN SELECT relation FROM (TABLE synapse.unsharded UNION SELECT relation FROM synapse.kinds) AS tables
                    WHERE relation::text <> ALL (p_but) AND pg_relation_size(relation) > 0 ORDER BY relation::text
    LOOP
        PERFORM synapse.note('mixed', NULL),
                synapse.on_all_rows(
                    v_table,
                    format('SELECT set_config(''synapse.ddl_mixed'', ''yes'', true) FROM ONLY %s LIMIT 1', v_table),
                    '{}');
        RETURN QUERY SELECT v_table WHERE synapse.noted('mixed', NULL) IS NOT NULL;
    END LOOP;
END $$;
