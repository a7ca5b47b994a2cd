-- Outside of a transaction's first cell, an endpoint spells out the defaults that read the clock. It asks here where
-- its catalogue cannot know them (shard/coordinator/src/defaults.rs).

-- Takes a pg_node_tree. The functions are now() and transaction_timestamp().
CREATE OR REPLACE FUNCTION synapse.is_timed(p_tree text) RETURNS boolean
LANGUAGE sql IMMUTABLE RETURN p_tree OPERATOR(pg_catalog.~) ':funcid (1299|2647) |SQLVALUEFUNCTION :op [0-8] ';

-- All columns of a table or a view, each with its default if that reads the clock. An INSERT into a plain view also
-- uses the defaults of the relation below it.
CREATE OR REPLACE FUNCTION synapse.timed_columns(p_relation oid, p_inserts boolean)
    RETURNS TABLE (place smallint, name name, spelling text)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
    v_query  text;
    v_below  oid;
    v_places smallint[];
    v_passed text[];
    c        record;
BEGIN
    SELECT ev_action INTO v_query FROM pg_rewrite
     WHERE (ev_class, ev_type) = (p_relation, '1') AND p_inserts AND pg_relation_is_updatable(ev_class, false) & 8 = 8
       AND NOT EXISTS (SELECT FROM pg_rewrite WHERE (ev_class, ev_type) = (p_relation, '3') AND is_instead)
       AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = p_relation AND tgtype & 68 = 68);
    v_below := (SELECT it[1] FROM regexp_matches(v_query, ':relid (\d+)', 'g') AS it
                 WHERE it[1]::oid <> p_relation LIMIT 1);
    IF v_below IS NOT NULL THEN
        FOR c IN SELECT * FROM synapse.timed_columns(v_below, true) b WHERE b.spelling IS NOT NULL LOOP
            v_places := ARRAY(
                SELECT DISTINCT it[1]::smallint
                  FROM regexp_matches(v_query, format(':resno (\d+) :resname (?:\\.|\S)+ :ressortgroupref \d+ '
                                                      ':resorigtbl %s :resorigcol %s ', v_below, c.place), 'g') AS it
                 WHERE pg_column_is_updatable(p_relation, it[1]::smallint, false));
            IF cardinality(v_places) <> 1 THEN
                RAISE feature_not_supported USING
                    MESSAGE = format('the default of %s.%I reads the clock, and view %s cannot give it the '
                                     'transaction''s time', v_below::regclass, c.name, p_relation::regclass),
                    DETAIL = 'The transaction has begun in another cell.',
                    HINT = 'Insert into the table, or let the view show that column once.';
            END IF;
            v_passed[v_places[1]] := c.spelling;
        END LOOP;
    END IF;
    RETURN QUERY SELECT attnum, attname, CASE WHEN tree IS NULL THEN v_passed[attnum]
                                              WHEN synapse.is_timed(tree::text) THEN pg_get_expr(tree, 0) END
                   FROM pg_attribute JOIN pg_type t ON t.oid = atttypid
                   LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum),
                        coalesce(adbin, typdefaultbin) AS tree
                  WHERE attrelid = p_relation AND attnum > 0 AND NOT attisdropped ORDER BY attnum;
END $$;

-- The same for an endpoint, or an error if the session could not run what that spells out. No row if no default reads
-- the clock.
CREATE OR REPLACE FUNCTION synapse.timed_columns_in_hex(p_relation regclass, p_inserts boolean)
    RETURNS TABLE (name text, spelling text)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
    v_lacking  text;
    v_is_ascii boolean;
BEGIN
    SELECT string_agg(quote_ident(c.name), ', ' ORDER BY place)
               FILTER (WHERE c.spelling IS NOT NULL AND NOT has_column_privilege(p_relation, place, 'INSERT')),
           bool_and(concat(c.name, c.spelling) !~ '[^\x01-\x7f]')
      INTO v_lacking, v_is_ascii
      FROM synapse.timed_columns(p_relation, p_inserts) c HAVING count(c.spelling) > 0;
    IF NOT FOUND THEN
        RETURN;
    ELSIF v_lacking IS NOT NULL AND p_inserts AND has_any_column_privilege(p_relation, 'INSERT') THEN
        RAISE insufficient_privilege USING MESSAGE = format('permission denied for table %s', p_relation),
            DETAIL = 'The transaction has begun in another cell, so the endpoint gives its time to the columns whose '
                     'defaults read the clock.',
            HINT = format('Run GRANT INSERT (%s) ON %s TO %I, or keep the transaction to one shard key.',
                          v_lacking, p_relation, current_user);
    ELSIF NOT v_is_ascii AND pg_client_encoding() NOT IN ('UTF8', 'SQL_ASCII') THEN
        RAISE feature_not_supported USING
            MESSAGE = format('a default of %s reads the clock, and cannot get the transaction''s time in the encoding '
                             '%s', p_relation, pg_client_encoding()),
            DETAIL = 'The transaction has begun in another cell, and a column''s name or that default is not ASCII.',
            HINT = 'Connect with client_encoding UTF8.';
    END IF;
    RETURN QUERY SELECT encode(convert_to(c.name, 'UTF8'), 'hex'), encode(convert_to(c.spelling, 'UTF8'), 'hex')
                   FROM synapse.timed_columns(p_relation, p_inserts) c ORDER BY place;
