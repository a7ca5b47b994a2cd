-- A foreign key between sharded tables joins rows of equal shard key, or of one shard if either is a child.
-- If it does not pair both keys, triggers see to that.

-- PostgreSQL's own triggers of such foreign keys, each of which needs one of ours. NO ACTION also lets a referenced row
-- be replaced by one of another shard.
DO $$ BEGIN PERFORM synapse.define_view('synapse.unpaired', $view$
    SELECT g.oid AS trigger, ('synapse_shard_' || g.oid)::name AS name,
           g.tgrelid AS relation, ARRAY[c.root, p.root]::oid[] AS roots,
           f.condeferrable, f.oid AS foreign_key, f.conname, f.convalidated, e.event, e.is_child,
           CASE WHEN e.is_child THEN f.conkey ELSE f.confkey END AS columns, f.conrelid, f.confrelid
      FROM synapse.all_kinds c
      JOIN pg_catalog.pg_constraint f ON f.conrelid = c.relation AND f.contype = 'f'
      JOIN synapse.all_kinds p
        ON p.relation = f.confrelid AND (p.key_type = c.key_type OR (p.follows OR c.follows) AND p.key + c.key > 0)
      JOIN pg_catalog.pg_trigger g ON g.tgconstraint = f.oid
      JOIN (VALUES ('"RI_FKey_check_ins"'::pg_catalog.regproc, 'INSERT', true), ('"RI_FKey_check_upd"', 'UPDATE', true),
                   ('"RI_FKey_noaction_del"', 'DELETE', false), ('"RI_FKey_noaction_upd"', 'UPDATE', false))
               AS e (function, event, is_child)
        ON e.function = g.tgfoid
     WHERE CASE WHEN e.is_child THEN c.relkind ELSE p.relkind END = 'r'
       AND CASE WHEN c.follows AND f.conkey = ARRAY[c.key] AND p.root = (
                         SELECT confrelid FROM pg_catalog.pg_constraint WHERE oid = synapse.followed_key(c.relation))
                -- The child's guard has found the parent, unless that comes later.
                THEN f.condeferrable OR NOT e.is_child
                ELSE p.follows OR c.follows
                     OR pg_catalog.array_position(f.conkey, c.key)
                        IS DISTINCT FROM coalesce(pg_catalog.array_position(f.confkey, p.key), 0) END
$view$); END $$;

-- With the exact types, no other operator of that schema can match better.
CREATE OR REPLACE FUNCTION synapse.spell_equal(p_operator oid, p_left text, p_right text) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN (SELECT format('%s::%s OPERATOR(%s.%s) %s::%s', p_left, format_type(oprleft, -1),
                          oprnamespace::regnamespace, oprname, p_right, format_type(oprright, -1))
              FROM pg_operator WHERE oid = p_operator);
END $$;

-- The parts of queries about a foreign key, in which `p` is a referenced row and `c` one that refers. A role may have
-- privileges on a partitioned table only. `forms` changes with the types of the shard keys.
CREATE OR REPLACE FUNCTION synapse.spell_foreign_key(
    p_oid oid, OUT name name, OUT parent regclass, OUT child regclass, OUT parent_key name, OUT child_key name,
    OUT forms text, OUT differ text, OUT columns text, OUT p_of_c text, OUT c_is_new text, OUT p_is_old text)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
SET enable_nestloop = on SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off
AS $$
DECLARE
    f pg_constraint := (SELECT k FROM pg_constraint k WHERE oid = p_oid);
    p synapse.all_kinds := (SELECT k FROM synapse.all_kinds k WHERE relation = f.confrelid);
    c synapse.all_kinds := (SELECT k FROM synapse.all_kinds k WHERE relation = f.conrelid);
    a record;
    b record;
