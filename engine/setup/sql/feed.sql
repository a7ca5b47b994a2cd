-- The change feed (decision 52). The writer's daemon of main keeps these tables, and they are replicated within main.
-- Positions are counted, and are no places in any WAL.
CREATE TABLE IF NOT EXISTS synapse.feeds (
    name         text    PRIMARY KEY,
    publications text[]  NOT NULL,
    confirmed    bigint  NOT NULL,
    is_temporary boolean NOT NULL,
    is_active    boolean NOT NULL,
    lost         text
);

-- `Round` in shard/feed. `published` is the last version of a publication after it.
CREATE TABLE IF NOT EXISTS synapse.feed_rounds (
    begins    bigint      PRIMARY KEY,
    ends      bigint      NOT NULL,
    published bigint      NOT NULL,
    made      timestamptz NOT NULL,
    round     bytea       NOT NULL
);

-- From the first feed on, or the first change of a publication through an endpoint, each publication of the writer gets
-- a row with each change of its tables, in the same transaction. So the feed knows what it had at each position, also
-- before a consumer has named it. The other nodes make theirs alike.
CREATE TABLE IF NOT EXISTS synapse.feed_publications (
    name       text   NOT NULL,
    version    bigint NOT NULL,
    definition jsonb,
    PRIMARY KEY (name, version)
);

CREATE OR REPLACE FUNCTION synapse.describe_publication(p_name text) RETURNS jsonb
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
    p         jsonb := (SELECT to_jsonb(it) FROM pg_publication it WHERE pubname = p_name);
    v_id      oid := p ->> 'oid';
    v_all     boolean := (p -> 'puballtables')::boolean OR v_id IN (TABLE synapse.wide_publications);
    v_schemas text[] := '{}';
BEGIN
    IF p IS NULL THEN
        RETURN NULL;
    ELSIF current_setting('server_version_num')::integer >= 150000 THEN
        v_schemas := ARRAY(SELECT nspname FROM pg_publication_namespace JOIN pg_namespace n ON n.oid = pnnspid
                            WHERE pnpubid = v_id AND NOT v_all ORDER BY 1);
    END IF;
    RETURN jsonb_build_object(
        'owner', pg_get_userbyid((p ->> 'pubowner')::oid), 'all', v_all, 'schemas', v_schemas,
        'via_root', p -> 'pubviaroot', 'generated', (p ->> 'pubgencols' = 's') IS TRUE,
        'actions', jsonb_build_object('insert', p -> 'pubinsert', 'update', p -> 'pubupdate',
                                      'delete', p -> 'pubdelete', 'truncate', p -> 'pubtruncate'),
        'is_filtered', EXISTS (SELECT FROM pg_publication_rel r, to_jsonb(r) AS it
                                WHERE prpubid = v_id AND coalesce(it ->> 'prqual', it ->> 'prattrs') IS NOT NULL),
        'listed', ARRAY(SELECT prrelid::regclass::text FROM pg_publication_rel
                         WHERE prpubid = v_id AND NOT v_all ORDER BY prrelid::regclass::text COLLATE "C"),
        'tables', ARRAY(
            SELECT jsonb_build_object('schema', n.nspname, 'name', c.relname,
                                      'root', ARRAY[rn.nspname, r.relname],
                                      'partitions', count(*) OVER (PARTITION BY r.oid),
                                      'sharded', k.kind IS NOT DISTINCT FROM 'sharded',
                                      'modifiers', ARRAY(
                                          SELECT jsonb_build_array(attname, atttypid::bigint, atttypmod)
                                            FROM pg_attribute JOIN pg_type t ON t.oid = atttypid
                                           WHERE attrelid = c.oid AND attnum > 0 AND typmodin <> 0 ORDER BY attnum))
              FROM (SELECT DISTINCT relid FROM pg_get_publication_tables(p_name)) AS named
              JOIN pg_class r ON r.oid = named.relid JOIN pg_namespace rn ON rn.oid = r.relnamespace
              LEFT JOIN LATERAL (SELECT relid FROM pg_partition_tree(r.oid) WHERE r.relkind = 'p') AS part ON true
              JOIN pg_class c ON c.oid = coalesce(part.relid, r.oid) JOIN pg_namespace n ON n.oid = c.relnamespace
              LEFT JOIN synapse.kinds k ON k.relation = c.oid
             WHERE c.relkind = 'r' AND NOT synapse.is_local_schema(n.nspname) ORDER BY n.nspname, c.relname));
