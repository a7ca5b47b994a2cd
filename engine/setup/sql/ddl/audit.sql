-- This node's own changes of the schema and of roles, until the daemon has them in its audit log. They have no values.
CREATE TABLE IF NOT EXISTS synapse.unaudited (
    id      uuid PRIMARY KEY DEFAULT pg_catalog.gen_random_uuid(),
    at      timestamptz NOT NULL DEFAULT pg_catalog.clock_timestamp(),
    role    name NOT NULL DEFAULT session_user,
    address inet DEFAULT pg_catalog.inet_client_addr(),
    what    text NOT NULL,
    detail  jsonb NOT NULL
);
-- What an endpoint says of its client. Anybody can set it, so the daemon checks its seal (engine/audit/src/seal.rs).
DO $$ BEGIN
    IF NOT EXISTS (SELECT FROM pg_catalog.pg_attribute
                    WHERE attrelid = 'synapse.unaudited'::regclass AND attname = 'process') THEN
        ALTER TABLE synapse.unaudited ADD IF NOT EXISTS client text
            DEFAULT pg_catalog.left(pg_catalog.current_setting('synapse.client', true), 200),
            ADD process integer DEFAULT pg_catalog.pg_backend_pid();
    END IF;
    PERFORM synapse.keep_to_owners('synapse.unaudited');
END $$;

-- For a row of the outbox.
CREATE OR REPLACE FUNCTION synapse.audit(p_kind text, p_summary text, p_body jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF p_kind IN ('run', 'later', 'declare', 'alone') THEN
        INSERT INTO synapse.unaudited (what, detail)
        VALUES (CASE p_kind WHEN 'alone' THEN 'schema.change.alone' ELSE 'schema.change' END,
                jsonb_strip_nulls(jsonb_build_object(
                    'statement', p_summary, 'as', nullif(p_body ->> 'role', session_user),
                    'roles', nullif(jsonb_path_query_array(p_body, '$.roles ? (@.type() == "object").keyvalue().key'),
                                    '[]'))));
    ELSIF p_kind = 'end' THEN
        INSERT INTO synapse.unaudited (what, detail)
        WITH changes AS (SELECT * FROM jsonb_to_recordset(p_body) AS it (kind text, role name, item text, value jsonb))
        SELECT 'role.change',
               jsonb_build_object(
                   'role', role,
                   'changes', jsonb_agg(CASE
                       -- A new name comes in two steps.
                       WHEN kind = 'rename' THEN
                           'rename to ' || (SELECT item FROM changes WHERE (kind, role) = ('rename', c.item))
                       WHEN kind = 'options' THEN
                           (SELECT string_agg(CASE it.value WHEN 'false' THEN 'NO' ELSE '' END || key, ' ')
                              FROM jsonb_each(c.value) AS it)
                       WHEN kind ~ '^(member|setting|grant|parameter|privileges)'
                            AND (value IS NULL OR value = '[]')
                       THEN concat_ws(' ', 'no', kind, item)
                       ELSE concat_ws(' ', kind, item,
                                      CASE WHEN value @> '[{"admin": true}]' THEN 'with admin option' END) END))
          FROM changes c
         WHERE NOT (kind = 'rename'
                    AND role IN (SELECT item FROM changes WHERE kind = 'rename' AND item LIKE 'synapse role %'))
         GROUP BY role;
    END IF;
END $$;

CREATE OR REPLACE FUNCTION synapse.audited(p_key bytea, p_ids text[]) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT synapse.require_key(p_key);
    DELETE FROM synapse.unaudited WHERE id = ANY (p_ids::uuid[]);
$$;
