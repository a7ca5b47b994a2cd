-- What keeps the schema from working in several cells. A transaction that leaves an obstacle does not commit.

-- Each cell enforces a key among its own rows. That suffices if equal values lie in one cell. p_drawn also counts
-- values that are not given twice as a rule.
-- A key WITHOUT OVERLAPS repeats its id by design, and a foreign key that is NOT ENFORCED keeps no rows together.
CREATE OR REPLACE FUNCTION synapse.holds_in_all_cells(p_index oid, p_key smallint, p_drawn boolean)
RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
SET enable_nestloop = on SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off
AS $$ BEGIN RETURN (
    WITH columns AS (
        SELECT a.*, indisunique AND NOT indisexclusion AS is_plain
          FROM pg_index x, generate_series(0, indnkeyatts - 1) AS i, pg_attribute a
         WHERE indexrelid = p_index AND (attrelid, attnum) = (indrelid, indkey[i])
           AND (attnotnull OR (to_jsonb(x) -> 'indnullsnotdistinct') IS DISTINCT FROM 'true')
           AND (SELECT collisdeterministic FROM pg_collation WHERE oid = indcollation[i]) IS NOT FALSE
           AND NOT EXISTS (SELECT FROM pg_constraint JOIN pg_operator o ON o.oid = conexclop[i + 1]
                            WHERE (conrelid, conindid) = (indrelid, p_index) AND oprname <> '='))
    SELECT EXISTS (SELECT FROM columns
                    WHERE attnum = p_key
                       OR is_plain AND p_drawn
                          AND NOT EXISTS (SELECT FROM pg_constraint
                                           WHERE (conrelid, contype) = (attrelid, 'f') AND attnum = ANY (conkey))
                          AND (attidentity <> ''
                               OR (SELECT typoutput = 'uuid_out'::regproc FROM pg_type WHERE oid = atttypid)
                               OR (SELECT adbin::text LIKE '%:funcid 1574 %'
                                     FROM pg_attrdef WHERE (adrelid, adnum) = (attrelid, attnum))))
           OR EXISTS (SELECT FROM pg_constraint f
                       WHERE conrelid = (SELECT attrelid FROM columns LIMIT 1)
                         AND conkey <@ ARRAY(SELECT attnum FROM columns)
                         AND (to_jsonb(f) -> 'conenforced') IS DISTINCT FROM 'false'
                         AND (SELECT kind FROM synapse.kinds WHERE relation = confrelid) = 'sharded'));
END $$;

DROP FUNCTION IF EXISTS synapse.holds_in_all_cells(oid, smallint);

-- Whether a comment says that this index or its constraint need only hold in each cell.
CREATE OR REPLACE FUNCTION synapse.is_per_cell(p_index oid) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
SET enable_nestloop = on SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off
AS $$
DECLARE
    v_index oid := coalesce(pg_partition_root(p_index), p_index);
BEGIN
    RETURN EXISTS (SELECT FROM pg_description
                    WHERE description ~ 'synapse: per cell'
                      AND (objoid, classoid) IN (SELECT v_index, 'pg_class'::regclass::oid
                                                 UNION ALL
                                                 SELECT refobjid, refclassid FROM pg_depend
                                                  WHERE (classid, objid, deptype) = ('pg_class'::regclass, v_index, 'i')
                                                    AND refclassid = 'pg_constraint'::regclass));
END $$;

-- Adds that comment, as a part of a table's distribution.
CREATE OR REPLACE FUNCTION synapse.leave_to_each_cell(p_table regclass, p_index name) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_index oid := synapse.index_named(p_table, p_index);
BEGIN
    IF v_index IS NULL THEN
        PERFORM synapse.refuse_ddl(format('%s has no key "%s"', p_table, p_index),
                                   'Name its index or constraint as it is stored, without quotes.', '42704');
    ELSIF NOT synapse.is_per_cell(v_index) THEN
        UPDATE pg_description SET description = description || ' synapse: per cell'
         WHERE (objoid, classoid) = (v_index, 'pg_class'::regclass);
        INSERT INTO pg_description SELECT v_index, 'pg_class'::regclass, 0, 'synapse: per cell' WHERE NOT FOUND;
    END IF;
END $$;

CREATE OR REPLACE FUNCTION synapse.has_key(p_table oid) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_generic_plan SET enable_nestloop = on SET enable_seqscan = off
AS $$
BEGIN
    RETURN EXISTS (SELECT FROM pg_index
                    WHERE indrelid = p_table AND indisprimary AND indimmediate
                      AND NOT EXISTS (SELECT FROM pg_attribute
                                       WHERE attrelid = p_table
                                         AND attnum = ANY (indkey[:indnkeyatts - 1]) AND attgenerated <> ''))
           OR synapse.unique_key(p_table) IS NOT NULL;
