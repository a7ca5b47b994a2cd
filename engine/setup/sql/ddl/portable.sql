-- Makes of a statement that has run here a text that gives the same result on a peer.

-- Whether a literal may be a time like 'now', or a range or an array with one.
CREATE OR REPLACE FUNCTION synapse.reads_clock(s synapse.statement) RETURNS boolean
LANGUAGE sql IMMUTABLE
AS $$ SELECT s.text ~* '''( *|[[({]([^'']*[^a-z''])?)(now|today|tomorrow|yesterday)[] '',)}"]' $$;

-- Whether a statement may compute other values on another node. A wrong yes costs time only.
CREATE OR REPLACE FUNCTION synapse.varies(s synapse.statement) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN s.text IS NULL OR synapse.reads_clock(s)
           OR s.shape ~ ' (current_(timestamp|date|time|catalog)|localtime(stamp)?|session_user|system_user|'
                        'as identity|regclass|tableoid|ctid|xmin)( |$)'
           OR EXISTS (
               SELECT FROM unnest(s.words, s.words[2:]) AS u(word, next), synapse.bare(word) AS name
                WHERE name ~ '^(small|big)?serial[248]?$'
                   OR EXISTS (SELECT FROM pg_type WHERE typname = name AND typdefaultbin::text !~ '^[{]CONST')
                   OR next = '('
                      AND EXISTS (
                          SELECT FROM pg_proc p
                           WHERE proname = name
                             AND (provolatile = 'v'
                                  OR proargdefaults::text ~ '[{](FUNCEXPR|SQLVALUEFUNCTION) ' AND p.oid >= 16384
                                  OR provolatile = 's'
                                     AND (p.oid >= 16384 OR pronargs = 0 OR name ~ '^(current_setting|age|pg_.*)$'))));
END $$;

-- The application's own settings, like app.tenant, that a statement or its functions read. No catalogue lists such
-- settings. A materialized view runs a query, which may reach any function, view or policy.
-- 2077 and 3294 are current_setting.
CREATE OR REPLACE FUNCTION synapse.own_settings(s synapse.statement, p_view oid) RETURNS jsonb
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_text text := concat_ws(
        ' ', s.text,
        CASE WHEN (SELECT relkind = 'm' FROM pg_class WHERE oid = p_view) AND s.words[1] IN ('create', 'refresh')
             THEN (SELECT string_agg(source, ' ')
                     FROM (SELECT concat(prosrc, pg_get_function_sqlbody(oid)) COLLATE "C"
                             FROM pg_proc
                            WHERE oid >= 16384 AND pronamespace <> 'synapse'::regnamespace
                              AND (prosrc ILIKE '%current_setting%' COLLATE "C"
                                   OR prosqlbody::text ~ ':funcid (2077|3294) ')
                           UNION ALL
                           SELECT pg_get_ruledef(oid) FROM pg_rewrite
                            WHERE CASE WHEN oid >= 16384 THEN ev_action::text ~ ':funcid (2077|3294) ' END
                           UNION ALL
                           SELECT pg_get_expr(polqual, polrelid)
                             FROM pg_policy WHERE polqual::text ~ ':funcid (2077|3294) ') AS reading (source)) END,
        (WITH RECURSIVE called(source) AS (
             SELECT concat(prosrc, pg_get_function_sqlbody(oid)) COLLATE "C"
               FROM pg_proc
              WHERE oid >= 16384
                AND proname = ANY (ARRAY(
                        SELECT synapse.bare(word) FROM unnest(s.words, s.words[2:]) AS u(word, next) WHERE next = '('))
             UNION
             SELECT concat(prosrc, pg_get_function_sqlbody(oid)) COLLATE "C"
               FROM called, regexp_matches(source, '(?:"([^"]+)"|([^] \t\r\n"''.,;:()[|=<>+*/-]+)) *[(]', 'g') AS m
               JOIN pg_proc ON proname = coalesce(m[1], lower(m[2]))::name AND oid >= 16384)
         SELECT string_agg(source, ' ') FROM called));
BEGIN
    IF strpos(lower(v_text COLLATE "C"), 'current_setting') = 0 THEN
        RETURN '{}';
    END IF;
    RETURN (SELECT coalesce(jsonb_strip_nulls(jsonb_object_agg(m[1], current_setting(m[1], true))), '{}')
              FROM regexp_matches(lower(v_text COLLATE "C"),
                                  'current_setting *[(] *''([a-z0-9_]+[.][a-z0-9_.]+)''', 'g') AS m
             WHERE m[1] NOT LIKE 'synapse.%' AND m[1] NOT IN (SELECT lower(name) COLLATE "C" FROM pg_settings));
