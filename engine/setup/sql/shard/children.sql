-- A *child* table lacks the shard key, and follows a foreign key of one column instead (decision 42). Its row has the
-- shard of its parent, and shard 0 if that column is NULL. kinds.sql spells that shard.

-- Why a row has no parent here. Before a deferred check that is no fault.
CREATE OR REPLACE FUNCTION synapse.miss_parent(p_table regclass) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    f pg_constraint := (SELECT it FROM pg_constraint it WHERE oid = synapse.followed_key(p_table));
BEGIN
    IF (SELECT bit_count(serves) = 256 AND stage IS NULL FROM synapse.present_placement) THEN
        RETURN;
    ELSIF f.oid IS NULL THEN
        RAISE feature_not_supported USING
            MESSAGE = format('%s has lost the foreign key by which a new row finds its cell', p_table),
            HINT = (SELECT format('Add a foreign key from %I to a sharded table again.', shard_key)
                      FROM synapse.all_kinds WHERE relation = p_table);
    ELSIF EXISTS (SELECT FROM pg_trigger
                   WHERE (tgrelid, tgconstrrelid, tgenabled) = (p_table, f.confrelid, 'D') AND tgisinternal) THEN
        RAISE foreign_key_violation USING CONSTRAINT = f.conname,
            MESSAGE = format('a row of %s has no parent in %s, and so no cell', p_table, f.confrelid::regclass),
            HINT = 'Insert the parent first, also while triggers are disabled.';
    -- The endpoint has taken the table for an unsharded one, so the foreign key would miss a parent in another cell.
    ELSIF synapse.noted('meanings', NULL) IS NOT NULL AND current_query() ~* '\mcopy\M.*\mfrom\s+stdin\M' THEN
        RAISE feature_not_supported USING
            MESSAGE = format('a row of %s has no parent in this cell, and its COPY cannot reach the others', p_table),
            HINT = 'If this transaction has created or sharded the table, commit that first.';
    END IF;
    PERFORM synapse.note('orphans', 'on');
END $$;

-- What a child's own function gives for a value without a parent. An endpoint looks for the parent elsewhere, unless
-- the value is that of a row. During a move such a row is taken for a stray, and would be hidden.
CREATE OR REPLACE FUNCTION synapse.shard_without_parent(p_is_of_row boolean) RETURNS integer
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF p_is_of_row AND synapse.shard_of_orphans() IS NULL AND synapse.noted('orphans', NULL) IS NOT NULL THEN
        RAISE serialization_failure USING
            MESSAGE = 'shards are moving, and this transaction has written a row before its parent',
            HINT = 'Run it again after the move, or insert the parent first.';
    END IF;
    RETURN CASE WHEN p_is_of_row THEN synapse.shard_of_orphans() END;
END $$;

-- A parent's shard tells that it exists, as the foreign key would.
CREATE OR REPLACE FUNCTION synapse.require_use(p_table oid) RETURNS void
LANGUAGE plpgsql STABLE
AS $$
DECLARE
    v_role pg_catalog.name := coalesce(nullif(pg_catalog.current_setting('role'), 'none'), session_user);
BEGIN
    IF NOT (pg_catalog.has_any_column_privilege(v_role, p_table, 'SELECT, INSERT, UPDATE')
            OR pg_catalog.has_table_privilege(v_role, p_table, 'DELETE')) THEN
        RAISE insufficient_privilege USING
            MESSAGE = pg_catalog.format('permission denied for table %s', p_table::pg_catalog.regclass);
    END IF;
END $$;

-- The beginning of a function that belongs to a table's owner, who could make it run as its caller.
CREATE OR REPLACE FUNCTION synapse.spell_owners_only(p_table oid) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
    SELECT format('IF CURRENT_USER OPERATOR(pg_catalog.<>) (SELECT pg_catalog.pg_get_userbyid(relowner) '
                  'FROM pg_catalog.pg_class c WHERE c.oid OPERATOR(pg_catalog.=) %s::pg_catalog.oid) THEN '
                  'RAISE insufficient_privilege; END IF;', p_table)
$$;

