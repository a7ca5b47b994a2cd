-- The server's side of a statement in several cells (decision 33). shard/planner has the texts that call these.

-- What a snapshot shows of shards and commits: `Snapshot` in shard/map.
-- This function leaves the lock by which a move finds its readers.
CREATE OR REPLACE FUNCTION synapse.snapshot() RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF current_setting('synapse.ddl_meanings', true) <> '' THEN
        PERFORM synapse.enter('{}') WHERE synapse.noted('plans_anew', NULL) IS NULL;
    END IF;
    RETURN (SELECT concat_ws('|', version, serves,
                             CASE stage WHEN 'closed' THEN serves & ~moving ELSE serves END, serves | moving,
                             (SELECT coalesce(string_agg(cell || ' ' || digest, ' '), '') FROM synapse.digests),
                             coalesce((SELECT array_to_string(others, ' ') FROM synapse.cells), ''))
              FROM synapse.present_placement LIMIT 1);
END $$;

-- Like lock_shard(), for all shards that the cell writes. It returns a snapshot in which only locked shards take
-- writes. It does not lock during a switch, which it would hold up.
CREATE OR REPLACE FUNCTION synapse.lock_served() RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_locks  boolean := NOT EXISTS (SELECT FROM synapse.placement WHERE stage = 'closed');
    v_locked bit(256) := coalesce(nullif(current_setting(synapse.writable_setting(), true), ''), '0')::bit(256);
    v_seen   text[];
BEGIN
    PERFORM pg_advisory_xact_lock_shared({lock any_departure});
    PERFORM pg_advisory_xact_lock_shared({lock all_shards}) WHERE v_locks;
    v_seen := string_to_array(synapse.snapshot(), '|');
    IF v_seen[1]::bigint < pg_sequence_last_value('synapse.drained') THEN
        RAISE serialization_failure USING MESSAGE = 'shards have moved since this transaction took its snapshot',
            HINT = 'Retry the transaction.';
    END IF;
    v_seen[3] := set_config(synapse.writable_setting(),
                            CASE WHEN v_locks THEN v_locked | v_seen[3]::bit(256) ELSE v_locked END::text, true);
    RETURN array_to_string(v_seen, '|');
END $$;

CREATE OR REPLACE FUNCTION synapse.served() RETURNS bit
LANGUAGE plpgsql STABLE PARALLEL SAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ BEGIN RETURN (SELECT serves FROM synapse.present_placement LIMIT 1); END $$;

CREATE OR REPLACE FUNCTION synapse.refuse_strays() RETURNS boolean
LANGUAGE plpgsql PARALLEL RESTRICTED
AS $$
BEGIN
    RAISE serialization_failure USING
        MESSAGE = 'shards are moving, and this statement cannot tell their rows from the others',
        DETAIL = 'It reads a view that hides the shard key, or has WHEN NOT MATCHED BY SOURCE.',
        HINT = 'Run it again after the move.';
END $$;

CREATE OR REPLACE FUNCTION synapse.refuse_rows(p_tables text, p_limit bigint) RETURNS boolean
LANGUAGE plpgsql PARALLEL RESTRICTED SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RAISE program_limit_exceeded USING
        MESSAGE = format('the statement would gather more than %s of rows of %s',
                         pg_size_pretty(p_limit), coalesce(nullif(p_tables, ''), 'a subquery')),
        HINT = 'Filter these rows, join on shard keys, or raise [endpoint] gather-limit. EXPLAIN says why they travel.';
END $$;

-- A text that any session reads as the same value.
CREATE OR REPLACE FUNCTION synapse.exact_text(p_value anyelement) RETURNS text
LANGUAGE plpgsql STABLE STRICT PARALLEL RESTRICTED
SET search_path = pg_catalog, pg_temp SET extra_float_digits = 3 SET datestyle = ISO SET intervalstyle = iso_8601
AS $$ BEGIN RETURN concat(p_value); END $$;

