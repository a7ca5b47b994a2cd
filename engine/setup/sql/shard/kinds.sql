-- Which tables are sharded or reference tables. A change of that is a schema change.

-- Each partition has a row of its own, so it keeps its kind when it is detached. `key` is a column's number.
CREATE TABLE IF NOT EXISTS synapse.kinds (
    relation regclass PRIMARY KEY,
    kind     text     NOT NULL CHECK (kind IN ('sharded', 'reference')),
    key      smallint CHECK ((key IS NOT NULL) = (kind = 'sharded')),
    per_cell boolean  NOT NULL
);

-- `key_type` is the type that the key is hashed as, or null if it cannot be. A domain has the output function of its base type.
-- `form` changes with what the guard's triggers were built for.
DO $$ BEGIN PERFORM synapse.define_view('synapse.all_kinds', $view$
    SELECT k.*, c.relkind, c.relispartition, coalesce(pg_catalog.pg_partition_root(relation), relation) AS root, a.attname AS shard_key,
           CASE WHEN a.attnotnull AND a.attgenerated = '' THEN
               CASE WHEN typoutput = ANY ('{int2out, int4out, int8out}'::pg_catalog.regproc[]) THEN 'bigint'
                    WHEN typoutput = 'uuid_out'::pg_catalog.regproc THEN 'uuid'
                    WHEN typoutput = ANY ('{textout, varcharout}'::pg_catalog.regproc[]) AND collisdeterministic THEN 'text' END END AS key_type,
           pg_catalog.concat_ws(' ', a.attnum, a.atttypid, a.atttypmod, a.attcollation) AS form
      FROM synapse.kinds k JOIN pg_catalog.pg_class c ON c.oid = relation
      LEFT JOIN pg_catalog.pg_attribute a ON (a.attrelid, a.attnum) = (relation, key) AND NOT a.attisdropped
      LEFT JOIN pg_catalog.pg_type t ON t.oid = a.atttypid LEFT JOIN pg_catalog.pg_collation l ON l.oid = a.attcollation
$view$); END $$;

DO $$ BEGIN PERFORM synapse.define_view('synapse.table_kinds', $view$
    SELECT relation AS "table", kind, shard_key, per_cell FROM synapse.all_kinds WHERE NOT relispartition
$view$); END $$;

