-- Only the writer writes, also on a server's own port (decision 54).
-- engine/writer/src/own_port.rs is the daemon's side.
--
-- Each write of the own port runs this code, so it avoids two costs. PERFORM starts an executor, and an expression does
-- not. A SET clause has the server walk all its settings, so inner functions keep their caller's search path.

-- It has its row while the cluster has one writer.
CREATE TABLE IF NOT EXISTS synapse.one_writer (
    only_row     boolean PRIMARY KEY DEFAULT true CHECK (only_row),
    -- A lone node needs no lease and no quorum, so it takes writes while its daemon is down.
    has_peers    boolean NOT NULL,
    -- The synchronous_commit that waits for the quorum; null without quorum commit.
    commit_level text,
    -- The address of this node's endpoint.
    endpoint     text,
    -- [replication] exclude, as pairs of patterns for LIKE.
    excluded     jsonb   NOT NULL
);

-- A row is inserted and deleted at once, as in synapse.commit_calls.
CREATE UNLOGGED TABLE IF NOT EXISTS synapse.own_commits ();

-- A session of the daemon holds this lock, so it ends with that process.
CREATE OR REPLACE FUNCTION synapse.takes_writes() RETURNS boolean
LANGUAGE sql
AS $$
    SELECT CASE WHEN pg_catalog.pg_try_advisory_lock_shared({lock takes_writes})
                THEN NOT pg_catalog.pg_advisory_unlock_shared({lock takes_writes}) ELSE true END
$$;