-- The rows of an earlier stage. A parallel plan could compute a later stage first.
CREATE OR REPLACE FUNCTION synapse.rows_of(p_setting text) RETURNS text
LANGUAGE plpgsql STABLE PARALLEL UNSAFE
AS $$ BEGIN RETURN pg_catalog.current_setting(p_setting); END $$;

-- Arrays have no statistics, so the planner takes a few conditions to leave one row, and joins large fragments by a
-- nested loop. It is called before and after a statement is planned. Up to version 17 a nested loop that is needed all
-- the same would turn JIT on.
CREATE OR REPLACE FUNCTION synapse.plan_for_rows(p_begins boolean) RETURNS void
LANGUAGE plpgsql
AS $$
DECLARE
    v_name pg_catalog.text;
BEGIN
    FOREACH v_name IN ARRAY '{enable_nestloop, jit}'::pg_catalog.text[] LOOP
        IF p_begins THEN
            PERFORM pg_catalog.set_config(pg_catalog.concat('synapse.had_', v_name),
                                          pg_catalog.current_setting(v_name), true);
        END IF;
        PERFORM pg_catalog.set_config(
                    v_name,
                    CASE WHEN p_begins THEN 'off'
                         ELSE pg_catalog.current_setting(pg_catalog.concat('synapse.had_', v_name)) END,
                    true);
    END LOOP;
END $$;

-- How a column of a fragment travels: `Form` in shard/planner. Only the type of the argument counts.
CREATE OR REPLACE FUNCTION synapse.form_of(p_column anyelement) RETURNS json
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_own       oid := pg_typeof(p_column);
    v_collation text;
    t           pg_type;
BEGIN
    SELECT * INTO t FROM pg_type WHERE oid = v_own;
    WHILE t.typtype = 'd' LOOP
        SELECT * INTO t FROM pg_type WHERE oid = t.typbasetype;
    END LOOP;
    IF t.typcollation <> 0 THEN
        v_collation := pg_collation_for(p_column);
    END IF;
    RETURN json_build_object(
        'number', t.oid::bigint, 'name', format_type(v_own, -1),
        'is_domain', v_own <> t.oid, 'is_pseudo', t.typtype = 'p',
        'element', CASE WHEN t.typarray <> 0 AND t.typcategory <> 'A' AND t.typdelim = ','
                        THEN format_type(t.oid, -1) END,
        'collation', CASE WHEN v_own <> t.oid OR v_collation::regcollation <> t.typcollation THEN v_collation END,
        'is_plain', t.oid < 16384
                    AND NOT EXISTS (SELECT FROM pg_collation
                                     WHERE oid = v_collation::regcollation AND NOT collisdeterministic));
END $$;

-- A value of a MERGE's source that is compared with a text key.
-- The value must equal no key with other bytes: that could be in another cell.
CREATE OR REPLACE FUNCTION synapse.compared_text(p_value anyelement) RETURNS text
LANGUAGE plpgsql STABLE STRICT SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_form json;
BEGIN
    IF (CASE WHEN pg_typeof(p_value) IN ('text', 'varchar') THEN pg_collation_for(p_value) = '"default"' END) THEN
        RETURN p_value;
    END IF;
    v_form := synapse.form_of(p_value);
    IF (v_form ->> 'number')::oid = 'bpchar'::regtype OR NOT (v_form ->> 'is_plain')::boolean THEN
        RAISE feature_not_supported USING
            MESSAGE = 'the MERGE inserts, and a value of its source could equal shard keys of several cells',
            DETAIL = concat_ws(' COLLATE ', 'The shard key is compared with ' || (v_form ->> 'name'),
                               v_form ->> 'collation')
                     || '.',
            HINT = 'Cast that column to text in the source, with COLLATE "default".';
    END IF;
    RETURN p_value::text;
END $$;

