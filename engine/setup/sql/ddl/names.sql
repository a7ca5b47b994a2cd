-- What a statement names, read from its words before it runs. These are guesses. A table that they miss is fenced when
-- the statement has ended (capture.sql), so a wrong guess costs time or a refusal, never rows.

CREATE OR REPLACE FUNCTION synapse.bare(p_word text) RETURNS name
LANGUAGE sql IMMUTABLE
AS $$ SELECT pg_catalog.regexp_replace(p_word, '^"', '')::pg_catalog.name $$;

-- The names after a keyword that can introduce an object, with the relation and the type that each means to the caller.
CREATE OR REPLACE FUNCTION synapse.named(s synapse.statement)
RETURNS TABLE (place integer, lead text, name name, relation oid, type oid, temporary boolean)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    w      text[] := s.words;
    v_path text[] := synapse.noted('caller', '{}')::jsonb ->> 'schemas';
    v_in   oid[];
BEGIN
    FOR i IN 2 .. coalesce(cardinality(w), 0) LOOP
        CONTINUE WHEN w[i] IN ('if', 'only', 'table', '(')
                      OR w[i] = 'of' AND w[i - 1] = 'partition'
                      OR NOT (w[i - 1] IN ('table', 'only', 'exists', 'references', 'on', 'of',
                                           'partition', 'inherit', 'like', 'index', 'concurrently',
                                           'view', 'sequence', 'type', 'domain', 'schema', 'extension')
                              OR w[i - 1] = ',' AND w[1] IN ('drop', 'grant', 'revoke'));
        place := i;
        lead := w[i - 1];
        name := synapse.bare(w[i + CASE w[i + 1] WHEN '.' THEN 2 ELSE 0 END]);
        v_in := ARRAY(SELECT CASE p WHEN 'pg_temp' THEN pg_my_temp_schema()
                                    ELSE to_regnamespace(quote_ident(p))::oid END
                        FROM unnest(CASE w[i + 1] WHEN '.' THEN ARRAY[synapse.bare(w[i])::text] ELSE v_path END) AS p);
        SELECT c.oid, c.relpersistence = 't' INTO relation, temporary FROM pg_class c
         WHERE c.relname = name AND c.relnamespace = ANY (v_in) ORDER BY array_position(v_in, c.relnamespace) LIMIT 1;
        SELECT t.oid INTO type FROM pg_type t
         WHERE t.typname = name AND t.typnamespace = ANY (v_in) ORDER BY array_position(v_in, t.typnamespace) LIMIT 1;
        RETURN NEXT;
    END LOOP;
END $$;