END $$;

-- A child may lose its foreign key for a while, as in a migration. It takes no new row then, and no shard moves.
CREATE OR REPLACE FUNCTION synapse.obstacles_of_child(p_table regclass) RETURNS TABLE (why text, hint text)
LANGUAGE plpgsql STABLE STRICT SET search_path = pg_catalog, pg_temp SET enable_nestloop = on
AS $$
DECLARE
    k       synapse.all_kinds := (SELECT it FROM synapse.all_kinds it WHERE relation = p_table);
    v_owner oid := (SELECT relowner FROM pg_class WHERE oid = p_table);
    v_child regclass := p_table;
    p       record;
BEGIN
    IF k.key_type IS NULL THEN
        RETURN;
    ELSIF k.parent_shard IS NULL THEN
        RETURN QUERY SELECT format('no foreign key leads from %s to a shard key', p_table),
                            'Let it follow another one, or shard one of these tables by a column.';
        RETURN;
    ELSIF synapse.followed_key(p_table) IS NULL THEN
        RETURN QUERY SELECT format('%s.%I is no foreign key to a sharded table', p_table, k.shard_key),
                            'Name the only column of such a key, or unshard the table.'
                       FROM synapse.kinds n
                      WHERE relation = p_table
                        AND (age(n.xmin) BETWEEN -1000000 AND 0
                             OR EXISTS (SELECT FROM pg_constraint
                                         WHERE (conrelid, contype, conkey) = (p_table, 'f', ARRAY[k.key])));
    END IF;
    LOOP
        SELECT c.*, conindid, n.key, n.per_cell INTO p
          FROM pg_constraint f JOIN pg_class c ON c.oid = confrelid JOIN synapse.kinds n ON relation = confrelid
         WHERE f.oid = synapse.followed_key(v_child);
        EXIT WHEN NOT FOUND;
        IF NOT has_table_privilege(v_owner, p.oid, 'SELECT')
           OR NOT has_schema_privilege(v_owner, p.relnamespace, 'USAGE')
           OR p.relrowsecurity AND (p.relforcerowsecurity OR NOT pg_has_role(v_owner, p.relowner, 'USAGE')) THEN
            RETURN QUERY SELECT format('%s follows %s, whose rows its owner cannot all read', p_table, p.oid::regclass),
                                'Give both one owner, and do not FORCE row security. Or add the shard key.';
        ELSIF (p.per_cell OR synapse.is_per_cell(p.conindid))
              AND NOT synapse.holds_in_all_cells(p.conindid, p.key, false) THEN
            RETURN QUERY SELECT format('%s follows %s, which holds in each cell only', p_table, p.conindid::regclass),
                                'Let that key hold in all cells, or add the shard key.';
        END IF;
        v_child := p.oid;
    END LOOP;
END $$;

