-- Advisory locks need no privilege, so any session can take ours (engine/identity/src/advisory.rs has the list).
-- The daemon ends those that must not.

CREATE OR REPLACE FUNCTION synapse.may_write_references(p_role oid) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
    SELECT EXISTS (SELECT FROM synapse.kinds
                    WHERE kind = 'reference'
                      AND (has_any_column_privilege(p_role, relation, 'INSERT, UPDATE')
                           OR has_table_privilege(p_role, relation, 'DELETE, TRUNCATE')))
$$;

-- The sessions of applications that hold or want one of our locks, and cannot need it:
--
-- * Only the daemon takes these keys exclusively. Such a session is ended at once.
-- * The others are taken for a change of the schema, of roles or of a reference table. A reader of a preset that keeps
--   others waiting with one is ended if p_before has it. So is any role that keeps a new writer from the lock
--   `writer` or `takes_writes`, which a look at them takes for a moment.
--
-- A prepared transaction has no process, and is only named.
CREATE OR REPLACE FUNCTION synapse.end_intruders(p_before integer[])
RETURNS TABLE (process integer, role name, key text, is_ended boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$ BEGIN RETURN QUERY
    WITH ours AS MATERIALIZED (
        SELECT pid, classid, objid, granted,
               mode = 'ExclusiveLock' AND (classid, objid)
               NOT IN (({lock roles}), ({lock broadcast}), ({lock loan_answer})) AS is_the_daemons
          FROM pg_locks
         WHERE locktype = 'advisory' AND objsubid = 2
           AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
           AND (classid = {class cluster} AND objid BETWEEN {key ddl_listener} AND {key takes_writes}
                OR classid BETWEEN {class wants_ddl_lock} AND {class shard}
                OR (classid, objid) = ({lock provisional_commit}))),
    -- The daemon only tries `new_code` and `cached_catalog`, so it is not seen to wait.
    suspects AS MATERIALIZED (
        SELECT * FROM ours l
         WHERE is_the_daemons
            OR classid = {class cluster} AND granted
               AND (objid IN ({key new_code}, {key cached_catalog})
                    OR EXISTS (SELECT FROM ours w
                                WHERE (w.classid, w.objid) = (l.classid, l.objid) AND NOT w.granted))),
    intruders AS MATERIALIZED (
        SELECT s.pid, pg_get_userbyid(usesysid) AS role,
               min(format('(%s, %s)', classid, objid)) AS key, bool_or(is_the_daemons) AS is_sure
          FROM suspects s LEFT JOIN pg_stat_get_activity(NULL) a ON a.pid = s.pid
         WHERE CASE WHEN s.pid IS NULL THEN is_the_daemons
                    WHEN usesysid IS NULL OR wait_event = 'SyncRep'
                         OR has_function_privilege(usesysid, 'synapse.sweep(boolean)', 'EXECUTE')
                    THEN false
                    WHEN is_the_daemons OR objid IN ({key writer}, {key takes_writes}) THEN true
                    ELSE synapse.is_preset_reader(pg_get_userbyid(usesysid))
                         AND NOT (objid IN ({key broadcast}, {key decision})
                                  AND synapse.may_write_references(usesysid)) END
         GROUP BY 1, 2)
    SELECT pid, i.role, i.key,
           coalesce(CASE WHEN is_sure OR pid = ANY (p_before) THEN pg_terminate_backend(pid) END, false)
      FROM intruders i;
END $$;
