-- What applications and monitoring see of the cluster. The daemon writes the members when one comes, goes, fails or
-- returns, and reports positions only to the server itself, as a standby does: an idle cluster writes nothing.
CREATE TABLE IF NOT EXISTS synapse.members (
    node        text    PRIMARY KEY,
    incarnation bigint  NOT NULL,
    address     text,
    place       integer,
    state       text    NOT NULL,
    drained     boolean NOT NULL,
    leads       boolean NOT NULL
);

-- On a node with [endpoint] the daemon reports to the server what a quorum has. What all nodes have applied stands in
-- the name of one of its sessions, which costs no WAL. Null on other nodes.
CREATE OR REPLACE FUNCTION synapse.applied_by_all(p_walsender integer) RETURNS pg_lsn
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
    SELECT max(substring(a.application_name FROM '^synapsed quorum ([0-9A-F]{1,8}/[0-9A-F]{1,8})$')::pg_lsn)
      FROM pg_stat_get_activity(p_walsender) w JOIN pg_stat_get_activity(NULL) a USING (usesysid, datid)
$$;

-- How far this node's own stream is read, durable in the journal, and applied by all other nodes.
-- No row while the daemon does not read it.
CREATE OR REPLACE FUNCTION synapse.own_stream(OUT captured pg_lsn, OUT durable pg_lsn,
                                              OUT applied pg_lsn, OUT applied_lag interval)
RETURNS SETOF record
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT w.write_lsn, w.flush_lsn, coalesce(synapse.applied_by_all(w.pid), w.replay_lsn), w.replay_lag
      FROM pg_replication_slots s JOIN pg_stat_get_wal_senders() w ON w.pid = s.active_pid
     WHERE s.database = current_database()
       -- A daemon that hangs keeps its connection for a while. It reports every five seconds.
       AND w.reply_time > clock_timestamp() - interval '15 s'
       AND s.slot_name = (SELECT 'synapse_' || replace(n.cluster, '-', '_') || '_' || n.node FROM synapse.node n)
$$;

-- Up to where this node has applied another one. Only a superuser may ask that of the server.
CREATE OR REPLACE FUNCTION synapse.applied_of(p_node text, p_incarnation bigint) RETURNS pg_lsn
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT nullif(s.remote_lsn, '0/0') FROM pg_replication_origin_status s
     WHERE s.external_id = 'synapse_' || p_node || '_' || p_incarnation
$$;

CREATE OR REPLACE VIEW synapse.cluster_nodes AS
SELECT m.node, m.node = n.node AS is_local, m.incarnation, m.address, m.place,
       CASE WHEN m.state = 'left' OR EXISTS (SELECT FROM synapse.own_stream()) THEN m.state ELSE 'unknown' END AS state,
       m.drained, m.leads
  FROM synapse.members m, synapse.node n;
COMMENT ON VIEW synapse.cluster_nodes IS
    'SynapseDB: the members of the cluster; the state is unknown while synapsed does not run here';

CREATE OR REPLACE VIEW synapse.replication_status AS
SELECT c.node, c.is_local, c.state,
       CASE WHEN c.is_local THEN o.applied ELSE synapse.applied_of(c.node, c.incarnation) END AS applied_lsn,
       CASE WHEN c.is_local THEN o.applied_lag END AS applied_lag
  FROM synapse.cluster_nodes c
  LEFT JOIN synapse.own_stream() o ON c.is_local
 WHERE c.state <> 'left';
COMMENT ON VIEW synapse.replication_status IS 'SynapseDB: up to where in the WAL of each other node this one has '
                                              'applied it, and up to where all others have applied this one';

-- It changes with the load, so it has no WAL.
CREATE UNLOGGED TABLE IF NOT EXISTS synapse.lags (node text PRIMARY KEY, is_writer boolean NOT NULL, lag_bytes bigint);

DO $$ BEGIN PERFORM synapse.define_view('synapse.cell_status', $view$
    SELECT m.node, m.node = n.node AS is_local, l.is_writer, l.lag_bytes
      FROM synapse.node n, synapse.members m
      LEFT JOIN synapse.lags l ON l.node = m.node AND EXISTS (SELECT FROM synapse.own_stream())
     WHERE m.state <> 'left'
$view$); END $$;