-- Notes the kinds in this database, and nothing else. p_tables is an array of rows like those of table_kinds.
CREATE OR REPLACE FUNCTION synapse.write_kinds(p_tables jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    t record;
BEGIN
    FOR t IN SELECT n.*, relkind, relispartition, relpersistence = 't' OR synapse.is_local_schema(relnamespace::regnamespace::name) AS is_local
               FROM jsonb_to_recordset(p_tables) AS n ("table" regclass, kind text, shard_key name, per_cell boolean) JOIN pg_class ON oid = n."table"
    LOOP
        IF t.relkind NOT IN ('r', 'p') OR t.is_local THEN
            PERFORM synapse.refuse_ddl(format('%s is not a table that the cluster replicates', t."table"), 'Name an ordinary table.', '42809');
        ELSIF t.relispartition THEN
            PERFORM synapse.refuse_ddl(format('%s is a partition', t."table"), format('Name %s.', pg_partition_root(t."table")), '42809');
        ELSIF t.kind = 'sharded' AND NOT EXISTS (SELECT FROM pg_attribute WHERE (attrelid, attname) = (t."table", t.shard_key) AND attnum > 0) THEN
            PERFORM synapse.refuse_ddl(format('%s has no column "%s"', t."table", t.shard_key), 'Name the column as it is stored, without quotes.', '42703');
        END IF;
        DELETE FROM synapse.kinds WHERE relation IN (SELECT t."table" UNION SELECT relid FROM pg_partition_tree(t."table"));
        INSERT INTO synapse.kinds SELECT t."table", t.kind, (SELECT attnum FROM pg_attribute WHERE (attrelid, attname) = (t."table", t.shard_key)),
                                         t.per_cell IS TRUE WHERE t.kind <> 'unsharded';
    END LOOP;
    DELETE FROM synapse.kinds WHERE NOT EXISTS (SELECT FROM pg_class WHERE oid = relation);
    INSERT INTO synapse.kinds
    SELECT relid, kind, (SELECT attnum FROM pg_attribute WHERE (attrelid, attname) = (relid, shard_key)), per_cell
      FROM synapse.all_kinds, pg_partition_tree(relation)
     WHERE relkind = 'p' AND NOT relispartition AND (shard_key IS NOT NULL OR kind = 'reference')
       AND NOT EXISTS (SELECT FROM synapse.kinds k WHERE k.relation = relid);
END $$;

CREATE OR REPLACE FUNCTION synapse.set_kinds(p_tables jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM synapse.write_kinds(p_tables), synapse.guard_shards(ARRAY(SELECT (t ->> 'table')::regclass::oid FROM jsonb_array_elements(p_tables) AS t));
    PERFORM synapse.at_commit('announce_code') WHERE p_tables <> '[]';
END $$;

-- For a node that joins: it gets these kinds, and no others. It may have had the placement of another cell.
CREATE OR REPLACE FUNCTION synapse.copy_kinds(p_tables jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    DELETE FROM synapse.kinds;
    PERFORM synapse.set_kinds(p_tables), setval('synapse.drained', 0), setval('synapse.awaited', 0);
END $$;

-- Changes the kinds on all nodes. The obstacles count at the commit, so tables that refer to each other can come one by one.
CREATE OR REPLACE FUNCTION synapse.change_kinds(p_tables jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_tables oid[];
BEGIN
    IF synapse.ddl_way() = 'replicate' THEN
        PERFORM synapse.refuse_nested(), synapse.must_broadcast('schema change refused: it'), synapse.ask('{}', '{}', '{}');
        v_tables := synapse.shared_tables(ARRAY(SELECT synapse.with_heirs((t ->> 'table')::regclass) FROM jsonb_array_elements(p_tables) AS t));
        -- By synapse.kinds among the tables, the daemon knows that all nodes must be able to shard. Dropping a trigger stops readers.
        PERFORM synapse.ask(v_tables || 'synapse.kinds'::regclass::oid,
                            ARRAY(SELECT relation::oid FROM synapse.kinds WHERE relation = ANY (v_tables) AND kind = 'sharded'), '{}');
        PERFORM synapse.emit('declare', left(format('the kind of %s', p_tables -> 0 ->> 'table'), 100), p_tables);
    ELSIF synapse.ddl_way() <> 'alone' AND p_tables @? '$[*] ? (@.kind != "unsharded")' THEN
        PERFORM synapse.refuse_ddl('schema changes are not replicated here', 'Sharding needs [schema] changes = "replicate".', '55000');
    END IF;
    PERFORM synapse.refuse_misplaced(p_tables) WHERE synapse.noted('following', NULL) IS NULL;
    PERFORM synapse.set_kinds(p_tables), synapse.at_commit('check_kinds'), synapse.note('meanings', 'changed');
    IF synapse.ddl_way() = 'replicate' AND synapse.must_broadcast('schema change refused: it') THEN
        PERFORM synapse.refuse_ddl(format('%s is too large to be sent to the other cells', "table"),
                    'Create the reference table empty, and copy the rows in portions. Or raise synapse.ddl_resend_limit.', '54000')
           FROM jsonb_to_recordset(p_tables) AS t ("table" regclass, kind text)
          WHERE kind = 'reference' AND pg_table_size("table") > pg_size_bytes(synapse.noted('resend_limit', '256MB'));
        PERFORM synapse.keep_kinds(p_tables), synapse.excuse_scans();
    END IF;
END $$;

CREATE OR REPLACE FUNCTION synapse.change_own_kind(p_table regclass, p_kind text, p_key name, p_per_cell boolean) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_hint text;
BEGIN
    -- Anybody may own a temporary table.
    IF NOT EXISTS (SELECT FROM pg_class WHERE oid = p_table AND relpersistence <> 't') THEN
        RAISE wrong_object_type USING MESSAGE = 'expected a table that is not temporary';
    ELSIF NOT pg_has_role(synapse.session_role(), (SELECT relowner FROM pg_class WHERE oid = p_table), 'USAGE') THEN
        RAISE insufficient_privilege USING MESSAGE = format('must be owner of table %s', p_table);
    END IF;
    -- The table's name is certain once the earlier changes of peers are here.
    PERFORM synapse.must_broadcast('schema change refused: it'), synapse.ask('{}', '{}', '{}') WHERE synapse.ddl_way() = 'replicate';
    PERFORM synapse.change_kinds(jsonb_build_array(jsonb_build_object('table', p_table, 'kind', p_kind, 'shard_key', p_key, 'per_cell', p_per_cell)));
EXCEPTION WHEN OTHERS THEN
    IF SQLERRM NOT LIKE 'schema change refused: %' THEN
        RAISE;
    END IF;
    GET STACKED DIAGNOSTICS v_hint = PG_EXCEPTION_HINT;
    RAISE USING ERRCODE = SQLSTATE, MESSAGE = SQLERRM, HINT = v_hint;
END $$;

CREATE OR REPLACE FUNCTION synapse.shard_table("table" regclass, key name, per_cell boolean DEFAULT false) RETURNS void
LANGUAGE sql RETURN synapse.change_own_kind("table", 'sharded', key, per_cell);
CREATE OR REPLACE FUNCTION synapse.reference_table("table" regclass) RETURNS void
LANGUAGE sql RETURN synapse.change_own_kind("table", 'reference', NULL, false);
CREATE OR REPLACE FUNCTION synapse.unshard_table("table" regclass) RETURNS void
LANGUAGE sql RETURN synapse.change_own_kind("table", 'unsharded', NULL, false);

-- The default of a table's shard key, for an endpoint that has to know a new row's cell. It sets no search path, because the
-- default is the caller's code.
CREATE OR REPLACE FUNCTION synapse.next_key(p_table regclass) RETURNS text
LANGUAGE plpgsql
AS $$
DECLARE
    v_key pg_catalog.text;
BEGIN
    EXECUTE (SELECT pg_catalog.format('SELECT (%s)::pg_catalog.text',
                        coalesce(pg_catalog.pg_get_expr(adbin, adrelid), pg_catalog.pg_get_expr(typdefaultbin, 0), 'synapse.next_identity($1)'))
               FROM synapse.key_of(p_table) AS k (attrelid, attnum) NATURAL JOIN pg_catalog.pg_attribute
               JOIN pg_catalog.pg_type t ON t.oid OPERATOR(pg_catalog.=) atttypid
               LEFT JOIN pg_catalog.pg_attrdef ON adrelid OPERATOR(pg_catalog.=) attrelid AND adnum OPERATOR(pg_catalog.=) attnum)
       INTO v_key USING p_table;
    RETURN v_key;
END $$;

CREATE OR REPLACE FUNCTION synapse.key_of(p_table regclass, OUT relation oid, OUT key smallint)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ SELECT relation::oid, key FROM synapse.kinds WHERE relation = p_table $$;

-- An INSERT needs no right to the sequence of an identity column, so this needs none either. Null for another column.
CREATE OR REPLACE FUNCTION synapse.next_identity(p_table regclass) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF NOT has_any_column_privilege(coalesce(nullif(current_setting('role'), 'none'), session_user), p_table, 'INSERT') THEN
        RAISE insufficient_privilege USING MESSAGE = format('permission denied for table %s', p_table);
    END IF;
    RETURN (SELECT nextval(pg_get_serial_sequence(root::text, shard_key)) FROM synapse.all_kinds k
              JOIN pg_attribute ON (attrelid, attnum) = (relation, key) WHERE relation = p_table AND attidentity <> '');
END $$;