-- The catalogue often has no statistics after a migration, and a nested loop over it takes quadratic time.
CREATE OR REPLACE FUNCTION synapse.obstacles() RETURNS TABLE (relation regclass, why text, hint text)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off SET enable_nestloop = off
AS $$
    WITH k AS MATERIALIZED (TABLE synapse.all_kinds),
    found (relation, why, hint) AS (
        SELECT root,
               CASE WHEN shard_key IS NULL THEN format('the shard key of %s cannot be dropped', root)
                    ELSE format('%s.%I (%s) cannot be a shard key', root, shard_key,
                                concat_ws(' ', format_type(atttypid, atttypmod),
                                          'COLLATE ' || nullif(nullif(attcollation, 0), 100)::regcollation,
                                          CASE WHEN attgenerated <> '' THEN 'GENERATED' END)) END,
               CASE WHEN shard_key IS NULL THEN 'Shard the table by another column first, or unshard it.'
                    ELSE 'A shard key is a column of an integer type, text, varchar or uuid. '
                         'It is not generated, and its collation is deterministic.' END
          FROM k JOIN pg_attribute ON (attrelid, attnum) = (relation, key)
         WHERE key_type IS NULL
        UNION
        SELECT root,
               format('the shard key %s.%I may have NULLs, because its NOT NULL is not validated', relation, shard_key),
               format('Give these rows a key, and run ALTER TABLE %s VALIDATE CONSTRAINT %I.', relation, conname)
          FROM k JOIN pg_constraint ON (conrelid, conkey[1]) = (relation, key)
         WHERE contype = 'n' AND NOT convalidated
        UNION
        SELECT root,
               format('%s.%I is text, which can be a shard key only in a database with the encoding UTF8',
                      root, shard_key),
               'Choose a column of an integer type or uuid.'
          FROM k
         WHERE key_type = 'text' AND getdatabaseencoding() <> 'UTF8'
        UNION
        SELECT root, format('the schema %I can be a shard key only in a database with the encoding UTF8', tenant),
               'Shard its tables by a column of an integer type or uuid.'
          FROM k
         WHERE tenant IS NOT NULL AND getdatabaseencoding() <> 'UTF8'
        UNION
        SELECT 'pg_namespace', format('the name of the schema %I is its shard key, and cannot be changed', name),
               'Unshard the schema first.'
          FROM synapse.tenants JOIN pg_namespace n ON n.oid = schema
         WHERE name <> nspname
        UNION
        SELECT root,
               format('%s is %s, and lies in %s', relation,
                      coalesce('sharded with the schema ' || quote_ident(tenant), 'not sharded by its schema'),
                      coalesce('the sharded schema ' || quote_ident(name), 'another one')),
               'A sharded schema has only tables of its own. Create the table anew, and copy the rows. '
               'Or unshard the table or the schema first.'
          FROM k JOIN pg_class c ON c.oid = relation LEFT JOIN synapse.tenants ON schema = relnamespace
         WHERE tenant IS DISTINCT FROM name
        UNION
        SELECT root,
               format('%s is not replicated, because it is %s',
                      relation, CASE k.relkind WHEN 'f' THEN 'a foreign table' ELSE 'unlogged' END),
               format('Make it an ordinary table, or leave %s unsharded.', root)
          FROM k JOIN pg_class c ON c.oid = relation
         WHERE k.relkind = 'f' OR relpersistence <> 'p'
        UNION
        SELECT root, format('a temporary table or view of a session hides %s', relation),
               format('End that session, or drop %s.', other.oid::regclass)
          FROM k JOIN pg_class c ON c.oid = relation JOIN pg_class other USING (relname)
         WHERE other.relpersistence = 't' AND other.relkind IN ('r', 'p', 'v', 'S')
        UNION
        SELECT k.root, why, hint
          FROM k, synapse.obstacles_of_child(CASE WHEN follows THEN relation END)
         WHERE NOT k.relispartition
        UNION
        SELECT root, format('%s takes part in table inheritance', relation), 'Use declarative partitions.'
          FROM k
         WHERE relkind = 'r' AND NOT relispartition
           AND relation IN (SELECT inhrelid FROM pg_inherits UNION SELECT inhparent FROM pg_inherits)
        UNION
        SELECT root, format('%s is partitioned, which a reference table cannot be', root),
               'Shard it, or leave it unsharded.'
          FROM k
         WHERE kind = 'reference' AND relkind = 'p'
        UNION SELECT root, format('%s %s, so other cells could not write its rows as they are', root,
                                  CASE WHEN relforcerowsecurity THEN 'forces row security' ELSE 'has a rule' END),
                     'Do without that, or leave the table unsharded.' FROM k JOIN pg_class c ON c.oid = relation
               WHERE kind = 'reference' AND (relforcerowsecurity OR relation IN (SELECT ev_class FROM pg_rewrite))
        UNION
        SELECT k.root, format('%s is a partition of %s, and is sharded otherwise', k.relation, k.root),
               'Give both the same kind and key before you attach it.'
          FROM k LEFT JOIN k r ON r.relation = k.root
         WHERE (k.kind, k.shard_key, k.tenant, k.follows) IS DISTINCT FROM (r.kind, r.shard_key, r.tenant, r.follows)
        UNION
        SELECT root,
               format('%s (%s) would hold in each cell only', indexrelid::regclass,
                      (SELECT string_agg(pg_get_indexdef(indexrelid, at, true), ', ' ORDER BY at)
                         FROM generate_series(1, indnkeyatts) AS at)),
               CASE WHEN indimmediate AND NOT indisexclusion
                    THEN 'Create it without CONCURRENTLY, so that the rows of all cells can be compared.'
                    ELSE format('It is deferrable, or an exclusion constraint. Make %I one of its equal columns, or '
                                'accept that with --per-cell, or the comment ''synapse: per cell''.', shard_key) END
          FROM k JOIN pg_index i ON indrelid = relation JOIN pg_class x ON x.oid = indexrelid
         WHERE CASE WHEN key_type IS NOT NULL AND NOT per_cell AND (indisunique OR indisexclusion)
                         AND indisvalid AND NOT x.relispartition
                         AND (indisexclusion OR NOT indimmediate
                              OR synapse.noted('left', NULL) IS NOT NULL AND age(i.xmin) BETWEEN -1000000 AND 0
                                 AND (SELECT bit_count(serves) < 256 FROM synapse.present_placement))
                    THEN NOT synapse.holds_in_all_cells(indexrelid, key, true)
                         AND NOT synapse.is_per_cell(indexrelid) END
        UNION
        SELECT conrelid::regclass, why, hint
          FROM pg_constraint
          LEFT JOIN k c ON c.relation = conrelid
          LEFT JOIN k p ON p.relation = confrelid,
               LATERAL (
                   SELECT format('%s refers to %s and is not sharded', conrelid::regclass, p.relation),
                          format('Shard both tables or neither, with synapse.shard_table() or synapse.shard_child() '
                                 'in this transaction, or drop the constraint %I.',
                                 conname)
                    WHERE p.kind = 'sharded' AND c.kind IS DISTINCT FROM 'sharded'
                   UNION ALL
                   SELECT format('%s refers to %s, which only the cell main has', c.relation, confrelid::regclass),
                          format('Make %s a reference table%s, unshard both, or drop the constraint %I.',
                                 confrelid::regclass,
                                 CASE c.kind WHEN 'sharded' THEN ', shard it by the same key' END, conname)
                    WHERE c.kind IS NOT NULL AND p.kind IS NULL
                   UNION ALL
                   SELECT format('%s refers to %s, and their shard keys have different types', c.relation, p.relation),
                          format('Shard both by the same key, or drop the constraint %I.', conname)
                    WHERE c.key_type <> p.key_type AND NOT (c.follows OR p.follows)
                   UNION ALL
                   SELECT format('%s refers to %s, which is not sharded with the same schema', c.relation, p.relation),
                          format('Keep both in one schema, make %s a reference table, or drop the constraint %I.',
                                 p.relation, conname)
                    WHERE (c.kind, p.kind) = ('sharded', 'sharded')
                      AND c.tenant IS DISTINCT FROM p.tenant) AS said (why, hint)
         WHERE contype = 'f' AND conparentid = 0)
    SELECT * FROM found ORDER BY relation::text COLLATE "C", why COLLATE "C"
