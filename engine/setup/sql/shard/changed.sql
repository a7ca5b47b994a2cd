-- A transaction that has renamed or sharded a table, or has changed code, is planned by what its server says alone
-- (decision 44). shard/planner/src/facts/changed.rs reads these answers.

-- One of these functions that may have a query or change its session, by its words.
CREATE OR REPLACE FUNCTION synapse.may_query(p_functions oid[]) RETURNS name
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
    WITH own AS (
        SELECT p.oid, proname, prolang, lower(coalesce(pg_get_function_sqlbody(p.oid), prosrc)) AS source
          FROM pg_proc p
         WHERE p.oid >= 16384 AND pronamespace <> 'synapse'::regnamespace
           -- The constructors of a range are parts of it.
           AND NOT EXISTS (SELECT FROM pg_depend
                            WHERE (classid, objid) = (p.tableoid, p.oid) AND deptype IN ('e', 'i')))
    SELECT proname
      FROM own JOIN pg_language l ON l.oid = prolang
     WHERE own.oid = ANY (p_functions)
       AND (lanname NOT IN ('sql', 'plpgsql')
            OR source ~ '\m(from|update|insert|merge|truncate|execute|table|copy|notify|listen|nextval|reset|'
                        'create|alter|drop|grant|revoke|set\w*|pg_\w+|\w+_to_xml)\M'
            OR EXISTS (SELECT FROM own other
                        WHERE other.oid <> own.oid AND strpos(own.source, lower(other.proname)) > 0))
     ORDER BY 1 LIMIT 1
$$;

-- The code that may have a query and runs when a relation is read or written, and the columns that sequences fill.
CREATE OR REPLACE FUNCTION synapse.code_of(p_relation oid, p_role name) RETURNS jsonb
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
    WITH RECURSIVE reached (relation) AS (
        SELECT p_relation
        UNION
        SELECT it
          FROM reached,
               LATERAL (SELECT inhrelid FROM pg_inherits WHERE inhparent = relation
                        UNION ALL
                        SELECT conrelid FROM pg_constraint
                         WHERE confrelid = relation AND concat(confdeltype, confupdtype) !~ '^[ar]+$') AS below (it)),
    parts (class, object) AS (
        SELECT tableoid, oid FROM pg_trigger WHERE tgrelid IN (TABLE reached) AND NOT tgisinternal AND tgenabled <> 'D'
        UNION ALL SELECT tableoid, oid FROM pg_attrdef WHERE adrelid IN (TABLE reached)
        UNION ALL SELECT tableoid, oid FROM pg_constraint WHERE conrelid IN (TABLE reached) OR contypid >= 16384)
    SELECT jsonb_build_object(
               'read_by',
               coalesce(
                   (SELECT 'its policy ' || polname FROM pg_policy p JOIN pg_class c ON c.oid = polrelid
                     WHERE c.oid = p_relation AND relrowsecurity
                       AND (relforcerowsecurity OR NOT pg_has_role(p_role, relowner, 'USAGE'))
                       AND (concat(polqual, polwithcheck) ~ 'SUBLINK'
                            OR synapse.may_query(ARRAY(SELECT refobjid FROM pg_depend
                                                        WHERE (classid, objid) = (p.tableoid, p.oid))) IS NOT NULL)
                     LIMIT 1),
                   synapse.may_query(ARRAY(SELECT oprcode::oid FROM pg_operator WHERE oid >= 16384
                                           UNION ALL SELECT castfunc FROM pg_cast WHERE oid >= 16384))),
               'written_by',
               coalesce(
                   (SELECT 'its rule ' || rulename FROM pg_rewrite
                     WHERE ev_class IN (TABLE reached) AND ev_type <> '1' LIMIT 1),
                   (SELECT 'its trigger ' || tgname FROM pg_trigger
                     WHERE tgrelid IN (TABLE reached) AND NOT tgisinternal
                       AND coalesce(tgoldtable, tgnewtable) IS NOT NULL LIMIT 1),
                   synapse.may_query(ARRAY(SELECT refobjid FROM parts
                                             JOIN pg_depend ON (classid, objid) = (class, object)
                                            WHERE refclassid = 'pg_proc'::regclass))),
               'numbered',
               ARRAY(SELECT DISTINCT attname FROM synapse.numbered_shards WHERE relation = p_relation AND NOT is_key))
$$;
