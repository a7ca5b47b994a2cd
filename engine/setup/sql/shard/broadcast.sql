-- How a change of the schema, of roles or of a reference table reaches the other cells (decision 30). The cell main
-- keeps each as an item. The transaction's endpoint takes these, and has the other cells follow (follow.sql).

-- This table is replicated within the cell. In main it names the cells that were added, and in those it names main.
CREATE TABLE IF NOT EXISTS synapse.cells (
    only_row boolean PRIMARY KEY DEFAULT true CHECK (only_row),
    others   text[] NOT NULL
);

-- No row is committed. A rollback to a savepoint brings back those that were taken, as it undoes them in
-- the other cells.
CREATE UNLOGGED TABLE IF NOT EXISTS synapse.broadcasts (number bigint NOT NULL, item text NOT NULL);
DO $$ BEGIN
    IF pg_catalog.to_regclass('synapse.broadcasts_in_order') IS NULL THEN
        CREATE INDEX broadcasts_in_order ON synapse.broadcasts (number);
    END IF;
    PERFORM synapse.keep_to_owners('synapse.broadcasts');
END $$;

CREATE OR REPLACE FUNCTION synapse.is_main() RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN NOT EXISTS (SELECT FROM synapse.node WHERE cell <> 'main'); END $$;

CREATE OR REPLACE FUNCTION synapse.other_cells() RETURNS text[]
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN coalesce((SELECT others FROM synapse.cells WHERE synapse.has_slot()), '{}'); END $$;

-- Whether follow() is running. Anybody can forge its note, but not its replication role.
-- `local` fires the same triggers as `origin`.
CREATE OR REPLACE FUNCTION synapse.is_following() RETURNS boolean
LANGUAGE sql
AS $$
    SELECT synapse.noted('following', NULL) IS NOT NULL AND current_setting('session_replication_role') <> 'origin'
$$;

-- Whether the present change has to reach other cells.
CREATE OR REPLACE FUNCTION synapse.concerns_cells() RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF synapse.is_following() OR lower(current_setting('synapse.ddl', true)) IN ('cell', 'alone') THEN
        RETURN false;
    ELSIF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
        BEGIN
            -- It fails to serialize if a cell was added since the snapshot.
            INSERT INTO synapse.cells (others) VALUES ('{}') ON CONFLICT DO NOTHING;
            RAISE SQLSTATE 'SY000';
        EXCEPTION WHEN SQLSTATE 'SY000' THEN
        END;
    END IF;
    RETURN synapse.other_cells() <> '{}';
END $$;

-- Whether the change has to reach other cells, and an error if it cannot. One such transaction runs at a time, so all
-- cells get them in one order.
CREATE OR REPLACE FUNCTION synapse.must_broadcast(p_what text) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF NOT synapse.concerns_cells() THEN
        RETURN false;
    ELSIF synapse.noted('broadcasts', NULL) IS NULL OR NOT synapse.is_main() THEN
        RAISE feature_not_supported USING MESSAGE = format('%s must reach every cell', p_what),
            HINT = 'Run it through an endpoint, without synapse.cell, in a statement that names no sharded rows.';
    END IF;
    PERFORM pg_advisory_xact_lock({lock broadcast});
    RETURN true;
END $$;

-- CONCURRENTLY commits by itself, so an endpoint runs it in one cell after the other. DROP INDEX must not write before.
CREATE OR REPLACE FUNCTION synapse.require_each_cell() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF synapse.noted('each_cell', NULL) IS NULL
       AND lower(current_setting('synapse.ddl', true)) IS DISTINCT FROM 'cell' AND synapse.other_cells() <> '{}' THEN
        PERFORM synapse.refuse_ddl('it must reach every cell', 'Run it through an endpoint, without synapse.cell.');
    END IF;
END $$;

-- A sequence would change the client's lastval().
CREATE OR REPLACE FUNCTION synapse.next_item() RETURNS bigint
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN synapse.note('kept', (synapse.noted('kept', '0')::bigint + 1)::text)::bigint; END $$;

-- Queues a change for the broadcast to the other cells. docs/internals/formats.md lists the kinds of items. p_place is
-- the number that next_item() gave at the time of the change.
CREATE OR REPLACE FUNCTION synapse.keep(p_kind text, p_body jsonb, p_place bigint DEFAULT NULL) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_number bigint := synapse.next_item();
BEGIN
    INSERT INTO synapse.broadcasts
    VALUES ((coalesce(p_place, v_number) << 32) + v_number, jsonb_build_array(p_kind, p_body));
END $$;

