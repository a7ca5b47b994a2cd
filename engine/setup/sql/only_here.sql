-- What this server stores that no peer has, and that the operator has not declared local (decision 55). Each line says
-- what it is, and the way out. p_with_objects is false if large objects are declared local.
CREATE OR REPLACE FUNCTION synapse.only_here(p_with_objects boolean) RETURNS SETOF text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN QUERY
        SELECT 'large objects; hint: turn their columns into bytea and lo_unlink them on that server''s own port, '
               'or add "pg_catalog.pg_largeobject" to [replication] exclude'
         WHERE p_with_objects AND EXISTS (SELECT FROM pg_largeobject_metadata)
        UNION ALL
        SELECT format('the database %1$I; hint: adopt it as a cluster of its own, '
                      'or run there: COMMENT ON DATABASE %1$I IS ''synapse: not replicated''', name)
          FROM synapse.other_databases() AS name
        UNION ALL
        SELECT format('the subscription %1$I; hint: drop it, '
                      'or run there: COMMENT ON SUBSCRIPTION %1$I IS ''synapse: not replicated''', subname)
          FROM pg_subscription s JOIN pg_database d ON d.oid = subdbid
         WHERE datname = current_database() AND subname !~ '^synapse_import_'
           AND coalesce(obj_description(s.oid, 'pg_subscription'), '') NOT LIKE '%synapse: not replicated%';
END $$;