CREATE OR REPLACE FUNCTION synapse.first_value(anyelement, anyelement) RETURNS anyelement
LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE AS 'SELECT $1';
CREATE OR REPLACE AGGREGATE synapse.any_value(anyelement) (SFUNC = synapse.first_value, STYPE = anyelement);

-- When the transaction began in its first cell. An endpoint sets that in the others, in seconds since 1970.
CREATE OR REPLACE FUNCTION synapse.now() RETURNS timestamptz
LANGUAGE plpgsql STABLE PARALLEL SAFE
AS $$
BEGIN
    RETURN coalesce('epoch'::pg_catalog.timestamptz
                    OPERATOR(pg_catalog.+) (nullif(pg_catalog.current_setting('synapse.began', true), '')
                                            OPERATOR(pg_catalog.||) ' s')::pg_catalog.interval,
                    pg_catalog.now());
END $$;

DO $$
DECLARE
    f record;
BEGIN
    FOR f IN SELECT *
               FROM (VALUES ('transaction_timestamp', 'timestamptz'), ('current_timestamp', 'timestamptz'),
                            ('localtimestamp', 'timestamp'), ('current_date', 'date'),
                            ('current_time', 'timetz'), ('localtime', 'time')) AS v (name, type) LOOP
        EXECUTE pg_catalog.format('CREATE OR REPLACE FUNCTION synapse.%1$I() RETURNS pg_catalog.%2$I '
                                  'LANGUAGE sql STABLE PARALLEL SAFE RETURN synapse.now()::pg_catalog.%2$I',
                                  f.name, f.type);
    END LOOP;
END $$;

-- What a divided INSERT gets in place of 'now' and statement_timestamp(). p_statement has a parameter for each such
-- word, and p_types is 0 where a type is unknown. are_times has a 1 for each parameter that takes a time.
CREATE OR REPLACE FUNCTION synapse.moments(p_statement text, p_types oid[],
                                           OUT of_transaction text, OUT of_statement text, OUT are_times text)
LANGUAGE plpgsql
AS $$
DECLARE
    v_form  CONSTANT text := 'YYYY-MM-DD HH24:MI:SS.USOF';
    v_types text := (SELECT pg_catalog.string_agg(coalesce(nullif(type, 0::oid)::regtype, 'unknown')::text, ', '
                                                  ORDER BY at)
                       FROM pg_catalog.unnest(p_types) WITH ORDINALITY AS given (type, at));
BEGIN
    of_transaction := pg_catalog.to_char(synapse.now(), v_form);
    of_statement := pg_catalog.to_char(pg_catalog.statement_timestamp(), v_form);
    are_times := '';
    IF v_types IS NULL THEN
        RETURN;
    END IF;
    -- A cancel can leave it behind.
    IF EXISTS (SELECT FROM pg_catalog.pg_prepared_statements WHERE name OPERATOR(pg_catalog.=) 'synapse_moments') THEN
        EXECUTE 'DEALLOCATE synapse_moments';
    END IF;
    EXECUTE pg_catalog.format('PREPARE synapse_moments (%s) AS %s', v_types, p_statement);
    SELECT pg_catalog.string_agg((coalesce(e.typcategory, t.typcategory)
                                  OPERATOR(pg_catalog.=) ANY (ARRAY['D', 'R']::"char"[]))::integer::text, ''
                                 ORDER BY at)
      INTO are_times
      FROM pg_catalog.pg_prepared_statements
     CROSS JOIN pg_catalog.unnest(parameter_types) WITH ORDINALITY AS found (type, at)
      JOIN pg_catalog.pg_type t ON t.oid OPERATOR(pg_catalog.=) type::oid
      LEFT JOIN pg_catalog.pg_type e ON e.oid OPERATOR(pg_catalog.=) t.typelem
     WHERE name OPERATOR(pg_catalog.=) 'synapse_moments';
    EXECUTE 'DEALLOCATE synapse_moments';
