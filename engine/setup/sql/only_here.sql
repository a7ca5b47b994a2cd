-- With one writer, the code of users that runs for replicated rows too, and may write: triggers and rules that always
-- fire, and functions behind a CHECK, an index or a generated column. What it writes for those rows stays on each peer,
-- on top of what it has written on the writer. `object` is the table or the domain.
CREATE OR REPLACE FUNCTION synapse.code_on_peers()
RETURNS TABLE (object oid, function oid, what text, way_out text)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
    WITH RECURSIVE users (class, id, object) AS (
        SELECT tableoid, oid, greatest(conrelid, contypid) FROM pg_constraint WHERE contype = 'c' AND oid >= 16384
        UNION ALL
        SELECT 'pg_class'::regclass, indexrelid, indrelid FROM pg_index
         WHERE indexprs IS NOT NULL OR indpred IS NOT NULL
        -- Up to 14 the column has the dependencies of its expression.
        UNION ALL
        SELECT class, id, adrelid
          FROM pg_attrdef d JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum),
               LATERAL (VALUES (d.tableoid, d.oid), ('pg_class'::regclass, adrelid)) AS v (class, id)
         WHERE attgenerated <> ''),
    called (object, function) AS (
        SELECT object, refobjid
          FROM users JOIN pg_depend ON (classid, objid, refclassid) = (class, id, 'pg_proc'::regclass)
        UNION
        SELECT object, p.oid
          FROM called JOIN pg_proc caller ON caller.oid = function,
               regexp_matches(concat(caller.prosrc, pg_get_function_sqlbody(caller.oid)),
                              '(?:"([^"]+)"|([[:alnum:]_$]+)) *[(]', 'g') AS m
          JOIN pg_proc p ON p.proname = coalesce(m[1], lower(m[2]))::name AND p.oid >= 16384),
    found (object, function, what, instead) AS (
        SELECT tgrelid, tgfoid, format('the trigger %I on %s', tgname, tgrelid::regclass), 'use ENABLE TRIGGER'
          FROM pg_trigger WHERE tgenabled IN ('A', 'R') AND NOT tgisinternal
        UNION ALL
        SELECT object, function,
               format('the function %s in a constraint or an index of %s', function::regprocedure,
                      coalesce((SELECT oid::regclass::text FROM pg_class WHERE oid = object), object::regtype::text)),
               'write in a trigger'
          FROM called JOIN pg_proc p ON p.oid = function
         WHERE provolatile = 'v'
           AND concat(prosrc, pg_get_function_sqlbody(p.oid))
               ~* '\m((insert|merge)\s+into|delete\s+from|update(\s+\S+){1,4}\s+set)\M')
    SELECT object, function, what,
           format('%s, or if its function writes no replicated table and changes no row: COMMENT ON FUNCTION %s IS %L',
                  instead, function::regprocedure, 'synapse: fires on each node')
      FROM found JOIN pg_proc p ON p.oid = function
     WHERE pronamespace <> 'synapse'::regnamespace AND EXISTS (SELECT FROM synapse.one_writer)
       AND NOT EXISTS (SELECT FROM pg_class WHERE oid = object AND relpersistence <> 'p')
       AND coalesce(obj_description(function, 'pg_proc'), '') NOT LIKE '%synapse: fires on each node%'
    UNION ALL
    SELECT ev_class, 0, format('the rule %I on %s', rulename, ev_class::regclass), 'use ENABLE RULE'
      FROM pg_rewrite JOIN pg_class c ON c.oid = ev_class
     WHERE ev_enabled IN ('A', 'R') AND relkind IN ('r', 'p') AND relpersistence = 'p'
       AND EXISTS (SELECT FROM synapse.one_writer)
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
        SELECT format('the meaning of the OIDs in %1$s, because each node numbers its tables and functions itself; '
                      'hint: use a type like regclass, or run: COMMENT ON COLUMN %1$s IS ''synapse: local OIDs''',
                      format('%s.%I', attrelid::regclass, attname))
          FROM pg_attribute JOIN pg_class c ON c.oid = attrelid JOIN pg_namespace n ON n.oid = relnamespace
         WHERE CASE WHEN atttypid IN ('oid'::regtype, 'oid[]'::regtype) AND attnum > 0 AND c.oid >= 16384
                         AND (relkind, relpersistence) = ('r', 'p') AND NOT synapse.is_local_schema(nspname)
                    THEN pg_relation_size(c.oid) > 0
                         AND NOT EXISTS (SELECT FROM pg_attribute a
                                          WHERE a.attrelid IN (c.oid, pg_partition_root(c.oid))
                                            AND a.attname = pg_attribute.attname
                                            AND col_description(a.attrelid, a.attnum) LIKE '%synapse: local OIDs%') END
           AND 'pg_largeobject' <> ALL (p_excluded) AND EXISTS (SELECT FROM synapse.one_writer)
        UNION ALL
        SELECT format('what %s writes for replicated rows; hint: %s', what, way_out) FROM synapse.code_on_peers()
        UNION ALL
        SELECT 'the work of ' || it FROM synapse.unfit_extensions(ARRAY(SELECT extname::text FROM pg_extension)) AS it;
END $$;
