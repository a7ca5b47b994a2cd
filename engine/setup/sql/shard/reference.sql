-- The functions of the triggers on reference tables, and on tables whose rows belong to main.
-- guard.sql makes the triggers.

-- Any role can set synapse.ddl. Only a table's owner may make the cells differ in it.
CREATE OR REPLACE FUNCTION synapse.require_owner_for_one_cell(p_table regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF lower(current_setting('synapse.ddl', true)) IN ('cell', 'alone') AND NOT synapse.is_following() THEN
        IF synapse.other_cells() <> '{}'
           AND NOT pg_has_role(synapse.session_role(),
                               (SELECT relowner FROM pg_class WHERE oid = p_table), 'USAGE') THEN
            RAISE insufficient_privilege USING
                MESSAGE = format('must be owner of table %s to change it in one cell only', p_table),
                HINT = 'Run RESET synapse.ddl.';
        END IF;
    END IF;
END $$;

CREATE OR REPLACE FUNCTION synapse.reference_changes() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM synapse.require_owner_for_one_cell(tg_relid),
            synapse.note('keeps_rows',
                         synapse.must_broadcast(format('a change of the reference table %s',
                                                       tg_relid::regclass))::text);
    RETURN NULL;
END $$;

-- With the role `replica` the other triggers do not fire. This one does, and lets only the daemon pass.
CREATE OR REPLACE FUNCTION synapse.refuse_unseen() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF (CASE synapse.ddl_way() WHEN 'replicate' THEN synapse.concerns_cells() END) THEN
        RAISE feature_not_supported USING
            MESSAGE = format('with session_replication_role = replica this %s of %s would stay in one cell',
                             tg_op, tg_relid::regclass),
            HINT = 'Reset that setting. To change one cell on purpose, SET synapse.ddl = ''cell''.';
    END IF;
    RETURN NULL;
END $$;

-- WHEN calls it as the row changes.
-- The row's item comes later, and another trigger may have changed the row again by then.
CREATE OR REPLACE FUNCTION synapse.place_row() RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN synapse.note('place_' || pg_trigger_depth() + 1, synapse.next_item()::text) IS NOT NULL; END $$;

-- A cast to text could be a function of the table's owner, and concat() uses none.
CREATE OR REPLACE FUNCTION synapse.keep_row() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET DateStyle = 'ISO, MDY' SET IntervalStyle = postgres SET TimeZone = 'UTC'
SET extra_float_digits = 3 SET bytea_output = hex SET lc_monetary = 'C'
AS $$
BEGIN
    PERFORM synapse.keep(lower(tg_op),
                         jsonb_strip_nulls(jsonb_build_object(
                             'table', tg_relid::regclass, 'old', CASE WHEN tg_op <> 'INSERT' THEN concat(old) END,
                             'new', CASE WHEN tg_op <> 'DELETE' THEN concat(new) END)),
                         synapse.noted('place_' || pg_trigger_depth(), NULL)::bigint);
    RETURN NULL;
END $$;

-- A row goes that sharded rows may refer to. Each cell looks for its own, and those of a move could be missed in both.
CREATE OR REPLACE FUNCTION synapse.referenced_row_goes() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM synapse.refuse_scans(), synapse.note('scans', NULL);
    IF (SELECT stage IS NOT NULL FROM synapse.present_placement) THEN
        RAISE object_not_in_prerequisite_state USING
            HINT = 'Try again when synapsectl cell list shows no move, or run synapsectl shard pause.',
            MESSAGE = format('shards are moving whose rows may refer to this row of %s', tg_relid::regclass);
    END IF;
    RETURN CASE tg_op WHEN 'DELETE' THEN old ELSE new END;
END $$;

-- By ddl_way() its commit is not provisional.
CREATE OR REPLACE FUNCTION synapse.truncates() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF tg_when = 'AFTER' THEN
        -- It has built the indexes again.
        PERFORM synapse.excuse_scans(), synapse.note('truncates', (synapse.noted('truncates', '0')::bigint + 1)::text);
        -- RESTART IDENTITY ends the blocks of the other cells.
        PERFORM synapse.keep('restart', to_jsonb(sequence::regclass))
           FROM (SELECT DISTINCT sequence FROM synapse.numbered
                  WHERE relation = coalesce(pg_partition_root(tg_relid), tg_relid)::oid) AS its
          WHERE CASE WHEN synapse.concerns_cells() AND synapse.is_shared_by_cells(sequence)
                          AND synapse.has_altered(sequence)
                     THEN pg_sequence_last_value(sequence) IS NULL END;
        RETURN NULL;
    END IF;
    PERFORM synapse.require_owner_for_one_cell(tg_relid), synapse.refuse_scans();
    PERFORM synapse.refuse_during_move() FROM synapse.kinds WHERE (relation, kind) = (tg_relid, 'sharded');
    IF synapse.must_broadcast(format('a TRUNCATE of %s', tg_relid::regclass)) THEN
        PERFORM synapse.ddl_way(),
                synapse.keep('truncate', jsonb_build_object('table', tg_relid::regclass,
                                                            'statement', synapse.noted('truncates', '0')));
    ELSIF NOT synapse.is_following() AND synapse.other_cells() <> '{}' THEN
        -- The other cells keep their rows, and a feed cannot say that (`ONE_CELL` in shard/feed).
        PERFORM pg_logical_emit_message(true, 'synapse-one-cell', '');
    END IF;
    RETURN NULL;
END $$;

CREATE OR REPLACE FUNCTION synapse.refuse_unsharded() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF synapse.concerns_cells() THEN
        RAISE feature_not_supported USING
            MESSAGE = format('%s is not sharded, so its rows belong to cell main', tg_relid::regclass),
            HINT = 'Write them through an endpoint, in a statement that names no sharded rows.';
    END IF;
    PERFORM synapse.require_owner_for_one_cell(tg_relid);
    RETURN new;
END $$;

-- The tables whose rows only main has. An extension fills its own in each cell.
DO $$ BEGIN PERFORM synapse.define_view('synapse.unsharded', $view$
    SELECT c.oid::pg_catalog.regclass AS relation
      FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = relnamespace
     WHERE c.oid >= 16384 AND relkind = 'r' AND relpersistence <> 't'
       AND nspname <> 'synapse' AND c.oid NOT IN (SELECT relation::oid FROM synapse.kinds)
       AND c.oid NOT IN (SELECT objid FROM pg_catalog.pg_depend
                          WHERE (classid, deptype) = ('pg_catalog.pg_class'::pg_catalog.regclass, 'e'))
$view$); END $$;