END $$;

-- Notes what has changed of the publications. The daemon names those that a feed reads. A peer that repeats a statement
-- gets the row of its origin instead.
CREATE OR REPLACE FUNCTION synapse.note_publications(p_more text[] DEFAULT NULL) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_way text := current_setting('synapse.ddl', true);
    p     record;
BEGIN
    IF p_more IS NULL AND NOT EXISTS (TABLE synapse.feed_publications) AND NOT EXISTS (TABLE synapse.feeds)
       OR v_way = 'replay' OR v_way = 'ignore' AND current_setting('session_replication_role') = 'replica' THEN
        RETURN;
    END IF;
    FOR p IN SELECT name, now, was
               FROM (SELECT name FROM synapse.feed_publications UNION SELECT unnest(p_more)
                     UNION SELECT pubname FROM pg_publication
                            WHERE pubname <> 'synapse' AND (p_more IS NOT NULL OR (SELECT synapse.is_writer())))
                    AS named
              CROSS JOIN synapse.describe_publication(name) AS now
               LEFT JOIN LATERAL (SELECT definition FROM synapse.feed_publications noted WHERE noted.name = named.name
                                   ORDER BY version DESC LIMIT 1) AS last (was) ON true
              WHERE now IS DISTINCT FROM was
    LOOP
        IF (p.now -> 'is_filtered')::boolean OR p.name = 'synapse' THEN
            -- It stays this server's own.
            CONTINUE WHEN p.was IS NULL AND p.name <> ALL (coalesce(p_more, '{}'));
            IF p.name = ANY (p_more) OR EXISTS (TABLE synapse.feeds) THEN
                RAISE feature_not_supported USING
                    MESSAGE = format('a feed cannot read the publication %I', p.name),
                    HINT = 'Give feeds a publication of your own, without row filters and lists of columns. '
                           'For a slot on one server, create another.';
            END IF;
            -- The copies are dropped.
            p.now := NULL;
        END IF;
        INSERT INTO synapse.feed_publications
        SELECT p.name, coalesce(max(version), 0) + 1, p.now FROM synapse.feed_publications;
        PERFORM synapse.note('published', 'on')
          WHERE jsonb_build_array(p.was, p.now) @? '$[*].tables[*] ? (@.sharded == true)';
    END LOOP;
END $$;

-- Tells the other cells of a new version that concerns their rows, so that each branch says which changes come after
-- it. On a server's own port, a statement about a publication is in no transaction of several cells. Nor is a
-- DETACH PARTITION CONCURRENTLY. A user's function may be in one, so the outermost call must be our event trigger.
CREATE OR REPLACE FUNCTION synapse.keep_published() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_calls text;
BEGIN
    GET DIAGNOSTICS v_calls = PG_CONTEXT;
    IF synapse.noted('published', NULL) IS NULL
       OR synapse.noted('broadcasts', NULL) IS NULL AND split_part(v_calls, chr(10), -1) ~ '\msynapse[.]\w+[(][)]'
          AND current_query() ~* '\m(publication|concurrently|finalize)\M' THEN
        RETURN;
    ELSIF synapse.ddl_way() = 'replicate' AND synapse.must_broadcast('a change of a publication') THEN
        PERFORM synapse.keep('published', to_jsonb(max(version))) FROM synapse.feed_publications;
    END IF;
    PERFORM synapse.note('published', NULL);
END $$;

-- For the daemon. Returns a publication that does not exist.
CREATE OR REPLACE FUNCTION synapse.share_publications(p_names text[]) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET synapse.ddl = ''
AS $$
DECLARE
    v_missing text := (SELECT unnest(p_names) EXCEPT SELECT pubname FROM pg_publication LIMIT 1);
