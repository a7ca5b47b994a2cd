-- The unique keys whose equal values can lie in two cells (decision 40). Each gets a trigger that claims new values,
-- and a function by which other cells look for them. claims.sql has what these call, and what calls them.

-- `is_old`: version 0.2.0 has accepted the key, because its values are not given twice as a rule. `drawn`: the column
-- that a server fills so. `columns`: all that the index reads.
DO $$ BEGIN PERFORM synapse.define_view('synapse.checked_keys', $view$
    WITH drawn AS MATERIALIZED (
        SELECT attrelid, attnum, attname, attnotnull
          FROM synapse.kinds JOIN pg_catalog.pg_attribute ON attrelid = relation
          LEFT JOIN pg_catalog.pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
         WHERE attidentity <> '' OR adbin::text LIKE '%:funcid 1574 %'
            OR atttypid = 'uuid'::regtype
               AND substring(adbin::text, '^\{FUNCEXPR :funcid (\d+)')::oid
                   IN (SELECT oid FROM pg_catalog.pg_proc WHERE provolatile = 'v' AND pronargs = 0)),
    ids AS (
        SELECT attrelid, attnum FROM drawn WHERE attnotnull
        EXCEPT SELECT conrelid, pg_catalog.unnest(conkey) FROM pg_catalog.pg_constraint WHERE contype = 'f')
    SELECT *, ('synapse_shard_key_' || pg_catalog.left(pg_catalog.md5(pg_catalog.concat_ws(
                  ' ', relation, index_name, is_old, drawn IS NULL)), 16))::name AS name
      FROM (SELECT relation::oid, root::oid, k.relkind, shard, indexrelid AS index, x.relname AS index_name, is_old,
                   CASE WHEN is_id AND relation = root THEN indkey[0]
                        WHEN is_old THEN (SELECT pg_catalog.min(d.attnum)
                                            FROM drawn d JOIN pg_catalog.pg_attribute a USING (attname)
                                           WHERE (d.attrelid, a.attrelid) = (root, relation)
                                             AND a.attnum = ANY (indkey[:indnkeyatts - 1])) END AS drawn,
                   ARRAY(SELECT attname FROM pg_catalog.pg_attribute
                          WHERE attrelid = relation AND attnum > 0
                            AND (attnum = ANY (indkey[:indnkeyatts - 1])
                                 OR pg_catalog.concat(indexprs, indpred) ~ (':varattno (0|' || attnum || ') '))
                            AND NOT attisdropped
                          ORDER BY attnum) AS columns
              FROM synapse.all_kinds k
              JOIN pg_catalog.pg_index ON indrelid = relation
              JOIN pg_catalog.pg_class x ON x.oid = indexrelid,
                   -- Most tables have such an id, and each schema change looks at all of them.
                   LATERAL (SELECT indnkeyatts = 1 AND indkey[0] <> key AND (indrelid, indkey[0]) IN (TABLE ids))
                       AS plain (is_id),
                   LATERAL (SELECT is_id OR synapse.holds_in_all_cells(indexrelid, key, true)) AS its (is_old)
             WHERE CASE WHEN key_type IS NOT NULL AND NOT per_cell AND indisunique AND indimmediate
                             AND NOT indisexclusion AND (indisvalid OR k.relkind = 'p')
                        THEN (is_id OR NOT synapse.holds_in_all_cells(indexrelid, key, false))
                             AND NOT (EXISTS (SELECT FROM pg_catalog.pg_description
                                               WHERE objoid >= 16384 AND description ~ 'synapse: per cell')
                                      AND synapse.is_per_cell(indexrelid)) END) AS keys
$view$); END $$;

-- For synapse.shard_triggers. An endpoint says which keys a statement has to claim. These triggers fire in each
-- replication role, as an index does, and leave out the rows of the daemon.
DO $$ BEGIN PERFORM synapse.define_view('synapse.key_triggers', $view$
    SELECT relation, name, 'AFTER INSERT OR UPDATE' AS moment,
           CASE WHEN drawn IS NOT NULL THEN 'current_setting(''synapse.ddl_claims'', true) = ''all'''
                WHEN is_old THEN 'current_setting(''synapse.ddl_claims'', true) <> '''''
                ELSE 'current_setting(''session_replication_role'') <> ''replica'' '
                     'OR current_setting(''synapse.ddl_claims'', true) <> ''''' END AS condition,
           name AS function, pg_catalog.md5(index_name) COLLATE "default" AS argument
      FROM synapse.checked_keys WHERE relkind = 'r'
    UNION ALL
    SELECT relation, ('synapse_shard_deleted_' || attnum)::name, 'AFTER DELETE',
           pg_catalog.format('current_setting(''transaction_isolation'') = ''repeatable read'' '
                             'AND synapse.note_deleted(%L, old.%I)', relation, attname),
           'refuse_new_key', atttypid::text
      FROM synapse.id_columns JOIN pg_catalog.pg_attribute USING (attnum, attname)
      JOIN pg_catalog.pg_class c ON c.oid = relation
     WHERE attrelid = relation AND relkind = 'r'
$view$); END $$;