END $$;

-- The table that CREATE TABLE AS has made. Its rows travel as rows.
CREATE OR REPLACE FUNCTION synapse.table_text(p_table oid) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
    SELECT concat_ws(' ', 'CREATE', CASE relpersistence WHEN 'u' THEN 'UNLOGGED' END, 'TABLE', c.oid::regclass, '(',
                     (SELECT string_agg(concat_ws(' ', quote_ident(attname), format_type(atttypid, atttypmod),
                                                  'COLLATE ' || nullif(attcollation, typcollation)::regcollation),
                                        ', '
                                        ORDER BY attnum)
                        FROM pg_attribute JOIN pg_type t ON t.oid = atttypid
                       WHERE attrelid = c.oid AND attnum > 0),
                     ')', (SELECT format('USING %I', amname) FROM pg_am WHERE oid = relam),
                     (SELECT 'WITH (' || string_agg(format('%I = %L', option_name, option_value), ', ') || ')'
                        FROM pg_options_to_table(reloptions)),
                     (SELECT format('TABLESPACE %I', spcname) FROM pg_tablespace WHERE oid = reltablespace))
      FROM pg_class c WHERE c.oid = p_table
$$;

-- The last word of the clause that begins at a word: a comma ends it, or one of some keywords.
CREATE OR REPLACE FUNCTION synapse.clause_end(s synapse.statement, i integer, p_stops text[]) RETURNS integer
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_cases integer := 0;
BEGIN
    LOOP
        v_cases := v_cases + (s.words[i] = 'case')::integer - (s.words[i] = 'end')::integer;
        EXIT WHEN i >= cardinality(s.words)
                  OR s.depths[i + 1] = 0 AND v_cases = 0 AND s.words[i] NOT IN ('is', '.')
                     AND s.words[i + 1] = ANY (p_stops || ','::text);
        i := i + 1;
    END LOOP;
    RETURN i;
END $$;

-- ADD COLUMN with a default like now() computes one value, and keeps it in the catalogue for the rows that stand. This
-- is that value, for the DEFAULT at a word.
CREATE OR REPLACE FUNCTION synapse.kept_default(s synapse.statement, i integer,
                                                p_table oid, OUT name name, OUT value text)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    WHILE i > 1 AND NOT (s.depths[i] = 0 AND s.words[i] IN ('add', ',')) LOOP
        i := i - 1;
    END LOOP;
    IF s.words[i] = 'add' THEN
        i := i + 1 + (s.words[i + 1] = 'column')::integer;
        SELECT attname, array_to_string(attmissingval, '') INTO name, value FROM pg_attribute a
         WHERE attrelid IN (SELECT synapse.with_heirs(p_table)) AND atthasmissing AND age(a.xmin) <= 0
           AND attname = synapse.bare(s.words[i + CASE WHEN s.words[i:i + 1] = '{if, not}' THEN 3 ELSE 0 END])
         ORDER BY attislocal AND attrelid <> p_table LIMIT 1;
    END IF;
END $$;

