-- With one writer, the triggers of users that fire for replicated rows too. What they write for those stays on each
-- peer, on top of what the writer's have written.
CREATE OR REPLACE FUNCTION synapse.triggers_on_peers() RETURNS TABLE (relation regclass, name name, way_out text)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
    SELECT tgrelid, tgname,
           format('use ENABLE TRIGGER, or if its function writes no replicated table and changes no row: '
                  'COMMENT ON FUNCTION %s IS %L', tgfoid::regprocedure, 'synapse: fires on each node')
      FROM pg_trigger JOIN pg_proc p ON p.oid = tgfoid JOIN pg_class c ON c.oid = tgrelid
     WHERE tgenabled IN ('A', 'R') AND NOT tgisinternal AND relpersistence = 'p'
       AND pronamespace <> 'synapse'::regnamespace AND EXISTS (SELECT FROM synapse.one_writer)
       AND coalesce(obj_description(tgfoid, 'pg_proc'), '') NOT LIKE '%synapse: fires on each node%'
$$;

-- What this server stores that no peer has, and that the operator has not declared local (decision 55). Each line says
-- what it is, and the way out. p_excluded names the catalogues that are declared local, and p_databases the databases.
CREATE OR REPLACE FUNCTION synapse.only_here(p_excluded text[], p_databases text[]) RETURNS SETOF text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN QUERY
        SELECT 'large objects; hint: turn their columns into bytea and lo_unlink them on that server''s own port, '
               'or add "pg_catalog.pg_largeobject" to [replication] exclude'
         WHERE 'pg_largeobject' <> ALL (p_excluded) AND EXISTS (SELECT FROM pg_largeobject_metadata)
        UNION ALL
        SELECT 'security labels of roles or databases; hint: set them on each server''s own port, '
               'and add "pg_catalog.pg_shseclabel" to [replication] exclude'
         WHERE 'pg_shseclabel' <> ALL (p_excluded) AND EXISTS (SELECT FROM pg_shseclabel)
        UNION ALL
        SELECT format('the database %1$I; hint: adopt it as a cluster of its own, '
                      'or run there: COMMENT ON DATABASE %1$I IS ''synapse: not replicated''', name)
          FROM synapse.other_databases() AS name WHERE name <> ALL (p_databases)
        UNION ALL
        SELECT format('the subscription %1$I; hint: drop it, '
                      'or run there: COMMENT ON SUBSCRIPTION %1$I IS ''synapse: not replicated''', subname)
          FROM pg_subscription s JOIN pg_database d ON d.oid = subdbid
         WHERE datname = current_database() AND subname !~ '^synapse_import_'
           AND coalesce(obj_description(s.oid, 'pg_subscription'), '') NOT LIKE '%synapse: not replicated%'
        UNION ALL
        SELECT format('the publication %1$I; hint: %2$s'
                      'run there: COMMENT ON PUBLICATION %1$I IS ''synapse: not replicated''', pubname,
                      CASE WHEN NOT (synapse.describe_publication(pubname) -> 'is_filtered')::boolean THEN
                          format('copy it to the others by ALTER PUBLICATION %I OWNER TO %s through an endpoint, or ',
                                 pubname, pubowner::regrole) END)
          FROM pg_publication p
         WHERE pubname !~ '^synapse(_|$)' AND EXISTS (SELECT FROM synapse.one_writer)
           AND (SELECT definition FROM synapse.feed_publications WHERE name = pubname ORDER BY version DESC LIMIT 1)
               IS NULL
           AND coalesce(obj_description(p.oid, 'pg_publication'), '') NOT LIKE '%synapse: not replicated%'
        UNION ALL
        SELECT format('what the trigger %I on %s writes for replicated rows; hint: %s', name, relation, way_out)
          FROM synapse.triggers_on_peers()
        UNION ALL
        SELECT 'the work of ' || it FROM synapse.unfit_extensions(ARRAY(SELECT extname::text FROM pg_extension)) AS it;
END $$;
