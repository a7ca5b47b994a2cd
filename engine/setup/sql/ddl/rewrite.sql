-- A rewrite puts no rows into the stream.
-- Where a peer would compute other values, all rows are sent again: the key may be among them.

CREATE OR REPLACE FUNCTION synapse.note_refill(p_table oid) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_limit text := synapse.noted('resend_limit', '256MB');
    v_bytes bigint := synapse.noted('resent', '0')::bigint + pg_table_size(p_table);
BEGIN
    IF v_bytes > pg_size_bytes(v_limit) THEN
        PERFORM synapse.refuse_ddl(
                    format('all rows of %s would have to be sent to the other nodes, which is more than %s',
                           p_table::regclass, v_limit),
                    'Add the column without a default, set the default, and fill the rows in portions. '
                    'Or raise synapse.ddl_resend_limit.',
                    '54000');
    ELSIF EXISTS (SELECT FROM pg_trigger WHERE tgrelid = p_table AND tgenabled IN ('A', 'R') AND NOT tgisinternal) THEN
        PERFORM synapse.refuse_ddl(format('all rows of %s have to be sent again, and its triggers would fire for that',
                                          p_table::regclass),
                                   'Disable those that are ENABLE ALWAYS or ENABLE REPLICA for this transaction.');
    END IF;
    PERFORM synapse.note('resent', v_bytes::text),
            synapse.note('refill', (synapse.noted('refill', '{}')::oid[] || p_table)::text);
END $$;

-- Before a change to a type of time: notes whether a stored text is one like 'now', which each node reads differently.
CREATE OR REPLACE FUNCTION synapse.find_now(s synapse.statement) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    c record;
BEGIN
    FOR c IN SELECT attrelid::regclass AS relation, attname
               FROM synapse.tables_ahead('ALTER TABLE', s) ahead
               JOIN pg_class r ON r.oid = ahead.oid AND relkind = 'r'
               JOIN pg_attribute ON attrelid = r.oid JOIN pg_type t ON t.oid = atttypid
              WHERE typcategory = 'S' AND attname IN (SELECT synapse.bare(unnest(s.words))) LOOP
        PERFORM synapse.on_all_rows(
                    c.relation,
                    format('LOCK TABLE ONLY %1$s; '
                           'SELECT pg_catalog.set_config(''synapse.ddl_casts_now'', ''on'', true) '
                           'FROM ONLY %1$s WHERE %I::pg_catalog.text COLLATE "C" OPERATOR(pg_catalog.~*) %L LIMIT 1',
                           c.relation, c.attname, '^[ "[({]*(now|today|tomorrow|yesterday)([^a-z]|$)'),
                    '{}');
    END LOOP;
END $$;

CREATE OR REPLACE FUNCTION synapse.ddl_rewrites() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET lc_messages = 'C' SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
    v_context text;
    -- AT_REWRITE_* of event_trigger.h: 1 is SET LOGGED or UNLOGGED, 2 a new column, 4 a new type.
    v_reason  integer := pg_event_trigger_table_rewrite_reason();
    v_was     "char" := (SELECT relpersistence FROM pg_class
                          WHERE oid = pg_event_trigger_table_rewrite_oid() AND relkind = 'r');
    v_hint    text;
BEGIN
    IF synapse.is_captured(tg_tag, 0) AND synapse.ddl_way() = 'replicate' THEN
        GET DIAGNOSTICS v_context = PG_CONTEXT;
        PERFORM synapse.borrow_for_rewrite(pg_event_trigger_table_rewrite_oid()) WHERE v_reason & 2 = 2;
        PERFORM synapse.refuse_invalid(ARRAY(
                    SELECT indexrelid FROM pg_index WHERE indrelid = pg_event_trigger_table_rewrite_oid()));
        IF v_reason & 1 = 1 AND v_was = 'u'
           OR v_reason & 1 = 0 AND v_was = 'p'
              AND (synapse.noted('casts_now', NULL) IS NOT NULL
                   OR synapse.varies(synapse.present_ddl(tg_tag, v_context, false))) THEN
            PERFORM synapse.note_refill(pg_event_trigger_table_rewrite_oid());
            IF v_was = 'u' THEN
                PERFORM synapse.refuse_emptied(pg_event_trigger_table_rewrite_oid());
                RAISE NOTICE 'synapse: the rows of % replace those that other nodes have in it',
                             pg_event_trigger_table_rewrite_oid()::regclass;
            END IF;
        ELSIF v_reason & 1 = 1 THEN
            RAISE WARNING 'synapse: the other nodes get no further changes of %, and a failover empties it',
                          pg_event_trigger_table_rewrite_oid()::regclass
                USING HINT = 'SET LOGGED sends the rows again. Do that before you add a constraint.';
        END IF;
    END IF;
EXCEPTION WHEN OTHERS THEN
    IF SQLERRM NOT LIKE 'schema change refused: %' THEN
        RAISE;
    END IF;
    GET STACKED DIAGNOSTICS v_hint = PG_EXCEPTION_HINT;
    RAISE USING ERRCODE = SQLSTATE, MESSAGE = SQLERRM, HINT = v_hint;