-- Endpoints route by the names and the code that are committed.
-- After any other change than these, enter() refuses the transaction.
CREATE OR REPLACE FUNCTION synapse.note_meanings(p_tag text, p_shape text, p_table oid) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM synapse.note('meanings',
                         CASE WHEN p_tag ~ '^([A-Z]+ TABLE|CREATE TABLE AS|SELECT INTO|ALTER SEQUENCE|DROP SEQUENCE)$'
                              THEN synapse.noted('meanings', 'names')
                              ELSE 'code' END)
      WHERE p_tag !~ '^((CREATE|ALTER) (TABLE|TYPE|SEQUENCE)|CREATE (SCHEMA|TABLE AS)|SELECT INTO|'
                     '[A-Z]+ (INDEX|STATISTICS)|COMMENT|GRANT|REVOKE)$'
         OR p_tag !~ 'INDEX' AND p_shape ~ ' (rename|set schema|inherit|attach|detach) '
         OR p_tag !~ '^ALTER'
            AND EXISTS (SELECT FROM synapse.kinds JOIN pg_class k ON k.oid = relation JOIN pg_class c USING (relname)
                         WHERE c.oid = p_table AND k.oid <> p_table);
END $$;

-- One text may create a constraint and name it, or name it and drop it.
-- So a cell runs its SET CONSTRAINTS before and after a batch.
CREATE OR REPLACE FUNCTION synapse.try_constraints(p_sql text) RETURNS void
LANGUAGE plpgsql
AS $$ BEGIN EXECUTE p_sql; EXCEPTION WHEN undefined_object OR invalid_schema_name THEN END $$;

