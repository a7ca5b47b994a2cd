-- Which tables are sharded or reference tables. A change of that is a schema change.

-- Each partition has a row of its own, so it keeps its distribution when it is detached. `key` is a column's number. A
-- table that is sharded by its schema has that schema's name as `tenant` instead (tenants.sql).
CREATE TABLE IF NOT EXISTS synapse.kinds (
    relation regclass PRIMARY KEY,
    kind     text     NOT NULL CHECK (kind IN ('sharded', 'reference')),
    key      smallint,
    per_cell boolean  NOT NULL,
    tenant   name,
    CHECK (num_nonnulls(key, tenant) = (kind = 'sharded')::integer)
);
-- With `follows`, the key is a foreign key's column, and the table a child (children.sql).
DO $$ BEGIN
    IF NOT EXISTS (SELECT FROM pg_catalog.pg_attribute
                    WHERE attrelid = 'synapse.kinds'::regclass AND attname = 'follows') THEN
        ALTER TABLE synapse.kinds ADD follows boolean NOT NULL DEFAULT false;
    END IF;
END $$;

-- The schemas whose tables are all sharded by the schema's name. Such a schema is a *tenant*.
CREATE TABLE IF NOT EXISTS synapse.tenants (schema oid PRIMARY KEY, name name NOT NULL UNIQUE);

-- An extension fills its own tables in each cell.
DO $$ BEGIN PERFORM synapse.define_view('synapse.schema_tables', $view$
    SELECT c.oid AS relation, relowner, relnamespace, nspname AS schema
      FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = relnamespace
     WHERE relkind IN ('r', 'p') AND NOT relispartition
       AND NOT EXISTS (SELECT FROM pg_catalog.pg_depend WHERE (classid, objid, deptype) = (c.tableoid, c.oid, 'e'))
$view$); END $$;

DO $$ BEGIN PERFORM synapse.define_view('synapse.new_tenant_tables', $view$
    SELECT relation, name AS schema FROM synapse.schema_tables JOIN synapse.tenants t ON t.schema = relnamespace
    EXCEPT
    SELECT relation::oid, name
      FROM synapse.kinds JOIN pg_catalog.pg_class c ON c.oid = relation JOIN synapse.tenants ON schema = relnamespace
$view$); END $$;

-- The type that a column is hashed as, or null if it cannot be. A domain has the output function of its base type.
CREATE OR REPLACE FUNCTION synapse.key_type_of(p_table oid, p_column smallint) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
SET enable_nestloop = on SET enable_seqscan = off
AS $$ BEGIN RETURN (
    SELECT CASE WHEN typoutput = ANY ('{int2out, int4out, int8out}'::regproc[]) THEN 'bigint'
                WHEN typoutput = 'uuid_out'::regproc THEN 'uuid'
                WHEN typoutput = ANY ('{textout, varcharout}'::regproc[])
                     AND (SELECT collisdeterministic FROM pg_collation WHERE oid = attcollation) THEN 'text' END
      FROM pg_attribute JOIN pg_type t ON t.oid = atttypid
     WHERE (attrelid, attnum) = (p_table, p_column) AND attgenerated = '');
END $$;

-- The foreign key that a child follows. Null if that has been dropped.
CREATE OR REPLACE FUNCTION synapse.followed_key(p_table regclass) RETURNS oid
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
SET enable_nestloop = on SET enable_seqscan = off
AS $$ BEGIN RETURN (
    SELECT f.oid
      FROM synapse.kinds c JOIN pg_constraint f ON conrelid = c.relation AND contype = 'f' AND conkey = ARRAY[c.key]
      JOIN synapse.kinds p ON p.relation = confrelid AND p.key IS NOT NULL
     WHERE c.relation = coalesce(pg_partition_root(p_table), p_table) AND c.follows AND conparentid = 0
       AND (to_jsonb(f) -> 'conenforced') IS DISTINCT FROM 'false'
     ORDER BY convalidated DESC, conname LIMIT 1);
END $$;

