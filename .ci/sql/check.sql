-- Fails if plpgsql_check finds an error or a warning in a function of the schema synapse, unless it is listed here.
--
-- Its warnings about security are off: they name each EXECUTE that is given a piece of SQL.
CREATE EXTENSION plpgsql_check;

-- The first two columns are patterns for LIKE.
CREATE TABLE false_alarms (function text, message text, reason text NOT NULL);
INSERT INTO false_alarms VALUES
    ('%', 'target type is different type than source type: cast "text" value to %',
     'Literals, settings and notes are texts, and are assigned without a cast.'),
    ('flush_wal', 'function pg_log_standby_snapshot() does not exist',
     'It is called only from PostgreSQL 16 on.'),
    ('ddl_rewrites', 'pg_event_trigger_table_rewrite_oid() can only be called in %',
     'The planner calls this stable function for an estimate, and the checker is no event trigger.'),
    ('take_jobs', 'relation "cron.%" does not exist', 'It is used only where pg_cron is installed.'),
    ('next_free', 'control reached end of function without RETURN', 'Its loop ends only by RETURN.'),
    ('wait_for_peers', 'control reached end of function without RETURN', 'Its loop ends only by RETURN.'),
    ('role_statement', 'control reached end of function without RETURN', 'A CASE without ELSE raises an error.'),
    ('lock_shard', 'never read variable "v_locked"', 'Its initial value takes the lock.'),
    ('commit_as_writer', 'never read variable "v_unused"', 'An assignment starts no executor, as PERFORM would.'),
    ('set_conflict_policy', 'name of parameter "table" is reserved keyword%', 'The name is released.');

-- Our trigger functions serve any table, so they may name no column. One serves a view, and one a table of ours.
CREATE TABLE any_table ();

DO $$
DECLARE
    v_found text;
BEGIN
    SELECT string_agg(format('synapse.%s%s: %s: %s', proname, ', line ' || lineno || ' of its body', level, said),
                      E'\n' ORDER BY proname, lineno)
      INTO v_found
      FROM pg_proc p
      JOIN pg_language l ON l.oid = prolang,
           plpgsql_check_function_tb(p.oid,
                                     CASE WHEN proname = 'fire_event' THEN 'synapse.firing'::regclass
                                          WHEN proname = 'take_publication' THEN 'synapse.feed_publications'
                                          WHEN prorettype = 'trigger'::regtype THEN 'any_table' ELSE 0 END,
                                     fatal_errors => false) c,
           concat_ws(': ', c.message, c.detail) AS said
     WHERE pronamespace = 'synapse'::regnamespace AND lanname = 'plpgsql'
       AND NOT EXISTS (SELECT FROM false_alarms f WHERE proname LIKE f.function AND said LIKE f.message);
    IF v_found IS NOT NULL THEN
        RAISE EXCEPTION E'plpgsql_check has found:\n%', v_found
            USING HINT = 'List a false alarm in .ci/sql/check.sql, with its reason.';
    END IF;
END $$;