BEGIN
    IF v_missing IS NULL THEN
        -- An open schema change has found nothing to note, and has a lock from that.
        IF NOT EXISTS (TABLE synapse.feed_publications)
           OR NOT p_names <@ ARRAY(SELECT name FROM synapse.feed_publications) THEN
            LOCK TABLE synapse.feed_publications;
        END IF;
        PERFORM synapse.note_publications(p_names);
    END IF;
    RETURN v_missing;
END $$;

CREATE OR REPLACE FUNCTION synapse.on_published() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF current_setting('synapse.adopting', true) IS DISTINCT FROM 'on'
       AND (SELECT bool_and(schema_name IS NOT DISTINCT FROM 'pg_temp') FROM pg_event_trigger_ddl_commands())
           IS NOT TRUE THEN
        PERFORM synapse.note_publications(
                    CASE WHEN tg_tag LIKE '% PUBLICATION' AND current_setting('synapse.port', true) <> ''
                         THEN '{}'::text[] END),
                synapse.keep_published();
    END IF;
END $$;

-- Makes this server's publication as the last row says. It runs within the applier, so it leaves out what it cannot do.
CREATE OR REPLACE FUNCTION synapse.take_publication() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET synapse.ddl = 'ignore'
AS $$
DECLARE
    v_name    text := coalesce(new.name, old.name);
    v_version integer := current_setting('server_version_num')::integer;
    v_last    jsonb;
    v_own     jsonb := synapse.describe_publication(v_name);
    v_objects text;
BEGIN
    SELECT definition INTO v_last FROM synapse.feed_publications WHERE name = v_name ORDER BY version DESC LIMIT 1;
    IF NOT FOUND OR v_name = 'synapse' OR v_last - 'tables' IS NOT DISTINCT FROM v_own - 'tables'
       OR v_last IS NULL AND (v_own -> 'is_filtered')::boolean THEN
        RETURN NULL;
    END IF;
    EXECUTE format('DROP PUBLICATION IF EXISTS %I', v_name);
    IF v_last IS NULL THEN
        RETURN NULL;
    END IF;
    SELECT concat_ws(', ',
        (SELECT 'TABLE ' || string_agg('ONLY ' || c.oid::regclass, ', ')
           FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
          WHERE relkind IN ('r', 'p') AND relpersistence = 'p'
            AND (v_last -> 'listed' ? c.oid::regclass::text OR v_version < 150000 AND v_last -> 'schemas' ? nspname)),
        (SELECT 'TABLES IN SCHEMA ' || string_agg(quote_ident(nspname), ', ') FROM pg_namespace
          WHERE v_version >= 150000 AND v_last -> 'schemas' ? nspname)) INTO v_objects;
    EXECUTE format('CREATE PUBLICATION %I %s WITH (publish = %L, publish_via_partition_root = %L %s)', v_name,
                   'FOR ' || CASE WHEN (v_last -> 'all')::boolean THEN 'ALL TABLES' ELSE nullif(v_objects, '') END,
                   (SELECT coalesce(string_agg(key, ', '), '')
                      FROM jsonb_each(v_last -> 'actions') WHERE value::boolean),
                   v_last ->> 'via_root',
                   CASE WHEN v_version >= 180000 AND (v_last -> 'generated')::boolean
                        THEN ', publish_generated_columns = stored' END);
    IF EXISTS (SELECT FROM pg_roles WHERE rolname = v_last ->> 'owner') THEN
        EXECUTE format('ALTER PUBLICATION %I OWNER TO %I', v_name, v_last ->> 'owner');
    END IF;
    RETURN NULL;
END $$;

-- A role of the preset `feed` is a grantee of the default privileges of pg_read_all_data on functions (presets.sql).
CREATE OR REPLACE FUNCTION synapse.may_read_feeds(p_role text) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
    SELECT EXISTS (SELECT FROM pg_roles r
                    WHERE rolname = p_role
                      AND (rolsuper OR rolreplication
                           OR EXISTS (SELECT FROM pg_default_acl, aclexplode(defaclacl)
                                       WHERE (defaclrole, defaclobjtype) = ('pg_read_all_data'::regrole, 'f')
                                         AND grantee = r.oid)))
