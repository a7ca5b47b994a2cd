-- A peer builds an index of CREATE UNIQUE INDEX CONCURRENTLY after its client was told that it stands. If that peer
-- becomes the writer meanwhile, it would take duplicates.
-- So a trigger keeps the endpoints' writes from the table until the job is done.

CREATE OR REPLACE FUNCTION synapse.not_unique_yet() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_index text;
BEGIN
    FOR v_index IN SELECT body ->> 'index' FROM synapse.ddl_jobs WHERE to_regclass(body ->> 'unique on') = tg_relid LOOP
        RAISE serialization_failure USING MESSAGE = format('the new writer is still building unique index %s', v_index),
            HINT = 'Retry the transaction. If this lasts, synapsectl status says why.';
    END LOOP;
    RETURN new;
END $$;

-- The fence comes before the build, whose lock would keep it out. The wait outlasts autovacuum.
CREATE OR REPLACE FUNCTION synapse.fence_until_unique(p_table regclass) RETURNS void
LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp SET synapse.ddl = 'ignore'
SET session_replication_role = replica SET lock_timeout = '3s'
AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM pg_trigger WHERE (tgrelid, tgname) = (p_table, 'synapse_unique')) THEN
        EXECUTE format(
            'CREATE TRIGGER synapse_unique BEFORE INSERT OR UPDATE ON %s FOR EACH ROW '
            'WHEN (current_setting(''synapse.on_writer'', true) = ''on'') EXECUTE FUNCTION synapse.not_unique_yet()',
            p_table);
        UPDATE pg_trigger SET tgisinternal = true WHERE (tgrelid, tgname) = (p_table, 'synapse_unique');
    END IF;
END $$;

-- A long reader keeps a trigger from being dropped. It lets all writes pass then, and goes after a later job.
CREATE OR REPLACE FUNCTION synapse.lower_unique_fences() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET synapse.ddl = 'ignore' SET session_replication_role = replica
AS $$
DECLARE
    v_table regclass;
BEGIN
    FOR v_table IN SELECT tgrelid FROM pg_trigger WHERE tgfoid = 'synapse.not_unique_yet'::regproc LOOP
        CONTINUE WHEN NOT synapse.try_lock(v_table, 'ACCESS EXCLUSIVE', '80ms');
        CONTINUE WHEN EXISTS (SELECT FROM synapse.ddl_jobs WHERE to_regclass(body ->> 'unique on') = v_table);
        EXECUTE format('DROP TRIGGER synapse_unique ON %s', v_table);
    END LOOP;
END $$;