BEGIN
    SELECT f.conname, coalesce(p.root, f.confrelid), c.root, p.shard_key, c.shard_key, concat_ws(', ', p.form, c.form)
      INTO name, parent, child, parent_key, child_key, forms;
    differ := CASE WHEN p.key IS NULL THEN 'false'
                   WHEN p.follows OR c.follows
                   THEN format('((%s) <> (%s)) IS TRUE', coalesce(synapse.spell_shard(p.relation, 'p'), '0'),
                               coalesce(synapse.spell_shard(c.relation, 'c'), '0'))
                   ELSE format('p.%I::%s IS DISTINCT FROM c.%I::%2$s%4$s', p.shard_key, p.key_type, c.shard_key,
                               CASE p.key_type WHEN 'text' THEN ' COLLATE "C"' END) END;
    FOR i IN 1 .. cardinality(f.conkey) LOOP
        SELECT attname INTO a FROM pg_attribute WHERE (attrelid, attnum) = (f.conrelid, f.conkey[i]);
        SELECT attname, attcollation INTO b FROM pg_attribute WHERE (attrelid, attnum) = (f.confrelid, f.confkey[i]);
        columns := concat_ws(', ', columns, format('c.%I', a.attname));
        p_of_c :=
            concat_ws(' AND ', p_of_c,
                      concat(synapse.spell_equal(f.conpfeqop[i], format('p.%I', b.attname), format('c.%I', a.attname)),
                             ' COLLATE ' || nullif(b.attcollation, 0)::regcollation));
        c_is_new := concat_ws(' AND ', c_is_new,
                              synapse.spell_equal(f.conffeqop[i], format('c.%I', a.attname),
                                                  format('new.%I', a.attname)));
        p_is_old := concat_ws(' AND ', p_is_old,
                              synapse.spell_equal(f.conppeqop[i], format('p.%I', b.attname),
                                                  format('old.%I', b.attname)));
    END LOOP;
END $$;

-- Gives a trigger a function of its own, whose queries are planned once.
-- The second is rare: the row may be gone or replaced.
--
-- The generated function runs as its table's owner, because planning runs that role's functions. Forced row security
-- may hide all rows from the owner, so there it runs as the role that writes, and takes a row that it cannot see for a
-- wrong one.
CREATE OR REPLACE FUNCTION synapse.write_match(u synapse.unpaired) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET check_function_bodies = off
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off
AS $$
DECLARE
    f        record := synapse.spell_foreign_key(u.foreign_key);
    v_owner  regrole := (SELECT relowner FROM pg_class WHERE oid = CASE WHEN u.is_child THEN f.child ELSE f.parent END);
    v_rights text := CASE WHEN EXISTS (SELECT FROM pg_class
                                        WHERE oid IN (f.child, f.parent) AND relrowsecurity AND relforcerowsecurity)
                          THEN 'INVOKER'
                          ELSE 'DEFINER' END;
    v_hidden text := format('row_security_active(%s::oid)', f.child::oid);
    v_is_way boolean := (SELECT conname FROM pg_constraint WHERE oid = synapse.followed_key(f.child)) = f.name IS TRUE;
    v_source text := format(
        '#variable_conflict use_column /* %s %s %s */ DECLARE c ALIAS FOR new; BEGIN %s IF %s THEN IF %s THEN RAISE '
        'foreign_key_violation USING CONSTRAINT = %L, MESSAGE = %L, HINT = %L; END IF; END IF; RETURN NULL; END',
        f.forms, v_owner::oid, v_rights,
        CASE WHEN v_is_way AND u.is_child
             THEN format('PERFORM synapse.may_write(it) FROM (SELECT %s) AS s (it) WHERE it IS NOT NULL; RETURN NULL;',
                         coalesce(synapse.spell_shard(f.child, 'c'), '0')) END,
        CASE WHEN u.is_child THEN format('num_nulls(%s) = 0 AND NOT EXISTS (SELECT FROM %s p WHERE %s AND NOT (%s))',
                                         f.columns, f.parent, f.p_of_c, f.differ)
             ELSE format('EXISTS (SELECT FROM %s p WHERE %s)', f.parent, f.p_is_old) END,
        CASE WHEN v_is_way AND NOT u.is_child
             THEN format('EXISTS (SELECT FROM %s p WHERE %s AND (%s) IS DISTINCT FROM (%s) '
                         'AND EXISTS (SELECT FROM %s c WHERE %s))', f.parent, f.p_is_old,
                         coalesce(synapse.spell_shard(f.parent, 'p'), '0'),
                         coalesce(synapse.spell_shard(f.parent, 'old'), '0'), f.child, f.p_of_c)
             WHEN NOT u.is_child
             THEN format('EXISTS (SELECT FROM %1$s p WHERE %2$s AND (%3$s AND p.%4$I IS DISTINCT FROM old.%4$I '
                         'OR EXISTS (SELECT FROM %5$s c WHERE %6$s AND %7$s)))',
                         f.parent, f.p_is_old, v_hidden, f.parent_key, f.child, f.p_of_c, f.differ)
             WHEN u.condeferrable OR u.event = 'UPDATE'
             THEN format('%s OR EXISTS (SELECT FROM %s c WHERE %s AND c.%4$I IS NOT DISTINCT FROM new.%4$I)',
                         v_hidden, f.child, f.c_is_new, f.child_key)
             ELSE 'true' END,
        f.name,
        format('a row of %s refers to a row of %s that has another shard key%s', f.child, f.parent,
               CASE v_rights WHEN 'INVOKER' THEN ', or row security hides that it has not' END),
        CASE WHEN f.forms ~ 'child' THEN format('Foreign key %I can only join rows of one tenant.', f.name)
             ELSE format('Foreign key %I needs %I equal to %I of the referenced row.',
                         f.name, f.child_key, f.parent_key) END);
