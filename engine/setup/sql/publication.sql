-- From 18 on PostgreSQL refuses the application's UPDATE and DELETE where the replica identity holds a generated column
-- that is not published: those that are stored are.
CREATE OR REPLACE FUNCTION synapse.publish() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_with text := 'publish = ''insert, update, delete, truncate'', publish_via_partition_root = false';
    v_now  jsonb := (SELECT to_jsonb(p) FROM pg_catalog.pg_publication p WHERE pubname = 'synapse');
BEGIN
    IF current_setting('server_version_num')::int >= 180000 THEN
        v_with := v_with || ', publish_generated_columns = stored';
    END IF;
    IF v_now IS NULL THEN
        EXECUTE format('CREATE PUBLICATION synapse FOR ALL TABLES WITH (%s)', v_with);
    ELSIF NOT v_now @> '{"pubinsert": true, "pubupdate": true, "pubdelete": true, "pubtruncate": true, '
                       '"pubviaroot": false}'
          OR coalesce(v_now ->> 'pubgencols', 's') <> 's' THEN
        EXECUTE format('ALTER PUBLICATION synapse SET (%s)', v_with);
    END IF;
    PERFORM synapse.hide_from_dumps();
END $$;

REVOKE ALL ON FUNCTION synapse.publish() FROM PUBLIC;

SELECT synapse.publish();