-- The shard of a child's row that has no parent: one of its cell, which no move can take. Null during a move.
CREATE OR REPLACE FUNCTION synapse.shard_of_orphans() RETURNS integer
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN (SELECT nullif(position(B'1' IN serves), 0) - 1 FROM synapse.present_placement WHERE stage IS NULL);
END $$;

-- An expression for the shard of the row p_row. It gives null for a child's row without a parent. There is none if
-- children follow each other in a circle.
CREATE OR REPLACE FUNCTION synapse.spell_shard(p_table regclass, p_row text) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
SET enable_nestloop = on SET enable_seqscan = off
AS $$
DECLARE
    k record;
    f record;
BEGIN
    SELECT follows, format('%s.%I', p_row, attname) AS value,
           replace(synapse.key_type_of(attrelid, attnum), 'bigint', 'int8') AS type
      INTO k FROM synapse.kinds JOIN pg_attribute ON (attrelid, attnum) = (relation, key) WHERE relation = p_table;
    IF k.type IS NULL OR length(p_row) > 16 THEN
        RETURN NULL;
    ELSIF NOT k.follows THEN
        RETURN format('coalesce(synapse.shard_of(%s::pg_catalog.%s), 0)', k.value, k.type);
    END IF;
    SELECT confrelid::regclass AS parent,
           concat(synapse.spell_equal(conpfeqop[1], format('%s_.%I', p_row, attname), k.value),
                  ' COLLATE ' || nullif(attcollation, 0)::regcollation) AS condition
      INTO f FROM pg_constraint JOIN pg_attribute ON (attrelid, attnum) = (confrelid, confkey[1])
     WHERE oid = synapse.followed_key(p_table);
    RETURN CASE WHEN f.parent IS NULL THEN 'synapse.shard_of_orphans()'
                ELSE format('CASE WHEN %s IS NULL THEN 0 ELSE (SELECT ', k.value)
                     || synapse.spell_shard(f.parent, p_row || '_')
                     || format(' FROM %s %s_ WHERE %s LIMIT 1) END', f.parent, p_row, f.condition) END;
END $$;

-- `key_type` is that of key_type_of(), without a call. `form` changes with what the guard's triggers were built for.
-- `shard` is an expression for the shard of the row `c`. A child has that of spell_shard() too, and its guard's name.
DO $$ BEGIN PERFORM synapse.define_view('synapse.all_kinds', $view$
    SELECT relation, kind, key, per_cell, tenant, relkind, relispartition, root, shard_key, key_type, form,
           CASE WHEN tenant IS NOT NULL THEN synapse.shard_of(tenant::text)::text
                WHEN follows THEN 'coalesce(' || synapse.spell_shard(relation, 'c') || ', synapse.shard_of_orphans())'
                WHEN key_type IS NOT NULL
                THEN pg_catalog.format('coalesce(synapse.shard_of(c.%I::%s), 0)', shard_key, key_type) END AS shard,
           follows, is_nullable, CASE WHEN follows THEN synapse.spell_shard(relation, 'c') END AS parent_shard,
           CASE WHEN follows
                THEN 'synapse_shard_child_' || pg_catalog.left(pg_catalog.md5(name || key_type), 16) END::name AS guard
      FROM (SELECT k.*, c.relkind, c.relispartition,
                   coalesce(pg_catalog.pg_partition_root(relation), relation) AS root, a.attname AS shard_key,
                   CASE WHEN a.attgenerated = ''
                        THEN CASE WHEN typoutput = ANY ('{int2out, int4out, int8out}'::pg_catalog.regproc[])
                                  THEN 'bigint'
                                  WHEN typoutput = 'uuid_out'::pg_catalog.regproc THEN 'uuid'
                                  WHEN typoutput = ANY ('{textout, varcharout}'::pg_catalog.regproc[])
                                       AND collisdeterministic
                                  THEN 'text' END END AS key_type,
                   pg_catalog.concat_ws(' ', a.attnum, a.atttypid, a.atttypmod, a.attcollation,
                                        CASE WHEN NOT a.attnotnull THEN 'null' END,
                                        CASE WHEN follows THEN 'child' END) AS form,
                   NOT a.attnotnull AS is_nullable,
                   (SELECT nspname FROM pg_catalog.pg_namespace WHERE oid = relnamespace) || '.' || relname AS name
              FROM synapse.kinds k
              JOIN pg_catalog.pg_class c ON c.oid = relation
              LEFT JOIN pg_catalog.pg_attribute a ON (a.attrelid, a.attnum) = (relation, key) AND NOT a.attisdropped
              LEFT JOIN pg_catalog.pg_type t ON t.oid = a.atttypid
              LEFT JOIN pg_catalog.pg_collation l ON l.oid = a.attcollation) AS kinds
$view$); END $$;