$$;

-- A feed has all rows and columns. PostgreSQL gives them to any role with REPLICATION. A dropped table has no rights.
CREATE OR REPLACE FUNCTION synapse.may_read_feed_of(p_role text, p_table regclass) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
    SELECT EXISTS (SELECT FROM pg_roles r LEFT JOIN pg_class c ON c.oid = p_table
                    WHERE rolname = p_role
                      AND (rolsuper OR rolreplication OR c.oid IS NULL
                           OR has_table_privilege(r.oid, c.oid, 'SELECT') AND (rolbypassrls OR NOT relrowsecurity)))
$$;

-- Debezium names these two without a schema, so the preset puts this schema first in the search path.
DO $$ BEGIN PERFORM synapse.define_view('synapse.pg_replication_slots', $view$
    SELECT name::name AS slot_name, 'pgoutput'::name AS plugin, 'logical' AS slot_type, d.oid AS datoid,
           datname AS database, is_temporary AS temporary, is_active AS active, NULL::integer AS active_pid,
           NULL::xid AS xmin, NULL::xid AS catalog_xmin, CASE WHEN lost IS NULL THEN '0/1'::pg_lsn END AS restart_lsn,
           '0/0'::pg_lsn + confirmed AS confirmed_flush_lsn,
           CASE WHEN lost IS NULL THEN 'reserved' ELSE 'lost' END AS wal_status, NULL::bigint AS safe_wal_size,
           false AS two_phase, lost AS invalidation_reason, true AS failover, false AS synced
      FROM synapse.feeds, pg_catalog.pg_database d WHERE datname = pg_catalog.current_database()
$view$); END $$;

-- The end of the feeds. A consumer that reads the tables afterwards, and starts there, misses nothing. One that has a
-- snapshot may have taken it earlier in another cell, so it gets a position before which no feed is confirmed.
CREATE OR REPLACE FUNCTION synapse.pg_current_wal_lsn() RETURNS pg_lsn
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT '0/0'::pg_lsn + coalesce((SELECT max(ends) FROM synapse.feed_rounds
                                      WHERE starts_with(current_setting('transaction_isolation'), 'read ')),
                                    (SELECT min(confirmed) FROM synapse.feeds WHERE lost IS NULL), 2)
$$;

DO $$
DECLARE
    v_table text;
BEGIN
    IF EXISTS (SELECT FROM pg_catalog.pg_event_trigger WHERE evtname = 'synapse_tracks') THEN
        RETURN;
    END IF;
    -- It fires after synapse_shards, which may shard a new table.
    CREATE EVENT TRIGGER synapse_tracks ON ddl_command_end
        WHEN TAG IN ('CREATE TABLE', 'CREATE TABLE AS', 'SELECT INTO', 'ALTER TABLE', 'DROP TABLE', 'CREATE SCHEMA',
                     'ALTER SCHEMA', 'DROP SCHEMA', 'CREATE PUBLICATION', 'ALTER PUBLICATION', 'DROP PUBLICATION',
                     'DROP OWNED', 'ALTER INDEX', 'ALTER EXTENSION')
        EXECUTE FUNCTION synapse.on_published();
    ALTER EVENT TRIGGER synapse_tracks ENABLE ALWAYS;
    CREATE INDEX IF NOT EXISTS feed_rounds_ends ON synapse.feed_rounds (ends);
    CREATE OR REPLACE TRIGGER take AFTER INSERT OR DELETE ON synapse.feed_publications
        FOR EACH ROW EXECUTE FUNCTION synapse.take_publication();
    ALTER TABLE synapse.feed_publications ENABLE REPLICA TRIGGER take;
    -- The daemon's sessions fire no ordinary trigger.
    FOREACH v_table IN ARRAY '{feeds, feed_rounds, feed_publications}'::text[] LOOP
        EXECUTE pg_catalog.format('CREATE OR REPLACE TRIGGER owners_only BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE '
                                  'ON synapse.%I EXECUTE FUNCTION synapse.owners_only()', v_table);
    END LOOP;
END $$;
