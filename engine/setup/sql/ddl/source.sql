-- Finds the statement that has fired an event trigger. The server tells only the string that holds it.

-- Whether a statement fires our event triggers.
CREATE OR REPLACE FUNCTION synapse.fires(p_shape text) RETURNS boolean
LANGUAGE sql IMMUTABLE
AS $$
    SELECT CASE WHEN p_shape ~ '^(create|alter|drop) '
                THEN p_shape !~ '^[a-z]+ (role|group|database|tablespace|system|event trigger|publication|subscription|'
                                'user(?! mapping (for|if) )) '
                WHEN p_shape ~ '^(grant|revoke|comment|security) '
                THEN p_shape ~ ' on (?!(database|tablespace|parameter|role|event trigger) (?!(to|from|[.,]) ))'
                WHEN p_shape ~ '^(select|with|[(]) ' THEN p_shape ~ '(?<!insert|merge| as|[.]) into '
                ELSE p_shape ~ '^(refresh|import) ' END
$$;

-- The next statement that fires, from a place on. All its fields are null if there is none.
CREATE OR REPLACE FUNCTION synapse.next_ddl(p_text text, p_place integer, p_escapes boolean) RETURNS synapse.statement
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_found synapse.statement;
BEGIN
    WHILE p_place IS NOT NULL LOOP
        v_found := synapse.statement_at(p_text, p_place, p_escapes);
        IF synapse.fires(v_found.shape) THEN
            RETURN v_found;
        END IF;
        p_place := v_found.next;
    END LOOP;
    RETURN NULL;
END $$;

-- A statement of the client's string. The string may hold a ROLLBACK, so the place is kept where none reaches it: in
-- this session's currval of a sequence, 30 bits of it below the time at which the string came.
CREATE OR REPLACE FUNCTION synapse.ddl_of_client(p_escapes boolean, p_pass boolean) RETURNS synapse.statement
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_time  bigint := (extract(epoch FROM statement_timestamp()) * 1000000)::bigint & 8589934591;
    v_kept  bigint;
    v_found synapse.statement;
BEGIN
    BEGIN
        v_kept := currval('synapse.ddl_place');
    EXCEPTION WHEN object_not_in_prerequisite_state THEN
        v_kept := NULL;
    END;
    v_found := synapse.next_ddl(
        current_query(), CASE WHEN v_kept >> 30 = v_time THEN v_kept & 1073741823 ELSE 1 END::integer, p_escapes);
    IF p_pass AND v_found.next IS NOT NULL THEN
        PERFORM setval('synapse.ddl_place', (v_time << 30) + v_found.next);
    END IF;
    RETURN v_found;
END $$;

-- A statement of a function's string.
-- The function's row of ddl_places goes with the last statement, or with an error: none is ever committed.
CREATE OR REPLACE FUNCTION synapse.ddl_of_function(p_text text, p_escapes boolean, p_pass boolean)
RETURNS synapse.statement
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_source text := concat(hashtextextended(p_text, 0), ' ', octet_length(p_text));
    v_place  integer := (SELECT place FROM synapse.ddl_places WHERE source = v_source);
    v_found  synapse.statement := synapse.next_ddl(p_text, coalesce(v_place, 1), p_escapes);
BEGIN
    IF p_pass AND v_place IS NOT NULL THEN
        DELETE FROM synapse.ddl_places WHERE source = v_source;
    END IF;
    IF p_pass AND (synapse.next_ddl(p_text, v_found.next, p_escapes)).text IS NOT NULL THEN
        INSERT INTO synapse.ddl_places VALUES (v_source, v_found.next);
    END IF;
    RETURN v_found;
END $$;

-- p_context is the trigger function's PG_CONTEXT, in English. p_pass: the statement has ended, and the next call means
-- the next one. All fields are null if the statement cannot be told.
CREATE OR REPLACE FUNCTION synapse.present_ddl(p_tag text, p_context text, p_pass boolean) RETURNS synapse.statement
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_escapes boolean := synapse.noted('caller', '{}')::jsonb #>> '{settings, standard_conforming_strings}' = 'off';
    v_verb    text := lower(split_part(p_tag, ' ', 1) COLLATE "C");
    v_frames  text := substr(p_context, nullif(strpos(p_context, chr(10)), 0) + 1);
    v_text    text;
    v_found   synapse.statement;
BEGIN
    IF v_frames LIKE 'SQL statement "%' THEN
        v_text := regexp_replace(substr(v_frames, 16), E'"(\n(PL/|SQL function "|SQL statement ").*)?$', '');
    ELSIF v_frames LIKE 'SQL function "%' THEN
        SELECT min(prosrc) INTO v_text FROM pg_proc p JOIN pg_language l ON l.oid = prolang AND lanname = 'sql'
         WHERE proname = substring(v_frames FROM E'^SQL function "([^\n]*)" statement')::name AND prosrc ~* v_verb
        HAVING count(DISTINCT prosrc) = 1;
    END IF;
    IF v_frames IS NULL THEN
        v_found := synapse.ddl_of_client(v_escapes, p_pass);
    ELSIF v_text IS NOT NULL THEN
        v_found := synapse.ddl_of_function(v_text, v_escapes, p_pass);
    END IF;
    RETURN CASE WHEN v_found.words[1] = v_verb OR p_tag = 'SELECT INTO' THEN v_found END;
END $$;