CREATE OR REPLACE FUNCTION synapse.refuse_beside_writer(p_why text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RAISE read_only_sql_transaction USING
        MESSAGE = format('cannot write on node %s: %s', (SELECT node FROM synapse.node), p_why),
        HINT = coalesce('Connect to the endpoint at ' || (SELECT endpoint FROM synapse.one_writer)
                        || ', which leads to the writer.',
                        'Connect to the writer, which `synapsectl writer show` names. '
                        'With [endpoint] listen one address always leads there.');
END $$;

-- Fails unless this session may write the table, or change the schema if that is null. Returns whether its commit is
-- one that no endpoint looks after: of the writer's own port, or of a statement that commits by itself.
CREATE OR REPLACE FUNCTION synapse.require_writer(p_table oid) RETURNS boolean
LANGUAGE plpgsql
AS $$
DECLARE
    -- The second is all that an endpoint of the last release says.
    v_port  text := coalesce(nullif(current_setting('synapse.port', true), ''),
                             CASE current_setting('synapse.on_writer', true) WHEN 'on' THEN 'writer' END);
    v_limit timestamptz := clock_timestamp() + interval '5 s';
    w       synapse.one_writer;
BEGIN
    IF v_port IN ('writer', 'self-committing') THEN
        RETURN v_port <> 'writer';
    END IF;
    SELECT * INTO w FROM synapse.one_writer;
    IF FOUND AND v_port = 'reader' THEN
        PERFORM synapse.refuse_beside_writer('this is a connection of the reader port');
    ELSIF w.has_peers IS NOT TRUE THEN
        RETURN false;
    ELSIF starts_with(current_setting('application_name'), 'synapsed ') OR w.excluded <> '[]' THEN
        IF starts_with(current_setting('application_name'), 'synapsed ')
           AND has_function_privilege(session_user, 'synapse.sweep(boolean)', 'EXECUTE')
           OR EXISTS (SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace,
                                  jsonb_array_elements(w.excluded) AS pattern
                       WHERE c.oid = p_table AND nspname LIKE pattern ->> 0 AND relname LIKE pattern ->> 1) THEN
            RETURN false;
        END IF;
    END IF;
    LOOP
        -- A switchover waits for this lock's holders, and has later ones wait for its outcome.
        IF (CASE WHEN NOT synapse.takes_writes() THEN false
                 WHEN pg_advisory_xact_lock_shared({lock own_write}) IS NOT NULL THEN synapse.takes_writes() END) THEN
            RETURN synapse.note('commit_level', w.commit_level) IS NOT NULL;
        END IF;
        -- A new writer has its sequences a moment before it opens this port.
        EXIT WHEN NOT synapse.is_writer() OR clock_timestamp() > v_limit;
        PERFORM pg_sleep(0.01);
    END LOOP;
    -- A restored copy is no node. And a table's owner may have to repair the rows that a link has stopped at.
    IF synapse.is_node()
       AND (current_setting('synapse.ddl', true) = 'alone'
            AND pg_has_role(synapse.session_role(), (SELECT relowner FROM pg_class WHERE oid = p_table), 'USAGE'))
           IS NOT TRUE THEN
        PERFORM synapse.refuse_beside_writer('it is not the writer');
    END IF;
    RETURN false;
END $$;

-- As at_commit(), which would test the condition of each of its triggers. This runs for each commit of the own port.
CREATE OR REPLACE FUNCTION synapse.at_own_commit() RETURNS text
LANGUAGE plpgsql
AS $$
DECLARE
    v_note text := synapse.note('commit_as_writer', 'queuing');
    v_row  tid;
BEGIN
    INSERT INTO synapse.own_commits DEFAULT VALUES RETURNING ctid INTO v_row;
    DELETE FROM synapse.own_commits WHERE ctid = v_row;
    -- After SET CONSTRAINTS ALL IMMEDIATE the trigger has fired at once, and has only cleared the note.
    IF synapse.noted('commit_as_writer', '') <> v_note THEN
        SET CONSTRAINTS synapse.commit_as_writer DEFERRED;
        RETURN synapse.at_own_commit();
    END IF;
    RETURN synapse.note('commit_as_writer', 'due');
END $$;

-- Returns the note. It is one expression, so its callers inline it, and start no executor for it.
CREATE OR REPLACE FUNCTION synapse.admit_write(p_table oid) RETURNS text
LANGUAGE sql
AS $$
    SELECT coalesce(synapse.noted('commit_as_writer', NULL),
                    CASE WHEN synapse.require_writer(p_table) THEN synapse.at_own_commit() END)
$$;

-- An endpoint calls it in a transaction block, before a text that may commit. No trigger has seen the writes so far.
CREATE OR REPLACE FUNCTION synapse.mark_at_commit() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF current_setting('synapse.port', true) = 'writer' THEN
        PERFORM set_config('synapse.port', 'self-committing', false);
        PERFORM synapse.at_own_commit()
          WHERE pg_current_xact_id_if_assigned() IS NOT NULL AND current_setting('transaction_read_only') = 'off'
            AND synapse.noted('commit_as_writer', NULL) IS NULL;
    END IF;
END $$;

-- Only a warning tells an endpoint that a commit has not waited for its quorum.
CREATE OR REPLACE FUNCTION synapse.send_warnings() RETURNS text
LANGUAGE sql
AS $$
    SELECT CASE WHEN pg_catalog.current_setting('client_min_messages') OPERATOR(pg_catalog.=) 'error'
                THEN pg_catalog.set_config('client_min_messages', 'warning', true) END
$$;

-- Each table has it. It does not fire for an endpoint's connections to the writer, or for replicated rows.
CREATE OR REPLACE FUNCTION synapse.before_write() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF synapse.admit_write(tg_relid) IS NOT NULL AND tg_op = 'TRUNCATE' THEN
        PERFORM synapse.note('has_truncated', 'true');
    END IF;
    RETURN CASE tg_op WHEN 'DELETE' THEN old ELSE new END;
END $$;

-- An extension's worker may begin with an UPDATE of no rows on every server, as that of pg_cron does. So the tables of
-- extensions refuse rows, and not statements.
CREATE OR REPLACE FUNCTION synapse.create_before_write(p_table regclass, p_name name) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    EXECUTE format('CREATE TRIGGER %I BEFORE INSERT OR UPDATE OR DELETE %s '
                   'WHEN (current_setting(''synapse.port'', true) IS DISTINCT FROM ''writer'') '
                   'EXECUTE FUNCTION synapse.before_write()',
                   p_name,
                   format(CASE WHEN EXISTS (SELECT FROM pg_depend JOIN pg_class c ON c.oid = objid AND relkind = 'r'
                                             WHERE (classid, objid, deptype) = (c.tableoid, p_table::oid, 'e'))
                               THEN 'ON %s FOR EACH ROW' ELSE 'OR TRUNCATE ON %s' END, p_table));
END $$;

-- Does for a commit on the writer's own port what an endpoint does for its clients: the commit waits for the quorum,
-- and a failover before that makes it void.
CREATE OR REPLACE FUNCTION synapse.commit_as_writer() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_level   text := synapse.noted('commit_level', NULL);
    v_port    text := coalesce(current_setting('synapse.port', true), '');
    v_context text;
    v_unused  text;
BEGIN
    IF synapse.noted('commit_as_writer', '') = 'queuing' THEN
        PERFORM synapse.note('commit_as_writer', NULL);
        RETURN NULL;
    ELSIF v_port = 'writer' THEN
        RETURN NULL;
    ELSIF v_port <> 'self-committing' AND NOT synapse.takes_writes() THEN
        PERFORM synapse.refuse_beside_writer('it is no longer the writer, so this transaction is rolled back');
    ELSIF v_level IS NULL THEN
        SELECT commit_level INTO v_level FROM synapse.one_writer;
    END IF;
    -- What the client has asked for counts, and what the server or the role has by default does not.
    IF v_level IS NOT NULL AND current_setting('synchronous_commit') NOT IN (v_level, 'remote_apply') THEN
        -- Only this function has a setting's source. pg_settings would first store all of its rows.
        PERFORM set_config(name, v_level, true)
           FROM (SELECT (it).name, (it).source FROM (SELECT pg_show_all_settings()) AS settings (it)
                  WHERE (it).name = 'synchronous_commit' LIMIT 1) AS found
          WHERE source NOT IN ('client', 'session');
        -- COMMIT PREPARED fires no trigger, and any session may run it.
        IF FOUND AND current_query() ~* '(^|;|\*/)\s*prepare\s+transaction\s+e?[''$]' THEN
            RAISE feature_not_supported USING
                MESSAGE = 'COMMIT PREPARED on a server''s own port would not wait for the quorum',
                HINT = format('Use an endpoint, or give these connections options=-csynchronous_commit=%s.', v_level);
        END IF;
    END IF;
    v_unused := synapse.send_warnings();
    GET DIAGNOSTICS v_context = PG_CONTEXT;
    -- SET CONSTRAINTS and PREPARE TRANSACTION fire it too, and what follows them may be impossible to undo. A text
    -- that only has such a word loses no more than that: its commit is late at a failover, and not void.
    v_context := lower(concat(v_context, current_query()) COLLATE "C");
    IF (strpos(v_context, 'constraints') > 0 OR strpos(v_context, 'prepare') > 0)
       AND v_context ~ '\m(constraints|prepare)\M' THEN
        PERFORM synapse.note('commit_as_writer', NULL);
    ELSIF v_level IS NOT NULL AND synapse.noted('has_truncated', NULL) IS NULL THEN
        v_unused := synapse.provisional(v_port = 'self-committing');
    END IF;
    RETURN NULL;
END $$;

DO $$ BEGIN
    IF NOT EXISTS (SELECT FROM pg_catalog.pg_trigger
                    WHERE (tgrelid, tgname) = ('synapse.own_commits'::regclass, 'commit_as_writer')) THEN
        CREATE CONSTRAINT TRIGGER commit_as_writer AFTER INSERT ON synapse.own_commits INITIALLY DEFERRED
            FOR EACH ROW EXECUTE FUNCTION synapse.commit_as_writer();
        ALTER TABLE synapse.own_commits ENABLE ALWAYS TRIGGER commit_as_writer;
    END IF;
END $$;

-- Ends the sessions that have written on the own port of a former writer. Those that wait for a quorum must not be
-- told of a commit that may be void, and the others hold locks that replicated rows need. Returns how many there were.
CREATE OR REPLACE FUNCTION synapse.end_own_writes(p_key bytea) RETURNS integer
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_ended   integer[] := '{}';
    v_left    integer[];
    v_workers integer[];
BEGIN
    PERFORM synapse.require_key(p_key);
    LOOP
        v_left := ARRAY(SELECT pid FROM pg_locks JOIN pg_database d ON d.oid = database
                         WHERE (locktype, classid, objid, objsubid) = ('advisory', {lock own_write}, 2)
                           AND mode = 'ShareLock' AND granted AND pid IS NOT NULL AND datname = current_database());
        -- A background worker may ignore SIGTERM while it waits for a quorum, and then end for good, as that of pg_cron
        -- does. It has no client to tell of its commit, so it may go on waiting.
        PERFORM pg_stat_clear_snapshot();
        SELECT array_agg(pid), ARRAY(SELECT unnest(v_left)
                                     EXCEPT SELECT unnest(array_agg(pid) FILTER (WHERE wait_event = 'SyncRep')))
          INTO v_workers, v_left
          FROM pg_stat_activity WHERE pid = ANY (v_left) AND backend_type NOT IN ('client backend', 'walsender');
        EXIT WHEN v_left = '{}';
        PERFORM CASE WHEN pid = ANY (v_workers) THEN pg_cancel_backend(pid) ELSE pg_terminate_backend(pid) END
           FROM unnest(v_left) AS pid WHERE pid <> ALL (v_ended);
        v_ended := ARRAY(SELECT DISTINCT unnest(v_ended || v_left));
        PERFORM pg_sleep(0.005);
    END LOOP;
    RETURN cardinality(v_ended);
END $$;