DO $$ BEGIN PERFORM synapse.define_view('synapse.table_kinds', $view$
    SELECT relation AS "table", kind, CASE WHEN NOT follows THEN shard_key END AS shard_key, per_cell, tenant,
           CASE WHEN follows THEN shard_key END AS follows
      FROM synapse.all_kinds WHERE NOT relispartition
$view$); END $$;

-- All that was declared. Each element has a `kind`, and either a `schema`, or a `table` with the other columns
-- of table_kinds. One more says that main `lends` the numbers of sequences.
DO $$ BEGIN PERFORM synapse.define_view('synapse.declared', $view$
    SELECT coalesce(pg_catalog.jsonb_agg(it), '[]') AS kinds
      FROM (SELECT pg_catalog.to_jsonb(k) FROM synapse.table_kinds k WHERE tenant IS NULL
            UNION ALL
            SELECT pg_catalog.jsonb_build_object('schema', name, 'kind', 'sharded')
              FROM synapse.tenants
            UNION ALL
            SELECT '{"lends": true}' FROM synapse.node WHERE lends) AS declared (it)
$view$); END $$;

-- The tables that such elements concern, without partitions.
CREATE OR REPLACE FUNCTION synapse.tables_of(p_tables jsonb) RETURNS SETOF oid
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
    SELECT "table" FROM jsonb_to_recordset(p_tables) AS t ("table" regclass) WHERE "table" IS NOT NULL
    UNION SELECT relation FROM jsonb_to_recordset(p_tables) AS t (schema name) JOIN synapse.schema_tables USING (schema)
$$;