-- Gives a child two functions. Both run as its owner, because planning runs that role's functions. One is its guard.
-- Endpoints call the other, which gives the shard for a value of the column.
CREATE OR REPLACE FUNCTION synapse.write_child(k synapse.all_kinds) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET check_function_bodies = off
AS $$
DECLARE
    v_owner regrole := (SELECT relowner FROM pg_class WHERE oid = k.relation);
    v_shard text := format(
        '#variable_conflict use_column BEGIN %s PERFORM synapse.require_use(%s); '
        'RETURN coalesce((SELECT %s FROM (SELECT $1) AS c (%I)), synapse.shard_without_parent($2)); END',
        synapse.spell_owners_only(k.relation), k.relation::oid, coalesce(k.parent_shard, 'NULL::integer'),
        k.shard_key);
    v_guard text := format(
        '#variable_conflict use_column /* %s */ DECLARE c record; v_old integer; v_new integer; BEGIN '
        'IF tg_level = ''STATEMENT'' THEN RETURN NULL; END IF; '
        'IF tg_op <> ''INSERT'' THEN c := old; v_old := %2$s; '
        'PERFORM synapse.may_write(v_old) WHERE v_old IS NOT NULL; END IF; '
        'IF tg_op = ''DELETE'' OR tg_op = ''UPDATE'' AND new.%3$I IS NOT DISTINCT FROM old.%3$I THEN RETURN NULL; '
        'END IF; c := new; v_new := %4$s; '
        'IF tg_op = ''UPDATE'' THEN PERFORM set_config(''synapse.ddl_same_shard'', (v_new = v_old)::text, true); '
        'ELSIF v_new IS NULL THEN PERFORM synapse.miss_parent(tg_relid); '
        'ELSE PERFORM synapse.may_write(v_new); END IF; RETURN NULL; END',
        md5(concat_ws(' ', k.form, v_owner::oid, v_shard)), coalesce(k.parent_shard, 'NULL'), k.shard_key,
        CASE WHEN synapse.followed_key(k.relation) IS NULL THEN 'NULL' ELSE coalesce(k.parent_shard, 'NULL') END);
BEGIN
    IF v_guard = (SELECT prosrc FROM pg_proc WHERE (proname, pronamespace) = (k.guard, 'synapse'::regnamespace)) THEN
        RETURN;
    END IF;
    EXECUTE format('CREATE OR REPLACE FUNCTION synapse.%1$s() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER '
                   'SET search_path = pg_catalog, pg_temp SET row_security = off AS %2$L; '
                   'CREATE OR REPLACE FUNCTION synapse.%1$s_shard(%3$s, boolean) RETURNS integer '
                   'LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp '
                   'SET row_security = off AS %4$L; '
                   'REVOKE ALL ON FUNCTION synapse.%1$s FROM PUBLIC; '
                   'GRANT EXECUTE ON FUNCTION synapse.%1$s_shard TO PUBLIC; '
                   'ALTER FUNCTION synapse.%1$s OWNER TO %5$s; ALTER FUNCTION synapse.%1$s_shard OWNER TO %5$s',
                   k.guard, v_guard, k.key_type, v_shard, v_owner);
END $$;

-- For synapse.shard_triggers. The guard comes before the trigger for a changed key, and tells it whether the shard has
-- stayed. A partitioned table has one only so that its functions go with it.
DO $$ BEGIN PERFORM synapse.define_view('synapse.child_triggers', $view$
    SELECT relation::oid, ('!' || guard)::name AS name,
           CASE relkind WHEN 'r' THEN 'AFTER INSERT OR UPDATE OR DELETE' ELSE 'BEFORE TRUNCATE' END AS moment,
           NULL::text AS condition, guard AS function, '' AS argument
      FROM synapse.all_kinds WHERE guard IS NOT NULL
$view$); END $$;

