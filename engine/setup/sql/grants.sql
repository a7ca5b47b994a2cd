-- GRANT, REVOKE and DROP OWNED change rows of pg_class without a lock on the relation. They fail with "tuple
-- concurrently updated" if the daemon changes such a row meanwhile, by moving a sequence or adding a first trigger.
--
-- So both lock this view: those statements in ROW EXCLUSIVE mode, and the daemon in SHARE mode. Neither mode excludes
-- itself, as one of an advisory lock would. The daemon waits only briefly, and tries again later.
DO $$ BEGIN PERFORM synapse.define_view('synapse.grants_lock', 'SELECT true AS is_empty WHERE false'); END $$;

CREATE OR REPLACE FUNCTION synapse.lock_for_grant(p_tag text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF p_tag IN ('GRANT', 'REVOKE', 'DROP OWNED') THEN
        LOCK TABLE synapse.grants_lock IN ROW EXCLUSIVE MODE;
    END IF;
END $$;
