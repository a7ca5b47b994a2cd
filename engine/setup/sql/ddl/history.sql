-- The latest changes of the schema and of roles.
-- A node that is copied again takes those that it has missed (decision 34).

-- A change has the same `id` on all nodes. `place` is no sequence, because that would change the caller's lastval().
CREATE TABLE IF NOT EXISTS synapse.ddl_history (
    id      text PRIMARY KEY,
    place   pg_lsn NOT NULL DEFAULT pg_catalog.pg_current_wal_insert_lsn(),
    kind    text NOT NULL,
    summary text,
    body    jsonb
);
DO $$ BEGIN PERFORM synapse.keep_to_owners('synapse.ddl_history'); END $$;

-- Changes of roles are an array, and its first element has the id. Other rows of the outbox get none.
CREATE OR REPLACE FUNCTION synapse.with_id(p_kind text, p_body jsonb) RETURNS jsonb
LANGUAGE sql
AS $$
    SELECT CASE WHEN p_kind IN ('run', 'later') THEN jsonb_set(p_body, '{id}', to_jsonb(gen_random_uuid()))
                WHEN p_kind = 'end' THEN jsonb_set(p_body, '{0, id}', to_jsonb(gen_random_uuid()))
                ELSE p_body END
$$;

CREATE OR REPLACE FUNCTION synapse.remember(p_kind text, p_summary text, p_body jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
AS $$
DECLARE
    v_id text := coalesce(p_body ->> 'id', p_body -> 0 ->> 'id');
BEGIN
    IF v_id IS NULL THEN
        RETURN;
    END IF;
    INSERT INTO synapse.ddl_history (id, kind, summary, body)
    VALUES (v_id, p_kind, p_summary, p_body)
    ON CONFLICT DO NOTHING;
    -- One change in 256 makes room. It waits for nobody, and cannot fail to serialize.
    IF v_id LIKE '00%' AND current_setting('transaction_isolation') = 'read committed' THEN
        DELETE FROM synapse.ddl_history
         WHERE id IN (SELECT id FROM synapse.ddl_history
                       WHERE place < (SELECT place FROM synapse.ddl_history ORDER BY place DESC OFFSET 10000 LIMIT 1)
                         FOR UPDATE SKIP LOCKED);
    END IF;
END $$;

-- What members have in common before their first change.
-- A node that has never been a member has no row, and misses nothing.
CREATE OR REPLACE FUNCTION synapse.begin_history() RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    INSERT INTO synapse.ddl_history (id, kind) SELECT 'start', 'start' WHERE NOT EXISTS (TABLE synapse.ddl_history)
$$;

-- Carries out a row of a peer's history. The tables are empty, so an index needs no CONCURRENTLY.
CREATE OR REPLACE FUNCTION synapse.catch_up(p_key bytea, p_row jsonb, p_passwords boolean) RETURNS SETOF text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET synapse.ddl = 'replay'
SET session_replication_role = replica SET client_min_messages = error SET lock_timeout = '10s'
AS $$
DECLARE
    v_body jsonb := p_row -> 'body';
BEGIN
    PERFORM synapse.require_key(p_key);
    IF p_row ->> 'kind' = 'end' THEN
        RETURN QUERY SELECT synapse.replay_roles(p_key, v_body, p_passwords);
        RETURN;
    ELSIF p_row ->> 'kind' = 'later' THEN
        v_body := v_body
                  || jsonb_build_object('text', regexp_replace(v_body ->> 'text', ' INDEX CONCURRENTLY ', ' INDEX '));
    END IF;
    PERFORM synapse.replay(p_key, 'run', p_row ->> 'summary', v_body);
END $$;

-- A copy has the schema of its source, and so its history.
CREATE OR REPLACE FUNCTION synapse.take_history(p_key bytea, p_rows text[]) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT synapse.require_key(p_key);
    DELETE FROM synapse.ddl_history;
    INSERT INTO synapse.ddl_history (id, kind, summary, body)
    SELECT id, kind, summary, body
      FROM unnest(p_rows) AS it, jsonb_populate_record(NULL::synapse.ddl_history, it::jsonb);
$$;