-- A table that gets a foreign key to a sharded one is sharded with it: by its column for that table's shard key if it
-- has one, and otherwise as a child. Until the commit a better foreign key may come, or the owner's own choice.
CREATE OR REPLACE FUNCTION synapse.shard_referring_tables(p_tables oid[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_chosen oid[] := synapse.noted('chosen', '{}');
    v_kinds  jsonb;
BEGIN
    SELECT jsonb_agg(jsonb_build_object('table', it.relation, 'kind', 'sharded',
                                        CASE WHEN is_child THEN 'follows' ELSE 'shard_key' END, attname))
      INTO v_kinds
      FROM (SELECT DISTINCT ON (conrelid) conrelid::regclass AS relation, a.attname, own.rank = 3 AS is_child
              FROM pg_constraint
              JOIN synapse.all_kinds p ON p.relation = confrelid AND p.key_type IS NOT NULL AND confrelid <> conrelid
              JOIN synapse.schema_tables t ON t.relation = conrelid
             CROSS JOIN LATERAL (
                            SELECT 1, conkey[array_position(confkey, p.key)] WHERE NOT p.follows
                            UNION ALL
                            SELECT 2, attnum FROM pg_attribute
                             WHERE (attrelid, attname) = (conrelid, p.shard_key) AND NOT p.follows
                               AND p.key <> ALL (confkey) AND attname <> 'id'
                               AND synapse.key_type_of(attrelid, attnum) = p.key_type
                            UNION ALL
                            SELECT 3, conkey[1] WHERE cardinality(conkey) = 1) AS own (rank, number)
              JOIN pg_attribute a ON (a.attrelid, a.attnum) = (conrelid, number)
             WHERE contype = 'f' AND conparentid = 0 AND conrelid = ANY (p_tables)
               AND (to_jsonb(pg_constraint) -> 'conenforced') IS DISTINCT FROM 'false'
               AND age(pg_constraint.xmin) BETWEEN -1000000 AND 0 AND NOT synapse.is_local_schema(t.schema)
               AND synapse.key_type_of(a.attrelid, a.attnum) IS NOT NULL
               AND (conrelid = ANY (v_chosen) OR NOT EXISTS (SELECT FROM synapse.kinds WHERE relation = conrelid))
             ORDER BY conrelid, a.attnotnull DESC, own.rank, confdeltype <> 'c', a.attnum) AS it
      LEFT JOIN synapse.all_kinds k USING (relation)
     WHERE (k.shard_key, k.follows) IS DISTINCT FROM (attname, is_child);
    IF v_kinds IS NOT NULL THEN
        PERFORM synapse.refuse_during_move() WHERE synapse.ddl_way() <> 'replay';
        PERFORM synapse.write_kinds(v_kinds), synapse.note('meanings', synapse.noted('meanings', 'names')),
                synapse.note('chosen', (v_chosen || ARRAY(SELECT synapse.tables_of(v_kinds)))::text),
                synapse.require_new_nodes(true);
    END IF;
END $$;

-- Version 0.2.0 takes no child, and no table with a NULL in its shard key or without a key. By this table among those
-- of a request, the daemon knows to ask all nodes.
CREATE OR REPLACE FUNCTION synapse.require_new_nodes(p_is_sure boolean) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF synapse.ddl_way() = 'replicate'
       AND (p_is_sure OR EXISTS (
           SELECT FROM synapse.kinds k JOIN pg_class c ON c.oid = relation
             LEFT JOIN pg_attribute a ON (attrelid, attnum) = (relation, key)
            WHERE CASE WHEN least(age(k.xmin), age(c.xmin), age(a.xmin)) BETWEEN -1000000 AND 0
                       THEN follows OR NOT attnotnull OR relkind = 'r' AND NOT synapse.has_key(relation) END)) THEN
        PERFORM synapse.ask(ARRAY['synapse.changed_keys'::regclass::oid], '{}', '{}');
    END IF;
END $$;

-- A load into a child offers each row to all cells, and each takes those whose parents it has. Sums of the rows'
-- digests then show the endpoint whether each was taken once.
CREATE OR REPLACE FUNCTION synapse.takes_row(p_shards bit, p_shard integer, p_value text) RETURNS boolean
LANGUAGE plpgsql
AS $$
DECLARE
    v_sums   pg_catalog.numeric[] := coalesce(nullif(pg_catalog.current_setting('synapse.ddl_offered', true), ''),
                                              '{0,0}');
    v_digest pg_catalog.numeric := pg_catalog.hashtextextended(pg_catalog.concat('', p_value), 1);
    v_takes  boolean := pg_catalog.get_bit(p_shards, p_shard)::boolean IS TRUE;
BEGIN
    v_sums[1] := pg_catalog.numeric_add(v_sums[1], v_digest);
    IF v_takes THEN
        v_sums[2] := pg_catalog.numeric_add(v_sums[2], v_digest);
    END IF;
    RETURN pg_catalog.set_config('synapse.ddl_offered', v_sums::pg_catalog.text, true) IS NOT NULL AND v_takes;
END $$;

CREATE OR REPLACE FUNCTION synapse.take_sums(OUT offered numeric, OUT taken numeric)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    SELECT it[1], it[2] INTO offered, taken FROM CAST(synapse.noted('offered', '{0,0}') AS numeric[]) AS it;
    PERFORM synapse.note('offered', NULL);
END $$;