END $$;

-- How many columns an INSERT without a list fills. Only the right list fits between the two parts of its statement.
-- NULL if none does, or no default reads the clock. p_types is 0 where the type of a parameter is unknown.
CREATE OR REPLACE FUNCTION synapse.width_of_source(p_relation regclass, p_before text, p_after text, p_types oid[])
    RETURNS integer
LANGUAGE plpgsql
AS $$
DECLARE
    v_names text[] := (SELECT pg_catalog.array_agg(pg_catalog.quote_ident(name) ORDER BY place)
                         FROM synapse.timed_columns(p_relation, true)
                       HAVING pg_catalog.bool_or(spelling IS NOT NULL));
    v_types text := (SELECT pg_catalog.string_agg(coalesce(nullif(type, 0::oid)::regtype, 'unknown')::text, ', '
                                                  ORDER BY at)
                       FROM pg_catalog.unnest(p_types) WITH ORDINALITY AS given (type, at));
BEGIN
    -- A cancel can leave it behind.
    IF EXISTS (SELECT FROM pg_catalog.pg_prepared_statements WHERE name OPERATOR(pg_catalog.=) 'synapse_width') THEN
        EXECUTE 'DEALLOCATE synapse_width';
    END IF;
    FOR v_width IN REVERSE coalesce(pg_catalog.cardinality(v_names), 0) .. 1 LOOP
        BEGIN
            EXECUTE pg_catalog.format(
                'PREPARE synapse_width %s AS %s (%s) %s',
                '(' OPERATOR(pg_catalog.||) v_types OPERATOR(pg_catalog.||) ')',
                p_before, pg_catalog.array_to_string(v_names[:v_width], ', '), p_after);
            EXECUTE 'DEALLOCATE synapse_width';
            -- That lets go of its tables. A write of a reference table has to wait for its turn without them.
            RAISE SQLSTATE 'SY000';
        EXCEPTION WHEN SQLSTATE 'SY000' THEN
            RETURN v_width;
        WHEN syntax_error THEN
        -- The statement itself will give that error, with its position.
        WHEN syntax_error_or_access_rule_violation OR data_exception THEN
            RETURN NULL;
        END;
    END LOOP;
    RETURN NULL;
END $$;

-- An ALTER TABLE that rewrites a table runs in each cell. If a call that reads the clock begins at a word, and gives
-- values to the rows that are there, this is its value in main, its last word, and whether it stands in a default.
CREATE OR REPLACE FUNCTION synapse.time_of_rewrite(s synapse.statement, i integer, p_table oid,
                                                   OUT spelling text, OUT last integer, OUT is_default boolean)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    w        text[] := s.words;
    v_name   integer := i + 2 * (synapse.bare(w[i]) = 'pg_catalog' AND w[i + 1] = '.')::integer;
    v_clause integer;
BEGIN
    last := CASE WHEN w[i - 1] IN ('.', 'as') THEN NULL
                 WHEN synapse.bare(w[v_name]) IN ('now', 'transaction_timestamp')
                      AND w[v_name + 1:v_name + 2] = '{(, )}' THEN v_name + 2
                 WHEN w[i] ~ '^(current_(timestamp|date|time)|localtime(stamp)?)$'
                 THEN i + CASE w[i + 1] WHEN '(' THEN 3 ELSE 0 END END;
    IF last IS NULL THEN
        RETURN;
    END IF;
    v_clause := (SELECT max(it) FROM generate_series(2, i) AS it
                  WHERE s.depths[it] = 0 AND w[it] IN ('using', 'default', 'check', ','));
    is_default := w[v_clause] = 'default';
    IF w[v_clause] = 'using'
       OR is_default AND w[v_clause - 1] <> 'set' AND (synapse.kept_default(s, v_clause, p_table)).value IS NULL THEN
        EXECUTE format('SELECT format(''CAST(%%L AS %%s) '', it, pg_typeof(it)) FROM (SELECT %s) AS its (it)',
                       CASE last - i WHEN 0 THEN w[i]
                           WHEN 3 THEN format('%s(%s)', w[i], substring(substr(s.text, s.starts[i + 2]) FROM '^\d+'))
                           ELSE 'now()' END)
           INTO spelling;
    END IF;
END $$;