-- The databases that no daemon replicates, and that have tables. Another session would be needed to read a catalogue,
-- but only objects that users have made get files with such numbers.
CREATE OR REPLACE FUNCTION synapse.other_databases() RETURNS SETOF name
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT datname FROM pg_database d
     WHERE NOT datistemplate AND datname <> current_database()
       AND coalesce(shobj_description(d.oid, 'pg_database'), '') NOT LIKE '%synapse: not replicated%'
       AND NOT EXISTS (SELECT FROM pg_replication_slots WHERE database = datname AND slot_name ~ '^synapse_')
       AND EXISTS (SELECT FROM pg_ls_dir('base/' || d.oid, true, false) AS file
                    WHERE substring(file FROM '^[0-9]+$')::bigint >= 16384)
     ORDER BY 1
$$;

-- For base backups. The daemon's role may read no other file outside of the data directory.
CREATE OR REPLACE FUNCTION synapse.configuration_files(OUT hba bytea, OUT ident bytea, OUT settings text[])
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT pg_read_binary_file(current_setting('hba_file'), 0, 16777216, true),
           pg_read_binary_file(current_setting('ident_file'), 0, 16777216, true),
           ARRAY(SELECT word FROM pg_file_settings, unnest(ARRAY[name, setting]) WITH ORDINALITY AS words (word, place)
                  WHERE name IS NOT NULL AND sourcefile <> current_setting('data_directory') || '/postgresql.auto.conf'
                  ORDER BY seqno, place)
$$;
REVOKE ALL ON FUNCTION synapse.configuration_files() FROM PUBLIC;

-- The tablespaces of this database in which a temporary file of 300 kB finds no room. It writes no WAL.
CREATE OR REPLACE FUNCTION synapse.full_tablespaces() RETURNS SETOF text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET work_mem = '64kB' SET temp_tablespaces = '' SET temp_file_limit = -1 SET log_temp_files = -1
AS $$
DECLARE
    tablespace text;
BEGIN
    FOR tablespace IN
        SELECT quote_ident(spcname) FROM pg_tablespace
         WHERE spcname <> 'pg_global'
           AND oid IN (SELECT dattablespace FROM pg_database WHERE datname = current_database()
                       UNION SELECT reltablespace FROM pg_class)
         ORDER BY 1
    LOOP
        BEGIN
            PERFORM set_config('temp_tablespaces', tablespace, true);
            PERFORM count(*) FROM generate_series(1, 20000);
        EXCEPTION WHEN disk_full THEN
            RETURN NEXT tablespace;
        END;
    END LOOP;
END $$;
REVOKE ALL ON FUNCTION synapse.full_tablespaces() FROM PUBLIC;

CREATE OR REPLACE FUNCTION synapse.check_quorum() RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT count(*) FILTER (WHERE c.state IN ('alive', 'suspect')) * 2 > count(*)
      FROM synapse.cluster_nodes c WHERE c.state <> 'left'
$$;
COMMENT ON FUNCTION synapse.check_quorum() IS 'SynapseDB: whether this node reaches a majority of the members';

CREATE OR REPLACE FUNCTION synapse.wait_for_peers(timeout interval DEFAULT '30 s') RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_target pg_lsn      := pg_current_wal_flush_lsn();
    v_until  timestamptz := clock_timestamp() + coalesce(timeout, '30 s');
BEGIN
    LOOP
        IF EXISTS (SELECT FROM synapse.own_stream() o WHERE o.applied >= v_target) THEN
            RETURN true;
        END IF;
        IF clock_timestamp() >= v_until THEN
            RAISE WARNING 'not all nodes have applied within % what was committed here', coalesce(timeout, '30 s')
                USING HINT = '`synapsectl wait` says which node is behind, and why.';
            RETURN false;
        END IF;
        PERFORM pg_sleep(0.01), pg_stat_clear_snapshot();
    END LOOP;
END $$;
COMMENT ON FUNCTION synapse.wait_for_peers(interval) IS 'SynapseDB: waits until all other nodes have applied what was '
                                                        'committed here before the call; false if that takes too long';

REVOKE ALL ON FUNCTION synapse.own_stream(), synapse.applied_of(text, bigint), synapse.other_databases() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION synapse.own_stream(), synapse.applied_of(text, bigint) TO pg_monitor;
GRANT SELECT ON synapse.cluster_nodes, synapse.replication_status, synapse.cell_status TO pg_monitor;
GRANT EXECUTE ON FUNCTION synapse.check_quorum(), synapse.wait_for_peers(interval) TO PUBLIC;