-- p_table is the table that the statement has made or altered, if any.
CREATE OR REPLACE FUNCTION synapse.portable(p_tag text, s synapse.statement, p_table oid) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    w         text[] := s.words;
    d         integer[] := s.depths;
    v_text    text := s.text;
    v_varies  boolean := p_tag = 'ALTER TABLE' AND s.shape ~ ' default ' AND synapse.varies(s);
    v_timed   boolean := CASE WHEN p_tag = 'ALTER TABLE' AND s.shape ~ ' (using|default) '
                              THEN synapse.other_cells() <> '{}' END;
    v_part    oid := p_table;
    v_columns name[] := '{}';
    v_kept    record;
    v_time    record;
    v_new     text;
    v_last    integer;
BEGIN
    IF s.shape ~ ' (at|de)tach partition ' THEN
        v_part := (SELECT relation FROM synapse.named(s) WHERE lead = 'partition' LIMIT 1);
    END IF;
    -- From the end, so that the places of earlier words stay true.
    FOR i IN REVERSE cardinality(w) .. 2 LOOP
        IF v_timed THEN
            v_time := synapse.time_of_rewrite(s, i, p_table);
            IF v_time.spelling IS NOT NULL THEN
                v_text := overlay(v_text PLACING ' ' || v_time.spelling
                                  FROM s.starts[i] FOR s.starts[v_time.last + 1] - s.starts[i]);
                v_columns := v_columns || ARRAY(SELECT synapse.bare(unnest(w)) WHERE v_time.is_default);
            END IF;
        END IF;
        CONTINUE WHEN d[i] > 0;
        v_new := NULL;
        v_last := i;
        IF w[i] = 'session_user'
           AND (w[i - 1] IN ('to', 'authorization', 'for', 'role')
                OR p_tag ~ 'GRANT|REVOKE|POLICY|PRIVILEGES|OWNED') THEN
            v_new := quote_ident(session_user);
        ELSIF i = cardinality(w) AND p_tag = 'ALTER TABLE' AND synapse.is_concurrent(s) THEN
            -- Up to 17, DETACH CONCURRENTLY leaves a CHECK that the plain form does not.
            SELECT concat(string_agg(format('; DO %L',
                                            format('BEGIN ALTER TABLE %s ADD CONSTRAINT %I %s; '
                                                   'EXCEPTION WHEN duplicate_object THEN END',
                                                   v_part::regclass, conname, pg_get_constraintdef(oid))),
                                     ''))
              INTO v_new
              FROM pg_constraint WHERE conrelid = v_part AND contype = 'c';
        ELSIF w[i] = 'for' AND w[i + 1] = 'values' AND p_tag LIKE '% TABLE' THEN
            v_new := (SELECT pg_get_expr(relpartbound, oid) FROM pg_class WHERE oid = v_part);
            v_last := synapse.clause_end(s, i + 3, '{partition, using, with, without, on, tablespace, server}');
        ELSIF w[i] = 'default' AND v_varies AND w[i - 1] NOT IN ('by', 'set', 'drop', 'compression', 'storage') THEN
            v_kept := synapse.kept_default(s, i, p_table);
            v_columns := v_columns || v_kept.name;
            v_new := 'DEFAULT ' || quote_literal(v_kept.value);
            v_last := synapse.clause_end(s, i + 1,
                                         '{not, "null", constraint, check, unique, primary, references, collate}');
        END IF;
        IF v_new IS NOT NULL THEN
            v_text := overlay(v_text PLACING v_new || ' ' FROM s.starts[i] FOR s.starts[v_last + 1] - s.starts[i]);
        END IF;
    END LOOP;
    IF p_tag IN ('CREATE TABLE', 'ALTER TABLE') AND synapse.reads_clock(s) THEN
        -- DEFAULT 'now' becomes a constant.
        v_columns := ARRAY(SELECT synapse.bare(unnest(w)));
    END IF;
    RETURN concat(v_text,
                  (SELECT string_agg(format('; ALTER TABLE %s ALTER %I SET DEFAULT %s',
                                            p_table::regclass, attname, pg_get_expr(adbin, adrelid)),
                                     '')
                     FROM pg_attribute JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
                    WHERE attrelid = p_table AND attname = ANY (v_columns) AND attgenerated = ''));
END $$;