-- The roles that every node needs for a statement.
CREATE OR REPLACE FUNCTION synapse.roles_of(s synapse.statement) RETURNS oid[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_names name[] := ARRAY[synapse.noted('caller', '{}')::jsonb ->> 'role'];
BEGIN
    IF s.shape ~ '^(grant|revoke|alter default|[a-z]+ policy) | owner to | authorization ' THEN
        v_names := v_names || ARRAY(
            SELECT synapse.bare(w)
              FROM unnest(s.words, s.depths, ''::text || s.words) WITH ORDINALITY AS u(w, depth, lead, i)
             WHERE depth = 0
               AND (lead IN ('to', 'from', 'authorization', 'role')
                    OR lead = ',' AND i > coalesce(array_position(s.words, 'to'), array_position(s.words, 'from'))));
    END IF;
    RETURN ARRAY(SELECT oid FROM pg_roles WHERE rolname = ANY (v_names));
END $$;

CREATE OR REPLACE FUNCTION synapse.makes_temporary(s synapse.statement) RETURNS boolean
LANGUAGE sql IMMUTABLE
AS $$ SELECT coalesce(s.shape ~ '(^create( or replace)?| into)( global| local)? (temp|temporary) (?!from |[.] )'
                      OR s.shape ~ '(^create table( if not exists)?| into) pg_temp [.] ', false) $$;

CREATE OR REPLACE FUNCTION synapse.is_concurrent(s synapse.statement) RETURNS boolean
LANGUAGE sql IMMUTABLE
AS $$
    SELECT coalesce(
               s.shape ~ '^(create( unique)?|drop) index concurrently | detach partition .* (concurrently|finalize)$',
               false)
$$;

-- Whether a statement is likely to change nothing that travels.
-- Such a statement begins without the DDL lock, also while a peer is down.
CREATE OR REPLACE FUNCTION synapse.seems_local(p_tag text, s synapse.statement) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_first record;
BEGIN
    IF s.text IS NULL OR synapse.makes_temporary(s) OR s.shape ~ ' large object ' THEN
        RETURN true;
    ELSIF s.shape ~ '^create( [a-z]+){1,3} if not exists ' THEN
        SELECT * INTO v_first FROM synapse.named(s) WHERE lead = 'exists' ORDER BY place LIMIT 1;
        IF (CASE p_tag WHEN 'CREATE SCHEMA' THEN EXISTS (SELECT FROM pg_namespace WHERE nspname = v_first.name)
                       WHEN 'CREATE EXTENSION' THEN EXISTS (SELECT FROM pg_extension WHERE extname = v_first.name)
                       ELSE v_first.relation IS NOT NULL END) THEN
            RETURN true;
        END IF;
    ELSIF p_tag IN ('DROP TABLE', 'DROP VIEW', 'DROP INDEX', 'DROP SEQUENCE') THEN
        RETURN NOT EXISTS (SELECT FROM synapse.named(s) WHERE NOT temporary);
    END IF;
    RETURN p_tag NOT IN ('CREATE TABLE AS', 'SELECT INTO')
           AND (s.shape ~ ' pg_temp [.] '
                OR pg_my_temp_schema() <> 0 AND EXISTS (SELECT FROM synapse.named(s) WHERE temporary));
END $$;

CREATE OR REPLACE FUNCTION synapse.with_heirs(p_table oid) RETURNS SETOF oid
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
    WITH RECURSIVE heirs(oid) AS (
        SELECT p_table UNION SELECT inhrelid FROM pg_inherits JOIN heirs ON inhparent = heirs.oid)
    SELECT oid FROM heirs
$$;

-- The tables whose rows get another form, or another check, by a statement that does not name them.
CREATE OR REPLACE FUNCTION synapse.tables_behind(p_tag text, s synapse.statement) RETURNS SETOF oid
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_role name := synapse.noted('caller', '{}')::jsonb ->> 'role';
BEGIN
    IF p_tag IN ('ALTER SCHEMA', 'DROP SCHEMA') AND s.shape ~ ' rename to | cascade$' THEN
        RETURN QUERY SELECT c.oid
                       FROM synapse.named(s) x
                       JOIN pg_namespace n ON n.nspname = x.name
                       JOIN pg_class c ON c.relnamespace = n.oid
                      WHERE pg_has_role(v_role, n.nspowner, 'USAGE');
    ELSIF p_tag = 'CREATE FUNCTION' AND s.words[2] = 'or' THEN
        -- Rows on their way have passed the old function, and may fail the new one.
        RETURN QUERY
            SELECT k.conrelid
              FROM pg_proc p
              JOIN pg_depend d
                ON (d.refclassid, d.refobjid, d.classid) = ('pg_proc'::regclass, p.oid, 'pg_constraint'::regclass)
              JOIN pg_constraint k ON k.oid = d.objid
             WHERE p.proname = synapse.bare(s.words[array_position(s.words, '(') - 1]) AND k.conrelid <> 0
               AND pg_has_role(v_role, p.proowner, 'USAGE');
    ELSIF p_tag IN ('ALTER TYPE', 'ALTER DOMAIN', 'DROP TYPE', 'DROP DOMAIN')
          AND s.shape !~ ' (add value|owner to|(set|drop) default)( |$)'
          OR p_tag = 'ALTER TABLE' AND s.shape ~ ' (add|drop) ' THEN
        -- A table is a type too.
        RETURN QUERY
            WITH RECURSIVE users(type, relation) AS (
                SELECT t.oid, 0::oid FROM synapse.named(s) x JOIN pg_type t ON t.oid = x.type
                 WHERE pg_has_role(v_role, t.typowner, 'USAGE') AND (x.place <= 6 OR p_tag LIKE 'DROP %')
                UNION
                SELECT coalesce(c.reltype, d.objid), c.oid
                  FROM users u JOIN pg_depend d ON d.refclassid = 'pg_type'::regclass AND d.refobjid = u.type
                  LEFT JOIN pg_class c ON d.classid = 'pg_class'::regclass AND c.oid = d.objid
                 WHERE d.classid IN ('pg_class'::regclass, 'pg_type'::regclass))
            SELECT relation FROM users WHERE relation <> 0;
    END IF;
END $$;

-- The tables that a statement is likely to lock against writers, and whether against readers too.
CREATE OR REPLACE FUNCTION synapse.tables_ahead(p_tag text, s synapse.statement)
RETURNS TABLE (oid oid, readers boolean)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_role  name := synapse.noted('caller', '{}')::jsonb ->> 'role';
    v_names name[] := ARRAY(SELECT synapse.bare(w) FROM unnest(s.words) AS w);
    v_parts boolean := s.shape ~ ' (attach partition|detach partition|partition of) ';
    x       record;
BEGIN
    IF p_tag !~ '^(CREATE|ALTER|DROP) (TABLE|INDEX|TRIGGER|POLICY|RULE)$'
       OR p_tag = 'ALTER INDEX'
       OR s.shape ~ ' (validate constraint|set statistics|cluster on|set [(]|reset [(]) '
          AND s.shape !~ ' (add|drop|type) ' THEN
        RETURN;
    END IF;
    FOR x IN SELECT n.lead, c.oid
               FROM synapse.named(s) n
               LEFT JOIN pg_index i ON i.indexrelid = n.relation
               JOIN pg_class c ON c.oid = coalesce(i.indrelid, n.relation)
              WHERE CASE p_tag WHEN 'CREATE TABLE' THEN n.lead IN ('references', 'of')
                               ELSE n.lead NOT IN ('type', 'schema', 'like') END
                AND (pg_has_role(v_role, c.relowner, 'USAGE')
                     OR has_table_privilege(v_role, c.oid, 'REFERENCES, TRIGGER'))
    LOOP
        readers := x.lead <> 'references' AND p_tag NOT IN ('CREATE INDEX', 'CREATE TRIGGER')
                   AND (s.shape !~ ' foreign key |able( [a-z]+)? trigger ' OR s.shape ~ ' (column|drop) ');
        IF v_parts AND x.lead NOT IN ('partition', 'references') THEN
            RETURN QUERY
                SELECT x.oid, true WHERE s.shape !~ ' attach '
                UNION SELECT synapse.with_heirs(partdefid), true FROM pg_partitioned_table WHERE partrelid = x.oid;
        ELSE
            RETURN QUERY SELECT synapse.with_heirs(x.oid), readers;
        END IF;
        CONTINUE WHEN x.lead = 'references'
                      OR NOT (v_parts OR p_tag LIKE '% TABLE' AND s.shape ~ '^drop | (drop(?! not| default)|type) ');
        RETURN QUERY SELECT unnest(ARRAY[partrelid, partdefid]), true
                       FROM pg_inherits JOIN pg_partitioned_table ON partrelid = inhparent
                      WHERE inhrelid = x.oid AND p_tag = 'DROP TABLE';
        -- The other ends of foreign keys that come or go.
        RETURN QUERY SELECT synapse.with_heirs(CASE k.conrelid WHEN x.oid THEN k.confrelid ELSE k.conrelid END),
                            NOT v_parts
                       FROM pg_constraint k
                      WHERE k.contype = 'f' AND x.oid IN (k.conrelid, k.confrelid)
                        AND (v_parts OR p_tag = 'DROP TABLE' OR k.conname = ANY (v_names) OR EXISTS (
                             SELECT FROM pg_attribute a WHERE a.attrelid = x.oid AND a.attname = ANY (v_names)
                                AND a.attnum = ANY (CASE k.conrelid WHEN x.oid THEN k.conkey ELSE k.confkey END)));
    END LOOP;
END $$;