-- The other cells get all present rows of a table in the place of theirs.
-- The table's owner plans the query, and no code runs in a FETCH.
CREATE OR REPLACE FUNCTION synapse.keep_rows(p_table regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET DateStyle = 'ISO, MDY' SET IntervalStyle = postgres
SET TimeZone = 'UTC' SET extra_float_digits = 3 SET bytea_output = hex SET lc_monetary = 'C'
AS $$
DECLARE
    v_rows refcursor := 'synapse: rows';
    v_row  text;
BEGIN
    PERFORM synapse.keep('empty',
                         jsonb_build_object('table', p_table, 'columns', synapse.spell_columns(p_table, true))),
            synapse.on_all_rows(
                p_table,
                format('DECLARE "synapse: rows" NO SCROLL CURSOR FOR SELECT pg_catalog.concat(t.*) FROM ONLY %s t',
                       p_table),
                '{}');
    LOOP
        FETCH v_rows INTO v_row;
        EXIT WHEN NOT FOUND;
        PERFORM synapse.keep('fill', jsonb_build_object('table', p_table, 'new', v_row));
    END LOOP;
    CLOSE v_rows;
END $$;

-- p_tables is like synapse.declared.
CREATE OR REPLACE FUNCTION synapse.keep_kinds(p_tables jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_table regclass;
BEGIN
    PERFORM synapse.keep('columns',
                         jsonb_build_object('table', it::regclass, 'columns', synapse.spell_columns(it, true)))
       FROM synapse.tables_of(p_tables) AS it;
    PERFORM synapse.keep('declare', p_tables), synapse.keep_published();
    FOR v_table IN SELECT "table"
                     FROM jsonb_to_recordset(p_tables) AS t ("table" regclass, kind text)
                    WHERE kind = 'reference' LOOP
        PERFORM synapse.keep_rows(v_table);
    END LOOP;
END $$;

-- The caller can take the items too, so they have no password that another session has set.
CREATE OR REPLACE FUNCTION synapse.keep_roles(p_changes jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_now bigint := pg_current_xact_id()::text::bigint;
BEGIN
    IF NOT synapse.concerns_cells() THEN
        RETURN;
    ELSIF synapse.noted('broadcasts', NULL) IS NULL THEN
        RAISE WARNING 'synapse: this change of roles or of the database stays in this cell'
            USING HINT = 'Run it through an endpoint, without synapse.cell, in a statement that names no sharded rows.';
    ELSIF synapse.must_broadcast('a change of roles') THEN
        PERFORM synapse.keep('roles', coalesce(jsonb_agg(c ORDER BY place), '[]'))
           FROM jsonb_array_elements(p_changes) WITH ORDINALITY AS u (c, place)
          WHERE c ->> 'kind' NOT IN ('create', 'password')
             OR (SELECT CASE
                            WHEN age(xmin) <= 0 THEN pg_xact_status((v_now - age(xmin))::text::xid8) = 'in progress' END
                   FROM pg_authid WHERE rolname = c ->> 'role');
    END IF;
END $$;

-- No grammar can tell which tables a DO block reads, or what a name means that this transaction has given. So the
-- server counts the scans of sharded tables. Those of a schema change do not count: each cell does them.
CREATE OR REPLACE FUNCTION synapse.count_scans() RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN (SELECT coalesce(sum(pg_stat_get_xact_numscans(it)), 0)
              FROM (SELECT relation::oid FROM synapse.kinds WHERE kind = 'sharded'
                    UNION ALL
                    SELECT indexrelid
                      FROM synapse.kinds JOIN pg_index ON indrelid = relation
                     WHERE kind = 'sharded') AS sharded (it));
END $$;

CREATE OR REPLACE FUNCTION synapse.excuse_scans() RETURNS void
LANGUAGE sql
AS $$ SELECT synapse.note('scans', synapse.count_scans()) WHERE synapse.noted('scans', NULL) IS NOT NULL $$;

CREATE OR REPLACE FUNCTION synapse.refuse_scans() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF synapse.noted('scans', NULL) IS NULL THEN
        RETURN;
    ELSIF NOT current_setting('track_counts')::boolean THEN
        RAISE object_not_in_prerequisite_state USING HINT = 'Set track_counts = on.',
            MESSAGE = 'the statement may have read a sharded table, and this server does not count scans';
    ELSIF synapse.noted('scans', NULL) <> synapse.count_scans() THEN
        RAISE feature_not_supported USING
            MESSAGE = 'the statement has read a sharded table, and cell main has only some of its rows',
            HINT = 'Give each shard key a statement of its own, outside of DO and dynamic SQL. '
                   'If the table has a new name, commit that first.';
    END IF;
END $$;

-- An endpoint calls it before statements whose items it will take.
-- With p_lock they wait here, and not with a table's lock in hand.
CREATE OR REPLACE FUNCTION synapse.begin_broadcast(p_lock boolean) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM pg_advisory_xact_lock({lock broadcast}) WHERE p_lock AND synapse.other_cells() <> '{}';
    PERFORM set_config('track_counts', 'on', true) WHERE NOT current_setting('track_counts')::boolean;
    PERFORM synapse.note('broadcasts', 'on'),
            synapse.note('scans', CASE WHEN bit_count(serves) < 256 THEN synapse.count_scans() END)
       FROM synapse.present_placement;
END $$;

-- About a megabyte of the oldest items in hex, the cells that have to follow, and whether there are more. No row if
-- there is none. After p_last the transaction keeps no further item.
CREATE OR REPLACE FUNCTION synapse.take_broadcast(p_last boolean) RETURNS TABLE (batch text, cells text, more boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
AS $$
DECLARE
    v_items text[] := '{}';
    v_bytes bigint := 0;
    r       record;
BEGIN
    PERFORM synapse.refuse_scans(), synapse.note('scans', NULL);
    PERFORM synapse.follow_roles(NOT p_last)
       FROM synapse.roles_before
      WHERE pid = pg_backend_pid() AND started = synapse.session_start();
    IF p_last THEN
        PERFORM synapse.note('broadcasts', NULL);
        PERFORM synapse.at_commit('announce_code') WHERE synapse.noted('announces_later', NULL) IS NOT NULL;
        PERFORM synapse.at_commit('ask_at_commit') WHERE synapse.ends_with_term();
    END IF;
    more := false;
    FOR r IN SELECT ctid, item FROM synapse.broadcasts
              WHERE synapse.noted('kept', NULL) IS NOT NULL
              ORDER BY number LOOP
        more := v_bytes > 1048576;
        EXIT WHEN more;
        v_items := v_items || r.item;
        v_bytes := v_bytes + octet_length(r.item);
        DELETE FROM synapse.broadcasts WHERE ctid = r.ctid;
    END LOOP;
    RETURN QUERY SELECT encode(convert_to('[' || array_to_string(v_items, ',') || ']', getdatabaseencoding()), 'hex'),
                        array_to_string(synapse.other_cells(), ' '), more WHERE v_bytes > 0;
END $$;

-- For the daemon: until its transaction ends, no other changes the schema, the roles or a reference table.
CREATE OR REPLACE FUNCTION synapse.hold_schema(p_key bytea) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET synapse.ddl = 'cell'
AS $$
BEGIN
    PERFORM synapse.require_key(p_key), pg_advisory_xact_lock({lock broadcast}),
            pg_advisory_xact_lock({lock roles}), synapse.ask('{}', '{}', '{}');
END $$;

-- For the daemon, which adds a cell: keeps all that this cell needs.
CREATE OR REPLACE FUNCTION synapse.keep_all(p_key bytea) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET synapse.ddl = 'cell'
AS $$
DECLARE
    v_tables oid[];
BEGIN
    PERFORM synapse.hold_schema(p_key);
    v_tables := ARRAY(SELECT relation::oid FROM synapse.kinds WHERE kind = 'reference');
    PERFORM synapse.ask(v_tables, '{}', '{}');
    -- It gives up its locks before an application could find a deadlock.
    FOR v_attempt IN 1 .. 300 LOOP
        BEGIN
            IF EXISTS (SELECT FROM unnest(v_tables) AS it WHERE NOT synapse.try_lock(it, 'SHARE', '50ms')) THEN
                RAISE SQLSTATE 'SY000';
            END IF;
            PERFORM synapse.keep_kinds((TABLE synapse.declared)),
                    synapse.keep('added',
                                 (SELECT coalesce(jsonb_agg(d), '[]') FROM synapse.known_drawn() d WHERE place >= 0));
            RETURN;
        EXCEPTION WHEN SQLSTATE 'SY000' THEN
            PERFORM pg_sleep(0.05);
        END;
    END LOOP;
    RAISE lock_not_available USING
        MESSAGE = 'a transaction has been writing a reference table for 30 s; hint: try again when it has ended';
END $$;
