-- What a cluster cannot have of these extensions: each with the reason and the way out.
CREATE OR REPLACE FUNCTION synapse.unfit_extensions(p_names text[]) RETURNS SETOF text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = on
AS $$
BEGIN
    RETURN QUERY SELECT sentence FROM ({unfit extensions}) AS unfit;
END $$;

-- At the start of CREATE EXTENSION only its name is known. Its end shows what CASCADE has brought, and the libraries.
CREATE OR REPLACE FUNCTION synapse.refuse_extensions(s synapse.statement) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_names text[] := ARRAY(SELECT name::text FROM synapse.named(s)
                             WHERE lead IN ('extension', 'exists') AND name NOT IN (SELECT extname FROM pg_extension)
                            UNION SELECT extname::text FROM pg_extension WHERE synapse.is_own_xid(xmin));
BEGIN
    PERFORM synapse.refuse_ddl('a cluster cannot have ' || split_part(sentence, '; hint: ', 1),
                               upper(left(hint, 1)) || substr(hint, 2) || '.')
       FROM synapse.unfit_extensions(v_names) AS sentence, split_part(sentence, '; hint: ', 2) AS hint;
    -- Without one writer nothing tells a node to leave the jobs to another.
    IF 'pg_cron' = ANY (v_names) AND NOT EXISTS (SELECT FROM synapse.one_writer) THEN
        PERFORM synapse.refuse_ddl('with many writers, the extension pg_cron would run each job on each node',
                                   'Use one writer, or keep pg_cron in another database of one server.');
    END IF;
END $$;