EXCEPTION WHEN syntax_error_or_access_rule_violation THEN
    RAISE feature_not_supported USING
        MESSAGE = 'the INSERT has rows of several cells, and a ''now'' that may be a time or a text',
        DETAIL = SQLERRM, HINT = 'Write now(), or cast the word to its type.';
END $$;

-- to_regclass would ask for a right on the schema.
CREATE OR REPLACE FUNCTION synapse.relation_named(p_schema name, p_name name) RETURNS regclass
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN (SELECT c.oid
              FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
             WHERE (relname, nspname) = (p_name, p_schema));
END $$;

-- Whether a role sees the same rows by a view's text as by its name.
CREATE OR REPLACE FUNCTION synapse.is_transparent(p_view pg_catalog.pg_class, p_role name) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN has_table_privilege(p_role, p_view.oid, 'SELECT')
           AND (pg_get_userbyid(p_view.relowner) = p_role
                OR EXISTS (SELECT FROM pg_options_to_table(p_view.reloptions)
                            WHERE CASE option_name WHEN 'security_invoker' THEN option_value::boolean END)
                OR NOT EXISTS (
                    SELECT FROM pg_rewrite r
                      JOIN pg_depend d ON (d.classid, d.objid) = (r.tableoid, r.oid)
                      JOIN pg_class c ON (d.refclassid, d.refobjid) = (c.tableoid, c.oid)
                     WHERE ev_class = p_view.oid AND ev_type = '1' AND c.oid <> ev_class AND c.relkind NOT IN ('c', 'S')
                       AND NOT (has_table_privilege(p_role, c.oid, 'SELECT')
                                AND has_table_privilege(p_view.relowner, c.oid, 'SELECT')
                                AND has_schema_privilege(p_role, c.relnamespace, 'USAGE') AND NOT c.relrowsecurity)));
END $$;

-- What names mean: `Facts` in shard/planner. The client's session has resolved the relations.
-- Any role can read all this in the catalogue.
CREATE OR REPLACE FUNCTION synapse.meanings(p_relations regclass[], p_functions name[], p_prepared text, p_role name)
RETURNS json
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
SET jit = off SET extra_float_digits = 3 SET datestyle = ISO SET intervalstyle = iso_8601
AS $$
DECLARE
    v_all  jsonb := '[]';
    v_anew boolean := current_setting('synapse.ddl_meanings', true) <> '' IS TRUE;
    v_kind jsonb;
    v_oid  oid;
    v_key  smallint[];
    c      pg_class;