-- Notes the distributions in this database, and nothing else. p_tables is like synapse.declared.
CREATE OR REPLACE FUNCTION synapse.write_kinds(p_tables jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    t record;
BEGIN
    UPDATE synapse.node SET lends = true WHERE NOT lends AND p_tables @> '[{"lends": true}]';
    IF FOUND THEN
        PERFORM synapse.begin_borrowing(c) FROM synapse.counting c WHERE writes;
    END IF;
    PERFORM synapse.write_tenant(schema, kind)
       FROM jsonb_to_recordset(p_tables) AS n (schema name, kind text)
      WHERE schema IS NOT NULL;
    FOR t IN SELECT "table", kind, coalesce(shard_key, follows) AS shard_key, per_cell, follows IS NOT NULL AS follows,
                    keys_per_cell, relkind, relnamespace, relispartition,
                    relpersistence = 't' OR synapse.is_local_schema(relnamespace::regnamespace::name) AS is_local
               FROM jsonb_to_recordset(p_tables)
                        AS n ("table" regclass, kind text, shard_key name, per_cell boolean, follows name,
                              keys_per_cell name[])
               JOIN pg_class ON oid = n."table"
    LOOP
        IF t.relkind NOT IN ('r', 'p') OR t.is_local THEN
            PERFORM synapse.refuse_ddl(format('%s is not a table that the cluster replicates', t."table"),
                                       'Name an ordinary table.', '42809');
        ELSIF t.relispartition THEN
            PERFORM synapse.refuse_ddl(format('%s is a partition', t."table"),
                                       format('Name %s.', pg_partition_root(t."table")), '42809');
        ELSIF EXISTS (SELECT FROM synapse.tenants WHERE schema = t.relnamespace) THEN
            PERFORM synapse.refuse_ddl(format('%s is sharded with its schema', t."table"),
                                       'Keep the table in another schema, or unshard the schema.', '42809');
        ELSIF t.kind = 'sharded'
              AND NOT EXISTS (SELECT FROM pg_attribute
                               WHERE (attrelid, attname) = (t."table", t.shard_key) AND attnum > 0) THEN
            PERFORM synapse.refuse_ddl(format('%s has no column "%s"', t."table", t.shard_key),
                                       'Name the column as it is stored, without quotes.', '42703');
        END IF;
        DELETE FROM synapse.kinds
         WHERE relation IN (SELECT t."table" UNION SELECT relid FROM pg_partition_tree(t."table"));
        INSERT INTO synapse.kinds
        SELECT t."table", t.kind,
               (SELECT attnum FROM pg_attribute WHERE (attrelid, attname) = (t."table", t.shard_key)),
               t.per_cell IS TRUE, NULL, t.follows
         WHERE t.kind <> 'unsharded';
        PERFORM synapse.leave_to_each_cell(t."table", key) FROM unnest(t.keys_per_cell) AS key;
        PERFORM synapse.note('chosen', array_remove(synapse.noted('chosen', '{}')::oid[], t."table")::text);
    END LOOP;
    DELETE FROM synapse.kinds WHERE NOT EXISTS (SELECT FROM pg_class WHERE oid = relation);
    DELETE FROM synapse.tenants WHERE NOT EXISTS (SELECT FROM pg_namespace WHERE oid = schema);
    INSERT INTO synapse.kinds SELECT relation, 'sharded', NULL, false, schema FROM synapse.new_tenant_tables;
    INSERT INTO synapse.kinds
    SELECT relid, kind, (SELECT attnum FROM pg_attribute WHERE (attrelid, attname) = (relid, shard_key)),
           per_cell, tenant, follows
      FROM synapse.all_kinds, pg_partition_tree(relation)
     WHERE relkind = 'p' AND NOT relispartition AND (shard_key IS NOT NULL OR key IS NULL)
       AND NOT EXISTS (SELECT FROM synapse.kinds k WHERE k.relation = relid);
    PERFORM synapse.tie_to_sequences();
END $$;

-- A default nextval('name'::text) looks its sequence up each time, so the server records no dependency on it. Cells
-- share only the sequences of which they know. If the name can mean just one, it gets that dependency here.
CREATE OR REPLACE FUNCTION synapse.tie_to_sequences() RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
    WITH named AS MATERIALIZED (
        SELECT d.tableoid AS class, d.oid AS own,
               substring(pg_get_expr(adbin, 0)
                         FROM 'nextval\(\(''((?:(?:\w+|"[^"'']+")\.)?(?:\w+|"[^"'']+"))''::text\)') AS name
          FROM synapse.kinds JOIN pg_attrdef d ON adrelid = relation
         WHERE kind = 'sharded' AND adbin::text LIKE '%:funcid 1574 %:funcid 1079 %'
           AND NOT EXISTS (SELECT FROM pg_depend JOIN pg_sequence ON seqrelid = refobjid
                            WHERE (classid, objid) = (d.tableoid, d.oid)))
    INSERT INTO pg_depend
    SELECT class, own, 0, 'pg_class'::regclass, min(c.oid), 0, 'n'
      FROM named, parse_ident(CASE WHEN name !~ '(^|\.)\d' THEN name END) AS parts, pg_class c, pg_namespace n
     WHERE relname = parts[cardinality(parts)]::name AND relkind = 'S' AND relpersistence <> 't'
       AND n.oid = relnamespace AND (cardinality(parts) = 1 OR nspname = parts[1]::name)
     GROUP BY class, own HAVING count(*) = 1
$$;

CREATE OR REPLACE FUNCTION synapse.set_kinds(p_tables jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM synapse.write_kinds(p_tables), synapse.guard_shards(ARRAY(SELECT synapse.tables_of(p_tables)));
    PERFORM synapse.at_commit('announce_code') WHERE p_tables <> '[]';
END $$;

-- For a node that joins: it gets these distributions, and no others. It may have had the placement of another cell.
CREATE OR REPLACE FUNCTION synapse.copy_kinds(p_tables jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    DELETE FROM synapse.kinds;
    DELETE FROM synapse.tenants;
    UPDATE synapse.node SET lends = false WHERE lends AND NOT p_tables @> '[{"lends": true}]';
    PERFORM synapse.set_kinds(p_tables), setval('synapse.drained', 0), setval('synapse.awaited', 0);
END $$;

-- Changes the distributions on all nodes.
-- The obstacles count at the commit, so tables that refer to each other can come one by one.
CREATE OR REPLACE FUNCTION synapse.change_kinds(p_tables jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_tables oid[];
BEGIN
    IF synapse.ddl_way() = 'replicate' THEN
        PERFORM synapse.refuse_during_import(), synapse.refuse_nested(),
                synapse.must_broadcast('schema change refused: it'), synapse.ask('{}', '{}', '{}');
        v_tables := synapse.shared_tables(ARRAY(SELECT synapse.with_heirs(it) FROM synapse.tables_of(p_tables) AS it));
        -- By synapse.kinds among the tables, the daemon knows that all nodes must be able to shard.
        -- Dropping a trigger stops readers.
        PERFORM synapse.ask(v_tables || 'synapse.kinds'::regclass::oid,
                            ARRAY(SELECT relation::oid FROM synapse.kinds
                                   WHERE relation = ANY (v_tables) AND kind = 'sharded'),
                            '{}');
        PERFORM synapse.emit('declare',
                             left(format('the kind of %s',
                                         coalesce(p_tables -> 0 ->> 'table', p_tables -> 0 ->> 'schema')),
                                  100),
                             p_tables);
    ELSIF synapse.ddl_way() <> 'alone' AND p_tables @? '$[*] ? (@.kind != "unsharded")' THEN
        PERFORM synapse.refuse_ddl('schema changes are not replicated here',
                                   'Sharding needs [schema] changes = "replicate".', '55000');
    END IF;
    PERFORM synapse.refuse_misplaced(p_tables) WHERE synapse.noted('following', NULL) IS NULL;
    PERFORM synapse.set_kinds(p_tables), synapse.note_publications(), synapse.at_commit('check_kinds'),
            synapse.note('meanings', synapse.noted('meanings', 'names')),
            synapse.require_new_nodes(p_tables @? '$[*].keys_per_cell');
    IF synapse.ddl_way() = 'replicate' AND synapse.must_broadcast('schema change refused: it') THEN
        PERFORM synapse.refuse_ddl(format('%s is too large to be sent to the other cells', "table"),
                                   'Create the reference table empty, and copy the rows in portions. '
                                   'Or raise synapse.ddl_resend_limit.',
                                   '54000')
           FROM jsonb_to_recordset(p_tables) AS t ("table" regclass, kind text)
          WHERE kind = 'reference' AND pg_table_size("table") > pg_size_bytes(synapse.noted('resend_limit', '256MB'));
        PERFORM synapse.keep_kinds(p_tables), synapse.excuse_scans();
    END IF;
END $$;

-- The change concerns a table, or else a schema. p_kind can also be `child`.
CREATE OR REPLACE FUNCTION synapse.change_own_kind(p_table regclass, p_schema regnamespace,
                                                   p_kind text, p_key name, p_per_cell boolean)
RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_hint text;
BEGIN
    -- Anybody may own a temporary table.
    IF p_schema IS NULL AND NOT EXISTS (SELECT FROM pg_class WHERE oid = p_table AND relpersistence <> 't') THEN
        RAISE wrong_object_type USING MESSAGE = 'expected a schema, or a table that is not temporary';
    END IF;
    -- The name is certain once the earlier changes of peers are here.
    FOR v_round IN 1 .. 2 LOOP
        SELECT what INTO v_hint
          FROM (SELECT 'schema ' || p_schema, nspowner FROM pg_namespace WHERE oid = p_schema
                UNION ALL SELECT 'table ' || oid::regclass, relowner FROM pg_class WHERE oid = p_table
                UNION ALL
                SELECT 'table ' || relation::regclass, relowner
                  FROM synapse.schema_tables WHERE relnamespace = p_schema) AS owned (what, owner)
         WHERE NOT pg_has_role(synapse.session_role(), owner, 'USAGE') LIMIT 1;
        IF FOUND THEN
            RAISE insufficient_privilege USING MESSAGE = 'must be owner of ' || v_hint;
        END IF;
        PERFORM synapse.must_broadcast('schema change refused: it'), synapse.ask('{}', '{}', '{}')
          WHERE synapse.ddl_way() = 'replicate';
    END LOOP;
    PERFORM synapse.change_kinds(jsonb_build_array(
                jsonb_build_object('table', p_table, 'kind', replace(p_kind, 'child', 'sharded'),
                                   'per_cell', p_per_cell,
                                   CASE p_kind WHEN 'child' THEN 'follows' ELSE 'shard_key' END, p_key,
                                   'schema', (SELECT nspname FROM pg_namespace WHERE oid = p_schema))));
EXCEPTION WHEN OTHERS THEN
    IF SQLERRM NOT LIKE 'schema change refused: %' THEN
        RAISE;
    END IF;
    GET STACKED DIAGNOSTICS v_hint = PG_EXCEPTION_HINT;
    RAISE USING ERRCODE = SQLSTATE, MESSAGE = SQLERRM, HINT = v_hint;
END $$;

CREATE OR REPLACE FUNCTION synapse.shard_table("table" regclass, key name, per_cell boolean DEFAULT false) RETURNS void
LANGUAGE sql RETURN synapse.change_own_kind("table", NULL, 'sharded', key, per_cell);
CREATE OR REPLACE FUNCTION synapse.shard_child("table" regclass, follows name, per_cell boolean DEFAULT false)
RETURNS void
LANGUAGE sql RETURN synapse.change_own_kind("table", NULL, 'child', follows, per_cell);
CREATE OR REPLACE FUNCTION synapse.reference_table("table" regclass) RETURNS void
LANGUAGE sql RETURN synapse.change_own_kind("table", NULL, 'reference', NULL, false);
CREATE OR REPLACE FUNCTION synapse.unshard_table("table" regclass) RETURNS void
LANGUAGE sql RETURN synapse.change_own_kind("table", NULL, 'unsharded', NULL, false);
CREATE OR REPLACE FUNCTION synapse.shard_schema(schema regnamespace) RETURNS void
LANGUAGE sql RETURN synapse.change_own_kind(NULL, schema, 'sharded', NULL, false);
CREATE OR REPLACE FUNCTION synapse.unshard_schema(schema regnamespace) RETURNS void
LANGUAGE sql RETURN synapse.change_own_kind(NULL, schema, 'unsharded', NULL, false);

-- The default of a table's shard key, for an endpoint that has to know a new row's cell. It sets no search path,
-- because the default is the caller's code.
CREATE OR REPLACE FUNCTION synapse.next_key(p_table regclass) RETURNS text
LANGUAGE plpgsql
AS $$
DECLARE
    v_key pg_catalog.text;
BEGIN
    EXECUTE (SELECT pg_catalog.format('SELECT (%s)::pg_catalog.text',
                                      coalesce(synapse.spell_default(attrelid, attname), 'synapse.next_identity($1)'))
               FROM synapse.key_of(p_table) AS k (attrelid, attnum) NATURAL JOIN pg_catalog.pg_attribute)
       INTO v_key USING p_table;
    RETURN v_key;
END $$;

-- Which of a new row's defaults draws from a sequence last: its shard key alone (key), another column (row), or the key
-- after another column (both). An endpoint computes the key first, and has to know where lastval() finds its answer.
CREATE OR REPLACE FUNCTION synapse.last_draw(p_table regclass) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN (
    SELECT CASE WHEN max(attnum) <> min(key) THEN 'row'
                WHEN count(*) > 1 THEN 'both'
                WHEN count(*) = 1 THEN 'key'
                ELSE 'row' END
      FROM synapse.kinds
      JOIN pg_attribute ON attrelid = relation
      JOIN pg_type t ON t.oid = atttypid
      LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
     WHERE relation = p_table AND (attidentity <> '' OR coalesce(adbin, typdefaultbin)::text LIKE '%:funcid 1574 %'));
END $$;

-- An endpoint computes the keys of new rows first, and these read the last values of p_read. A null stands for any
-- sequence. This fails if one server could have drawn from such a one by then: for a default, or in what the other
-- values of the statement call. p_drawn has the arguments of their nextval, and p_called the names of the rest.
CREATE OR REPLACE FUNCTION synapse.require_no_draw(p_table regclass, p_has_several boolean, p_read regclass[],
                                                   p_drawn regclass[], p_called name[]) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF EXISTS (
        WITH earlier AS (
            SELECT d.oid, attnum, coalesce(adbin, typdefaultbin)::text AS tree,
                   coalesce(pg_get_expr(adbin, adrelid), pg_get_expr(typdefaultbin, 0)) AS source,
                   CASE WHEN attidentity <> '' THEN pg_get_serial_sequence(root::text, attname) END AS identity
              FROM synapse.all_kinds
              JOIN pg_attribute ON attrelid = relation AND (attnum < key OR p_has_several)
              JOIN pg_type t ON t.oid = atttypid
              LEFT JOIN pg_attrdef d ON (adrelid, adnum) = (attrelid, attnum)
             WHERE relation = p_table AND attnum <> key)
        SELECT FROM unnest(p_read) AS it, unnest(p_drawn) AS drawn WHERE coalesce(it = drawn, true)
        UNION ALL
        SELECT FROM earlier, unnest(p_read) AS it LEFT JOIN pg_class c ON c.oid = it
         WHERE identity IS NOT NULL AND coalesce(identity = it::text, true)
            OR tree LIKE '%:funcid 1574 %' AND coalesce(strpos(source, relname) > 0, true)
        UNION ALL
        SELECT FROM pg_proc p JOIN pg_language l ON l.oid = prolang
         WHERE (proname = ANY (p_called)
                OR p.oid IN (SELECT refobjid FROM pg_depend JOIN earlier ON objid = earlier.oid
                              WHERE (classid, refclassid) = ('pg_attrdef'::regclass, 'pg_proc'::regclass))
                OR p.oid IN (SELECT tgfoid FROM pg_trigger
                              WHERE tgrelid = p_table AND tgtype & 6 = 6 AND (tgtype & 1 = 0 OR p_has_several)))
           AND pronamespace <> 'synapse'::regnamespace
           -- A body can draw without saying so, by a further call or an INSERT. Even a stable one can call so.
           AND (prosrc ~* 'nextval|setval' OR prosqlbody::text LIKE '%:funcid 1574 %'
                OR lanname NOT IN ('internal', 'c') AND pronamespace <> 'pg_catalog'::regnamespace)) THEN
        RAISE feature_not_supported USING
            MESSAGE = format('the shard key of %s reads a sequence from which the statement can also draw', p_table),
            DETAIL = 'With several cells the key is computed before the other columns, so it would get another value.',
            HINT = 'Draw the number in a statement of its own, or take it from RETURNING.';
    END IF;
    RETURN true;
END $$;

CREATE OR REPLACE FUNCTION synapse.key_of(p_table regclass, OUT relation oid, OUT key smallint)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN SELECT k.relation, k.key INTO relation, key FROM synapse.kinds k WHERE k.relation = p_table; END $$;

-- How many characters of a text the shard key keeps. varchar(n) drops further spaces.
CREATE OR REPLACE FUNCTION synapse.key_length(p_table regclass) RETURNS integer
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_type     oid;
    v_modifier integer;
BEGIN
    SELECT atttypid, atttypmod INTO v_type, v_modifier
      FROM synapse.key_of(p_table) JOIN pg_attribute ON (attrelid, attnum) = (relation, key);
    WHILE v_modifier < 0 LOOP
        SELECT typbasetype, typtypmod INTO v_type, v_modifier FROM pg_type WHERE oid = v_type;
    END LOOP;
    RETURN coalesce(v_modifier - 4, 2147483647);
END $$;

-- The next number of a shard key that is an identity column. Null for another key.
CREATE OR REPLACE FUNCTION synapse.next_identity(p_table regclass) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN (SELECT synapse.next_identities(p_table, attname, 1)
              FROM synapse.kinds JOIN pg_attribute ON (attrelid, attnum) = (relation, key) WHERE relation = p_table);
END $$;