-- The parts of queries about an index. `computed` names the key's values for a row of the table, and `parsed` for the
-- JSON array `it`. The others use these names. The digest is the same in all cells. It leaves out a type
-- without a hash function, and one whose hash may depend on its OIDs.
CREATE OR REPLACE FUNCTION synapse.spell_key(p_index oid, OUT computed text, OUT parsed text, OUT texts text,
                                             OUT digest text, OUT same text, OUT applies text, OUT counts text)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
SET enable_nestloop = on SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off
SET DateStyle = ISO SET IntervalStyle = iso_8601 SET extra_float_digits = 3 SET standard_conforming_strings = on
AS $$
DECLARE
    x       pg_index := (SELECT it FROM pg_index it WHERE indexrelid = p_index);
    v_nulls boolean := (to_jsonb(x) -> 'indnullsnotdistinct') = 'true' IS TRUE;
    v_cast  text;
    t       pg_type;
    c       record;
BEGIN
    digest := quote_literal(p_index::regclass) || '::text';
    FOR c IN SELECT i + 1 AS at, coalesce(a.atttypid, own.atttypid) AS type, oprnamespace::regnamespace, oprname,
                    coalesce(quote_ident(a.attname), pg_get_indexdef(p_index, i + 1, false)) AS value,
                    ' COLLATE ' || nullif(x.indcollation[i], 0)::regcollation AS collation
               FROM generate_series(0, x.indnkeyatts - 1) AS i
               JOIN pg_attribute own ON (own.attrelid, own.attnum) = (p_index, i + 1)
               LEFT JOIN pg_attribute a ON (a.attrelid, a.attnum) = (x.indrelid, x.indkey[i])
               JOIN pg_opclass l ON l.oid = x.indclass[i]
               JOIN pg_amop
                 ON (amopfamily, amoplefttype, amoprighttype, amopstrategy) = (opcfamily, opcintype, opcintype, 3)
               JOIN pg_operator o ON o.oid = amopopr
              ORDER BY i
    LOOP
        SELECT * INTO t FROM pg_type WHERE oid = c.type;
        WHILE t.typtype = 'd' LOOP
            SELECT * INTO t FROM pg_type WHERE oid = t.typbasetype;
        END LOOP;
        v_cast := concat('::', CASE t.typname WHEN 'cstring' THEN 'name' ELSE format_type(t.oid, -1) END, c.collation);
        computed := concat_ws(', ', computed, format('(%s)%s AS synapse_v%s', c.value, v_cast, c.at));
        parsed := concat_ws(', ', parsed, format('(it ->> %s)%s AS synapse_v%s', c.at - 1, v_cast, c.at));
        texts := concat_ws(', ', texts, format('synapse.exact_text(synapse_v%s)', c.at));
        counts := concat_ws(', ', counts, 'synapse_v' || c.at);
        same := concat_ws(' AND ', same, format(
            '(%2$s OPERATOR(%3$s.%4$s) synapse_v%5$s'
            || CASE WHEN v_nulls THEN ' OR (%1$s) IS NULL AND synapse_v%5$s IS NULL)' ELSE ')' END,
            c.value, format('((%s)%s)', c.value, v_cast), c.oprnamespace, c.oprname, c.at));
        BEGIN
            EXECUTE format('SELECT hash_record_extended(ROW(NULL%s), 0)', v_cast);
            IF t.oid < 16384 OR t.typtype = 'b' AND t.typelem = 0 THEN
                digest := digest || ', synapse_v' || c.at;
            END IF;
        EXCEPTION WHEN undefined_function THEN
            -- The writers of this key then wait for each other more often.
        END;
    END LOOP;
    digest := format('hash_record_extended(ROW(%s), 0)', digest);
    applies := coalesce(pg_get_expr(x.indpred, x.indrelid), 'true');
    counts := CASE WHEN v_nulls THEN 'true' ELSE format('num_nulls(%s) = 0', counts) END;
END $$;