BEGIN
    IF v_source IS DISTINCT FROM (SELECT prosrc FROM pg_proc
                                   WHERE (proname, pronamespace) = (u.name, 'synapse'::regnamespace)) THEN
        EXECUTE format('CREATE OR REPLACE FUNCTION synapse.%1$I() RETURNS trigger LANGUAGE plpgsql SECURITY %2$s '
                       'SET search_path = pg_catalog, pg_temp AS %3$L; REVOKE ALL ON FUNCTION synapse.%1$I '
                       'FROM PUBLIC; ALTER FUNCTION synapse.%1$I OWNER TO %4$s',
                       u.name, v_rights, v_source, v_owner);
    END IF;
END $$;

-- For all such foreign keys, or for each that this transaction has made, validated or given a shard key: a query that
-- returns a row if the tables' present rows break the rule, and that notes the same. Another finds a row that no guard
-- has seen in the wrong cell: that of an attached partition, or with a key that a new type has changed.
CREATE OR REPLACE FUNCTION synapse.row_checks(p_all boolean DEFAULT false)
RETURNS TABLE (relation regclass, parent regclass, query text, hint text)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
    SELECT u.relation::regclass, f.parent,
           format('SELECT set_config(''synapse.ddl_mixed'', format(%L, %L, c.%I, %L, ROW(%s), p.%I), true) '
                  'FROM ONLY %s c JOIN %s p ON %s WHERE %s LIMIT 1',
                  'a row of %s with the shard key %L refers to the row %4$s of %3$s with %5$L', u.relation::regclass,
                  f.child_key, f.parent, f.columns, f.parent_key, u.relation::regclass, f.parent, f.p_of_c, f.differ),
           format('Give both rows the same shard key, or drop the constraint %I.', f.name)
      -- Without OFFSET the function could be called for other foreign keys too.
      FROM (TABLE synapse.unpaired OFFSET 0) u, synapse.spell_foreign_key(foreign_key) f
     WHERE event = 'INSERT' AND convalidated AND pg_relation_size(u.relation) > 0
       -- Subtransactions have later ids. So has a very old row, once the ids have wrapped around.
       AND (p_all
            OR EXISTS (SELECT FROM (SELECT xmin FROM pg_constraint WHERE oid = foreign_key
                                    UNION ALL
                                    SELECT unnest(ARRAY[k.xmin, a.xmin])
                                      FROM synapse.kinds k JOIN pg_attribute a ON (attrelid, attnum) = (k.relation, key)
                                     WHERE k.relation IN (conrelid, confrelid)) AS written (id)
                        WHERE age(id) BETWEEN -1000000 AND 0))
    UNION ALL
    SELECT k.relation, k.relation,
           format('SELECT set_config(''synapse.ddl_mixed'', format(%L, %L, c.%I), true) FROM ONLY %s c '
                  'WHERE get_bit(%L::bit(256), %s) = 0 LIMIT 1',
                  'a row of %s with the shard key %L belongs to another cell',
                  k.relation, shard_key, k.relation, serves, shard),
           'Leave such rows out, and insert them through an endpoint afterwards.'
      FROM synapse.present_placement, synapse.all_kinds k
      JOIN synapse.kinds noted USING (relation)
      JOIN pg_attribute a ON (attrelid, attnum) = (k.relation, k.key)
     WHERE NOT p_all AND bit_count(serves) < 256 AND relkind = 'r' AND shard IS NOT NULL
       AND (age(noted.xmin) BETWEEN -1000000 AND 0 OR age(a.xmin) BETWEEN -1000000 AND 0
            OR k.follows AND (SELECT age(xmin) BETWEEN -1000000 AND 0 FROM pg_constraint
                               WHERE oid = synapse.followed_key(k.relation)))
    UNION ALL
    SELECT relation, relation,
           format('SELECT format(%L, %L, c.%I) FROM ONLY %s c WHERE (%s) IS NULL LIMIT 1',
                  'a row of %s refers to %L, which does not exist', relation, shard_key, relation, parent_shard),
           'Delete the row, or give it a parent.'
      FROM synapse.all_kinds WHERE p_all AND relkind = 'r' AND parent_shard IS NOT NULL
    UNION ALL
    SELECT relation, relation,
           format('SELECT set_config(''synapse.ddl_mixed'', %L, true) FROM ONLY %s LIMIT 1',
                  format('%s has rows, and its shard is in another cell', relation), relation),
           format('Move shard %s to main first, or insert the rows through an endpoint afterwards.',
                  synapse.shard_of(tenant::text))
      FROM synapse.present_placement, synapse.kinds
     WHERE NOT p_all AND age(kinds.xmin) BETWEEN -1000000 AND 0
       AND get_bit(serves, synapse.shard_of(tenant::text)) = 0 AND pg_relation_size(relation) > 0
     ORDER BY 1, 3
