-- Cuts one statement out of a string, by the rules of PostgreSQL's scan.l.
--
-- `words` are its tokens: names and keywords in lower case, a quoted name with " before it, ' for any literal, and
-- single signs. `starts` are their places in `text`, and one more for the end. `depths` count the brackets that are
-- open before each. `shape` is the words in one string, with " for each quoted name.
-- `next` is where the string goes on, or null at its end.
DO $$ BEGIN
    IF pg_catalog.to_regtype('synapse.statement') IS NULL THEN
        CREATE TYPE synapse.statement AS (text text, words text[], starts integer[],
                                          depths integer[], shape text, next integer);
    END IF;
END $$;

-- Atoms are runs of letters, runs of blanks, and single signs.
-- Returns the last atom of the token or comment that begins at one.
CREATE OR REPLACE FUNCTION synapse.token_end(a text[], i integer, p_escapes boolean) RETURNS integer
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    n       integer := cardinality(a);
    j       integer := i + 1;
    v_open  integer := 1;
    v_width integer;
BEGIN
    IF a[i] IN ('''', '"') THEN
        WHILE j < n AND (a[j] <> a[i] OR a[j + 1] = a[i]) LOOP
            j := j + CASE WHEN a[j] = a[i] OR p_escapes AND a[j] = chr(92) THEN 2 ELSE 1 END;
        END LOOP;
    ELSIF a[i] = '-' AND a[j] = '-' THEN
        WHILE j < n AND a[j] NOT IN (chr(10), chr(13)) LOOP
            j := j + 1;
        END LOOP;
    ELSIF a[i] = '/' AND a[j] = '*' THEN
        WHILE j < n AND v_open > 0 LOOP
            j := j + 1;
            IF a[j] || a[j + 1] IN ('/*', '*/') THEN
                v_open := v_open + CASE a[j] WHEN '/' THEN 1 ELSE -1 END;
                j := j + 1;
            END IF;
        END LOOP;
    ELSIF a[i] = '$' AND (a[j] = '$' OR a[j + 1] = '$' AND a[j] !~ '^[0-9]') THEN
        v_width := CASE a[j] WHEN '$' THEN 1 ELSE 2 END;
        j := i + 2 * v_width + 1;
        WHILE j < n AND NOT (a[j] = '$' AND a[j - v_width] = '$' AND a[j - v_width + 1] = a[i + 1]) LOOP
            j := j + 1;
        END LOOP;
    ELSE
        RETURN i;
    END IF;
    RETURN least(j, n);
END $$;

-- The first statement of a string.
-- p_escapes: a backslash escapes in every literal (standard_conforming_strings is off).
CREATE OR REPLACE FUNCTION synapse.first_statement(p_text text, p_escapes boolean) RETURNS synapse.statement
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    c_letter constant text := E'[^\\x01-\\x2f\\x3a-\\x40\\x5b-\\x5e\\x60\\x7b-\\x7f]';
    a        text[] := ARRAY(SELECT m[1] FROM regexp_matches(p_text COLLATE "C", c_letter || '+| +|.', 'g') AS m);
    i        integer := 1;
    j        integer;
    v_at     integer := 1;
    v_first  integer;
    v_end    integer;
    v_depth  integer := 0;
    v_atomic boolean := false;
    v_escape boolean := false;
    v_atoms  text[];
    v_word   text;
    v_last   text := '';
    v_words  text[] := '{}';
    v_starts integer[] := '{}';
    v_depths integer[] := '{}';
BEGIN
    WHILE i <= cardinality(a) AND NOT (a[i] = ';' AND v_depth <= 0 AND NOT v_atomic) LOOP
        j := i;
        IF a[i] IN ('''', '"', '-', '/', '$') THEN
            -- A literal that continues in the next line keeps the mode of its first part.
            IF a[i] = '''' AND v_last <> '''' THEN
                v_escape := v_last = 'e' AND v_end = v_at;
            END IF;
            j := synapse.token_end(a, i, a[i] = '''' AND (p_escapes OR v_escape));
        ELSIF a[i + 1] = '$' AND a[i] ~ c_letter THEN
            WHILE a[j + 1] = '$' OR a[j + 1] ~ c_letter LOOP
                j := j + 1;
            END LOOP;
        END IF;
        v_word := a[i];
        IF j > i THEN
            -- A slice would copy the whole array.
            v_atoms := '{}';
            FOR k IN i .. j LOOP
                v_atoms := array_append(v_atoms, a[k]);
            END LOOP;
            v_word := array_to_string(v_atoms, '');
        END IF;
        IF v_word >= '!' COLLATE "C" AND NOT (j > i AND a[i] IN ('-', '/')) THEN
            v_first := coalesce(v_first, v_at);
            v_end := v_at + length(v_word);
            v_starts := array_append(v_starts, v_at - v_first + 1);
            v_at := v_end;
            v_word := CASE WHEN a[i] = '"' THEN '"' || replace(left(substr(v_word, 2), -1), '""', '"')
                           WHEN j > i AND a[i] IN ('''', '$') THEN '''' ELSE lower(v_word COLLATE "C") END;
            v_depths := array_append(v_depths, v_depth);
            v_depth := v_depth + (v_word IN ('(', '['))::integer - (v_word IN (')', ']'))::integer;
            -- The END of a body follows a semicolon, or its beginning. That of a CASE never does.
            v_atomic := CASE WHEN v_atomic THEN NOT (v_word = 'end' AND v_last IN (';', 'atomic'))
                             WHEN v_word = 'atomic' AND v_last = 'begin'
                             THEN v_depth = 0 AND v_words[2:4] && '{function, procedure}'
                             ELSE false END;
            v_words := array_append(v_words, v_word);
            v_last := v_word;
        ELSE
            v_at := v_at + length(v_word);
        END IF;
        i := j + 1;
    END LOOP;
    RETURN (substr(p_text, v_first, v_end - v_first), v_words, v_starts || (v_end - v_first + 1), v_depths,
            array_to_string(ARRAY(SELECT CASE WHEN w LIKE '"%' THEN '"' ELSE w END FROM unnest(v_words) AS w), ' '),
            CASE WHEN i <= cardinality(a) THEN v_at + 1 END);
END $$;

-- The statement that begins at a place of a string. The work grows with the statement, not with what follows it.
CREATE OR REPLACE FUNCTION synapse.statement_at(p_text text, p_place integer, p_escapes boolean)
RETURNS synapse.statement
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_width integer := 512;
    v_part  text;
    v_found synapse.statement;
BEGIN
    LOOP
        v_part := substr(p_text, p_place, v_width);
        v_found := synapse.first_statement(v_part, p_escapes);
        EXIT WHEN v_found.next IS NOT NULL OR length(v_part) < v_width;
        v_width := v_width * 4;
    END LOOP;
    v_found.next := CASE WHEN v_found.next <= length(v_part) OR length(v_part) = v_width
                         THEN p_place + v_found.next - 1 END;
    RETURN v_found;
END $$;