-- The trigger's function runs as the writing role, as the expressions of the index do. The other one runs as the
-- table's owner, because planning runs that role's functions. It gives the shard of a row that has one of some values,
-- or else the values of all rows.
CREATE OR REPLACE FUNCTION synapse.write_key(k synapse.checked_keys) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET check_function_bodies = off
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_nestloop = on
AS $$
DECLARE
    s        record := synapse.spell_key(k.index);
    v_owner  regrole := (SELECT relowner FROM pg_class WHERE oid = k.relation);
    v_old    text := (SELECT string_agg(format('old.%I', it), ', ') FROM unnest(k.columns) AS it);
    v_new    text := (SELECT string_agg(format('new.%I', it), ', ') FROM unnest(k.columns) AS it);
    v_given  text := format('(SELECT n, %s FROM jsonb_array_elements($1) WITH ORDINALITY AS p (it, n)) AS v', s.parsed);
    v_finder text := format(
        '#variable_conflict use_column BEGIN %1$s '
        'IF $1 IS NULL THEN RETURN QUERY SELECT 0::int8, 0, ARRAY[%3$s] '
        'FROM (SELECT %4$s FROM ONLY %2$s c WHERE %5$s) AS v WHERE %6$s; '
        'ELSE RETURN QUERY SELECT n, shard, NULL::text[] FROM %7$s, LATERAL (SELECT %8$s FROM ONLY %2$s c '
        'WHERE %9$s AND (%5$s) OFFSET 0) AS found (shard) WHERE get_bit($2, shard) = 1 LIMIT 1; END IF; END',
        synapse.spell_owners_only(k.relation), k.relation::regclass, s.texts, s.computed, s.applies, s.counts, v_given,
        k.shard, s.same);
    v_id     text := CASE WHEN k.drawn IS NOT NULL
                          THEN ' ids of ' || (synapse.id_of_key(k.relation, k.index_name)).sequence || ' ' END;
    v_before text := (SELECT prosrc FROM pg_trigger JOIN pg_proc p ON p.oid = tgfoid
                       WHERE tgrelid = k.relation AND starts_with(tgname, 'synapse_shard_key_')
                         AND tgargs = textsend(md5(k.index_name)) || '\x00'::bytea LIMIT 1);
    v_claim  text := format(
        '#variable_conflict use_column /* %s */ BEGIN IF tg_op = ''UPDATE'' AND record_image_eq(ROW(%s), ROW(%s)) THEN '
        'RETURN NULL; END IF; PERFORM synapse.claim(tg_relid, %L, %L, tg_op = ''INSERT'', %L, %s, '
        'ARRAY[%s], CASE WHEN current_user <> session_user OR current_setting(''role'') <> ''none'' THEN '
        '(SELECT permit FROM synapse.claim_permits WHERE relation = tg_relid) END) '
        'FROM (SELECT %s FROM (SELECT %3$s) AS %10$I WHERE %s OFFSET 0) AS v WHERE %s; RETURN NULL; END',
        md5(concat_ws(' ', k.index, v_owner::oid, v_finder)) || concat(v_id), v_old, v_new, k.index_name, k.is_old,
        v_id IS NOT NULL, s.digest, s.texts, s.computed, (SELECT relname FROM pg_class WHERE oid = k.relation),
        s.applies, s.counts);
BEGIN
    IF v_claim = (SELECT prosrc FROM pg_proc WHERE (proname, pronamespace) = (k.name, 'synapse'::regnamespace)) THEN
        RETURN;
    END IF;
    EXECUTE format('CREATE OR REPLACE FUNCTION synapse.%1$s() RETURNS trigger LANGUAGE plpgsql '
                   'SET search_path = pg_catalog, pg_temp AS %2$L; '
                   'CREATE OR REPLACE FUNCTION synapse.%1$s_finder(jsonb, bit) '
                   'RETURNS TABLE (synapse_at bigint, synapse_shard integer, synapse_values text[]) '
                   'LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp '
                   'SET row_security = off SET jit = off SET enable_seqscan = off SET enable_nestloop = on '
                   'SET plan_cache_mode = force_generic_plan AS %3$L; '
                   'REVOKE ALL ON FUNCTION synapse.%1$s, synapse.%1$s_finder FROM PUBLIC; '
                   'ALTER FUNCTION synapse.%1$s_finder OWNER TO %4$s',
                   k.name, v_claim, v_finder, v_owner);
    -- The rows that are there already may meet those of other cells, or a sequence that is new to the key.
    -- Subtransactions have later ids.
    IF synapse.ddl_way() <> 'replay' AND synapse.other_cells() <> '{}' AND pg_relation_size(k.relation) > 0
       AND (strpos(v_before, v_id) = 0
            OR EXISTS (SELECT FROM pg_index x, synapse.kinds n
                        WHERE (indexrelid, relation) = (k.index, k.relation::regclass)
                          AND (age(x.xmin) BETWEEN -1000000 AND 0 OR age(n.xmin) BETWEEN -1000000 AND 0))) THEN
        PERFORM synapse.queue_claim(k.relation, k.index_name, false, v_id IS NOT NULL, true, NULL, NULL);
    END IF;
END $$;