$$;

-- The reads run as the table's owner. Like those of a foreign key, they pass its row security.
CREATE OR REPLACE FUNCTION synapse.check_rows() RETURNS TABLE (why text, hint text)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
SET synapse.ddl = 'ignore' SET synapse.adopting = 'on'
AS $$
DECLARE
    v_role text := synapse.mute_event_triggers();
    r      record;
BEGIN
    FOR r IN SELECT c.*, relforcerowsecurity AND parent <> relation AS is_forced
               FROM synapse.row_checks() c JOIN pg_class ON oid = parent LOOP
        EXECUTE CASE WHEN r.is_forced THEN format('ALTER TABLE %s NO FORCE ROW LEVEL SECURITY', r.parent) ELSE '' END;
        PERFORM synapse.note('mixed', NULL), synapse.on_all_rows(r.relation, r.query, '{"row_security": "off"}');
        EXECUTE CASE WHEN r.is_forced THEN format('ALTER TABLE %s FORCE ROW LEVEL SECURITY', r.parent) ELSE '' END;
        RETURN QUERY SELECT said, r.hint FROM synapse.noted('mixed', NULL) AS said WHERE said IS NOT NULL;
    END LOOP;
    PERFORM set_config('session_replication_role', v_role, true);
END $$;

CREATE OR REPLACE FUNCTION synapse.check_kinds() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_why  text[];
    v_hint text[];
    v_code text := '0A000';
BEGIN
    PERFORM synapse.note('check_kinds', NULL), synapse.refuse_scans();
    SELECT array_agg(why), array_agg(hint) INTO v_why, v_hint FROM synapse.obstacles();
    IF v_why IS NULL THEN
        SELECT array_agg(why), array_agg(hint), '23503' INTO v_why, v_hint, v_code FROM synapse.check_rows();
    END IF;
    v_hint[1] := concat_ws(' ', v_hint[1], synapse.noted('left', NULL));
    IF cardinality(v_why) > 1 THEN
        RAISE EXCEPTION 'schema change refused: %', v_why[1] USING ERRCODE = v_code, HINT = v_hint[1],
            DETAIL = format('Also: %s.', array_to_string(v_why[2:20], '; '));
    ELSIF v_why IS NOT NULL THEN
        RAISE EXCEPTION 'schema change refused: %', v_why[1] USING ERRCODE = v_code, HINT = v_hint[1];
    END IF;
    PERFORM synapse.excuse_scans();
    RETURN NULL;
END $$;