BEGIN
    FOREACH v_oid IN ARRAY p_relations LOOP
        SELECT * INTO c FROM pg_class WHERE oid = v_oid;
        SELECT CASE WHEN tenant IS NOT NULL
                    THEN jsonb_build_object('kind', 'tenant', 'shard', synapse.shard_of(tenant::text))
                    -- An endpoint of version 0.2.0 must not take such a table for one that it knows.
                    ELSE jsonb_build_object('kind',
                                            CASE WHEN follows OR is_nullable THEN 'loosely_sharded' ELSE kind END,
                                            'key', shard_key, 'is_nullable', is_nullable IS TRUE, 'guard', guard,
                                            'key_type', replace(initcap(key_type), 'Bigint', 'Integer')) END
          INTO v_kind
          FROM synapse.all_kinds WHERE relation = v_oid;
        IF c.oid < 16384 OR c.relnamespace = 'synapse'::regnamespace THEN
            v_kind := '{"kind": "catalog"}';
        ELSIF c.relkind = 'v' THEN
            v_kind := jsonb_build_object('kind', 'view', 'text', pg_get_viewdef(v_oid),
                                         'is_transparent', synapse.is_transparent(c, p_role));
        ELSIF c.relkind = 'm' AND 'stage_rows' = ANY (p_functions) THEN
            v_kind := jsonb_build_object('kind', 'main', 'query', pg_get_viewdef(v_oid),
                                         'is_own', pg_get_userbyid(c.relowner) = p_role);
        END IF;
        IF v_anew AND c.oid >= 16384 THEN
            v_kind := coalesce(v_kind, '{"kind": "main"}') || synapse.code_of(v_oid, p_role);
        END IF;
        v_key := NULL;
        IF c.relhasindex AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = v_oid AND indisprimary) THEN
            SELECT indkey[:indnkeyatts - 1] INTO v_key
              FROM pg_index
             WHERE indexrelid = (SELECT synapse.unique_key(v_oid));
        END IF;
        v_all := v_all || jsonb_build_array(
            CASE WHEN c.oid IS NOT NULL THEN coalesce(v_kind, '{"kind": "main"}') || jsonb_build_object(
                     'schema', (SELECT nspname FROM pg_namespace WHERE oid = c.relnamespace),
                     'name', c.relname, 'is_partitioned', c.relkind = 'p', 'has_row_security', c.relrowsecurity,
                     'may_update', has_any_column_privilege(p_role, c.oid, 'UPDATE'),
                     'columns', ARRAY(
                         SELECT jsonb_build_object(
                                    'name', attname, 'of_type', format_type(atttypid, -1),
                                    'form', concat_ws(' ', atttypmod, attcollation), 'is_generated', attgenerated <> '',
                                    'is_in_unique_key', coalesce(attnum = ANY (v_key), false),
                                    'is_in_primary_key',
                                    EXISTS (SELECT FROM pg_constraint
                                             WHERE (conrelid, contype) = (v_oid, 'p') AND attnum = ANY (conkey)))
                           FROM pg_attribute
                          WHERE attrelid = v_oid AND attnum > 0 AND NOT attisdropped
                          ORDER BY attnum)) END);
    END LOOP;
    RETURN json_build_object(
        'relations', v_all, 'array_nulls', current_setting('array_nulls')::boolean,
        'functions_in_doubt',
        CASE WHEN v_anew
             THEN ARRAY(SELECT DISTINCT proname FROM pg_proc
                         WHERE proname = ANY (p_functions) AND oid >= 16384
                           AND synapse.may_query(ARRAY[oid]) IS NOT NULL) END,
        'prepared',
        CASE WHEN p_prepared IS NOT NULL
             THEN (SELECT json_build_array(statement,
                                           ARRAY(SELECT format_type(it, -1) FROM unnest(parameter_types) AS it))
                     FROM pg_prepared_statements
                    WHERE name = p_prepared AND from_sql) END,
        'functions',
        (SELECT coalesce(jsonb_object_agg(proname, it), '{}')
           FROM (SELECT proname,
                        jsonb_build_object(
                            'aggregates', CASE WHEN bool_and(prokind = 'a') THEN 'all'
                                               WHEN bool_or(prokind = 'a') THEN 'some'
                                               ELSE 'none' END,
                            'is_volatile', bool_or(provolatile = 'v'), 'returns_set', bool_or(proretset),
                            'is_scalar',
                            bool_and(proallargtypes IS NULL
                                     AND (SELECT typtype IN ('b', 'e', 'r', 'm') FROM pg_type WHERE oid = prorettype)),
                            'is_standard',
                            bool_or(p.oid < 16384)
                            AND bool_and(p.oid < 16384
                                         OR (prokind = 'a' OR provolatile = 'v')
                                            AND EXISTS (SELECT FROM pg_depend
                                                         WHERE (classid, objid, deptype) = (p.tableoid, p.oid, 'e'))))
                   FROM pg_proc p
                  WHERE proname = ANY (p_functions)
                    AND (pronamespace <> 'synapse'::regnamespace
                         OR proname !~ '^(now|transaction_timestamp|(any|first)_value|(next|set)val|pg_.*_size)$')
                  GROUP BY proname) AS named (proname, it)));
END $$;