END $$;

-- Runs a statement over all rows of a table as its owner, because planning it runs the owner's functions.
-- No trigger fires.
CREATE OR REPLACE FUNCTION synapse.on_all_rows(p_table oid, p_text text, p_settings jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
SET session_replication_role = replica SET synapse.ddl = 'ignore' SET synapse.adopting = 'on'
AS $$
BEGIN
    PERFORM synapse.run_as(pg_get_userbyid(relowner), p_settings,
                           CASE WHEN relforcerowsecurity
                                THEN format('ALTER TABLE %1$s NO FORCE ROW LEVEL SECURITY; %2$s; '
                                            'ALTER TABLE %1$s FORCE ROW LEVEL SECURITY',
                                            p_table::regclass, p_text)
                                ELSE p_text END)
       FROM pg_class WHERE oid = p_table;
END $$;

-- The tables to send again. The note can be forged, and the locks cannot.
CREATE OR REPLACE FUNCTION synapse.to_refill() RETURNS SETOF oid
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF synapse.noted('refill', NULL) IS NOT NULL THEN
        RETURN QUERY SELECT relation FROM pg_locks WHERE pid = pg_backend_pid() AND mode = 'AccessExclusiveLock'
                     INTERSECT SELECT unnest(synapse.noted('refill', NULL)::oid[]);
    END IF;
END $$;

CREATE OR REPLACE FUNCTION synapse.emit_refill(p_table oid) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM synapse.emit('refill', format('new rows of %s', p_table::regclass),
                         jsonb_build_object('table', p_table::regclass,
                                            'settings', synapse.noted('caller', NULL)::jsonb -> 'settings'),
                         p_table);
END $$;

-- A peer that empties the table before the statement computes nothing that could fail there. It needs the rows if the
-- statement checks a foreign key to them, or if its sequence has to pass the numbers that they get.
CREATE OR REPLACE FUNCTION synapse.empty_first(s synapse.statement) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM synapse.emit_refill(t) FROM synapse.to_refill() AS t
      WHERE s.shape ~ '^alter (table|type) ' AND s.text !~* 'serial|identity|nextval'
        AND NOT EXISTS (SELECT FROM pg_constraint k WHERE confrelid = t AND conrelid <> t AND age(k.xmin) <= 0);
END $$;

CREATE OR REPLACE FUNCTION synapse.send_rows(s synapse.statement, p_altered oid) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET synapse.adopting = 'on'
AS $$
DECLARE
    v_settings jsonb := synapse.noted('caller', NULL)::jsonb -> 'settings';
    v_table    oid;
    v_columns  text;
BEGIN
    -- The default of a domain is not in the statement, where portable() could replace it.
    PERFORM synapse.note_refill(attrelid)
       FROM pg_attribute a JOIN pg_type t ON t.oid = atttypid JOIN pg_class c ON c.oid = attrelid
      WHERE s.shape ~ ' add ' AND attrelid = ANY (ARRAY(SELECT synapse.with_heirs(p_altered)))
        AND relpersistence = 'p' AND atthasmissing AND NOT atthasdef
        AND typdefaultbin::text !~ '^[{]CONST' AND typname IN (SELECT synapse.bare(unnest(s.words)));
    FOR v_table IN SELECT * FROM synapse.to_refill() LOOP
        SELECT string_agg(quote_ident(attname), ', ') INTO v_columns
          FROM pg_attribute WHERE attrelid = v_table AND attnum > 0 AND NOT attisdropped AND attgenerated = '';
        PERFORM synapse.adopt_table(v_table), synapse.emit_refill(v_table);
        BEGIN
            PERFORM synapse.on_all_rows(
                        v_table,
                        format('WITH old AS (DELETE FROM ONLY %1$s RETURNING %3$s) INSERT INTO %1$s %2$s OVERRIDING '
                               'SYSTEM VALUE SELECT %4$s FROM old',
                               v_table::regclass, '(' || v_columns || ')', coalesce(v_columns, '1'), v_columns),
                        v_settings);
        EXCEPTION WHEN check_violation OR not_null_violation THEN
            PERFORM synapse.refuse_ddl(
                        format('all rows of %s have to be sent again, and some break a constraint that is NOT VALID',
                               v_table::regclass),
                        'Fix these rows first, or add the constraint afterwards.', SQLSTATE);
        END;
        PERFORM synapse.emit('end');
        PERFORM synapse.keep_rows(relation)
           FROM synapse.kinds
          WHERE CASE WHEN (relation, kind) = (v_table, 'reference') THEN synapse.concerns_cells() END;
        PERFORM synapse.refuse_ddl(format('each cell would number its rows of %s from 1', relation),
                                   'Create the sequence first, and add the column with DEFAULT nextval(...).')
           FROM synapse.kinds
          WHERE (relation, kind) = (v_table, 'sharded') AND synapse.noted('following', NULL) IS NOT NULL
            AND s.shape ~ ' ((small|big)?serial[248]?|identity)( |$)' AND pg_relation_size(v_table) > 0;
    END LOOP;
    PERFORM synapse.note('refill', NULL), synapse.note('casts_now', NULL);
END $$;