$$;

-- Such a trigger is deferred and dropped with PostgreSQL's own, and SET CONSTRAINTS finds it by the foreign key's name.
-- Its function is an internal part of it, which no dump has.
CREATE OR REPLACE FUNCTION synapse.tie_to_foreign_keys() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    WITH ours AS (
        SELECT g.oid, g.tgfoid, g.tableoid, b.oid AS beside, b.tgconstraint, b.tgdeferrable, b.tginitdeferred
          FROM pg_trigger g JOIN pg_trigger b ON (g.tgrelid, g.tgname) = (b.tgrelid, ('synapse_shard_' || b.oid)::name)
         WHERE g.tgisinternal AND b.tgconstraint <> 0),
    tied AS (
        INSERT INTO pg_depend
        SELECT class, object, 0, ours.tableoid, whole, 0, kind::"char"
          FROM ours,
               LATERAL (VALUES (ours.tableoid, oid, beside, 'a'), ('pg_proc'::regclass, tgfoid, oid, 'i'))
                   AS tie (class, object, whole, kind)
         WHERE NOT EXISTS (SELECT FROM pg_depend
                            WHERE (classid, objid, refclassid, refobjid) = (class, object, ours.tableoid, whole)
                           OFFSET 0)),
    changed AS (
        UPDATE pg_trigger g
           SET (tgconstraint, tgdeferrable, tginitdeferred) = (o.tgconstraint, o.tgdeferrable, o.tginitdeferred)
          FROM ours o
         WHERE g.oid = o.oid
           AND (g.tgconstraint, g.tgdeferrable, g.tginitdeferred) <> (o.tgconstraint, o.tgdeferrable, o.tginitdeferred)
        RETURNING g.tgrelid)
    -- This makes sessions read the table's triggers again.
    UPDATE pg_attribute SET attnum = attnum WHERE attrelid IN (TABLE changed) AND attname = 'ctid';
END $$;