-- pg_dump forbids its session to use views, and these read ours. Servers from before August 2024 lack that setting.
DO $$
DECLARE
    v_name text;
BEGIN
    FOREACH v_name IN ARRAY '{snapshot, served, meanings, enter, enter_tenants, shard_of_path,
                              shard_of_orphans}'::text[] LOOP
        CONTINUE WHEN pg_catalog.current_setting('restrict_nonsystem_relation_kind', true) IS NULL;
        EXECUTE pg_catalog.format('ALTER FUNCTION synapse.%I SET restrict_nonsystem_relation_kind = ''foreign-table''',
                                  v_name);
    END LOOP;
END $$;

CREATE OR REPLACE FUNCTION synapse.own_cell() RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ SELECT cell FROM synapse.node LIMIT 1 $$;

-- Locks the latest version of a row of p_table, and returns its place in p_holder. NULL if the row is deleted. FOR
-- UPDATE would need the right and the policies of an UPDATE, which a DELETE or MERGE lacks.
-- The caller's snapshot keeps the versions in between.
CREATE OR REPLACE FUNCTION synapse.lock_row(p_table regclass, p_holder regclass, p_row tid) RETURNS tid
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET row_security = off
AS $$
DECLARE
    v_role  name := synapse.session_role();
    v_place tid;
BEGIN
    IF synapse.other_cells() = '{}'
       OR NOT (has_table_privilege(v_role, p_table, 'DELETE') OR has_any_column_privilege(v_role, p_table, 'UPDATE'))
       OR NOT EXISTS (WITH RECURSIVE above (oid) AS (
                          SELECT oid FROM pg_class WHERE oid = p_holder AND relkind = 'r' AND relpersistence = 'p'
                          UNION SELECT inhparent FROM pg_inherits JOIN above ON inhrelid = oid)
                      SELECT FROM above WHERE oid = p_table) THEN
        RAISE insufficient_privilege USING MESSAGE = format('permission denied to lock a row of %s', p_holder),
            HINT = 'Grant UPDATE on the table, or run the statement under REPEATABLE READ.';
    END IF;
    LOOP
        EXECUTE format('SELECT ctid FROM ONLY %s WHERE ctid = $1 FOR NO KEY UPDATE', p_holder) INTO v_place USING p_row;
        EXIT WHEN v_place IS NOT NULL;
        v_place := currtid2(p_holder::text, p_row);
        IF v_place <> p_row THEN
            p_row := v_place;
        ELSIF (SELECT relispartition FROM pg_class WHERE oid = p_holder) THEN
            RAISE serialization_failure USING
                MESSAGE = format('a row of %s was deleted or moved to another partition by a concurrent transaction',
                                 p_holder),
                HINT = 'Retry the transaction.';
        ELSE
            RETURN NULL;
        END IF;
    END LOOP;
    RETURN v_place;
END $$;

-- Whether SKIP LOCKED would take this row of p_table now. It keeps no lock, and has the caller's rights. p_strength
-- counts the modes of a row lock from the weakest.
CREATE OR REPLACE FUNCTION synapse.is_free(p_table regclass, p_holder bigint, p_row tid, p_strength integer)
RETURNS boolean
LANGUAGE plpgsql
AS $$
DECLARE
    v_found boolean;
BEGIN
    EXECUTE pg_catalog.format('SELECT true FROM %s WHERE tableoid OPERATOR(pg_catalog.=) $1 '
                              'AND ctid OPERATOR(pg_catalog.=) $2 FOR %s SKIP LOCKED',
                              p_table, (ARRAY['KEY SHARE', 'SHARE', 'NO KEY UPDATE', 'UPDATE'])[p_strength])
       INTO v_found USING p_holder::pg_catalog.oid, p_row;
    RAISE SQLSTATE 'SY000';
EXCEPTION WHEN SQLSTATE 'SY000' THEN
    RETURN v_found IS TRUE;
END $$;
