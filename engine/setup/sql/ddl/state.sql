-- What a node keeps for schema changes that travel (decision 21).
--
-- Small functions in LANGUAGE sql set no search path, so that they are inlined. Only functions that set one call them.

-- The daemon writes this. `fresh`: no earlier version has set up this database. `claim`: the local transaction that had
-- the DDL lock last. `accepted`: a change whose result may differ here, by an operator's word.
CREATE TABLE IF NOT EXISTS synapse.ddl_state (
    only_row boolean PRIMARY KEY DEFAULT true CHECK (only_row),
    fresh    boolean NOT NULL,
    mode     text,
    slot     text,
    claim    bigint,
    refusal  jsonb,
    accepted text
);
INSERT INTO synapse.ddl_state (fresh)
SELECT NOT EXISTS (SELECT FROM synapse.node)
 WHERE NOT EXISTS (SELECT FROM synapse.ddl_state);

-- Each transaction that changes the schema counts here.
-- So one whose snapshot is older than the last change fails to serialize.
CREATE TABLE IF NOT EXISTS synapse.ddl_count (
    only_row boolean PRIMARY KEY DEFAULT true CHECK (only_row),
    changes  bigint NOT NULL,
    last     xid8
);
INSERT INTO synapse.ddl_count (changes) SELECT 0 WHERE NOT EXISTS (SELECT FROM synapse.ddl_count);

-- The digests of the last request and of the last one answered, negative if it was refused.
-- Every snapshot sees a sequence at once.
CREATE SEQUENCE IF NOT EXISTS synapse.ddl_asked MINVALUE 0 START 0;
CREATE SEQUENCE IF NOT EXISTS synapse.ddl_answered MINVALUE -9223372036854775807 START 0;

-- The statement that has last failed to serialize: when, in milliseconds, and 20 bits of its digest.
-- Its retry goes first.
CREATE SEQUENCE IF NOT EXISTS synapse.ddl_retried MINVALUE 0 START 0;

-- How far a string of several statements has run: one from the client, and those of functions (source.sql).
CREATE SEQUENCE IF NOT EXISTS synapse.ddl_place MINVALUE 0 START 0;
CREATE UNLOGGED TABLE IF NOT EXISTS synapse.ddl_places (source text NOT NULL, place integer NOT NULL);

-- A row is inserted and deleted at once. That puts it into the stream, in its place among the rows of its transaction.
-- docs/internals/formats.md lists the kinds.
CREATE TABLE IF NOT EXISTS synapse.ddl_outbox (
    id          uuid PRIMARY KEY DEFAULT pg_catalog.gen_random_uuid(),
    kind        text NOT NULL,
    summary     text,
    body        text,
    schema_name text,
    table_name  text
);

-- What each session that may be changing roles has seen last (roles.sql).
CREATE UNLOGGED TABLE IF NOT EXISTS synapse.roles_before (
    pid     integer NOT NULL,
    started timestamptz NOT NULL,
    facts   jsonb NOT NULL
);

-- Counts the renames of roles, so that one shows even after the next has taken it back.
CREATE SEQUENCE IF NOT EXISTS synapse.renames;

-- Statements of peers that run beside the link, outside of a transaction.
CREATE TABLE IF NOT EXISTS synapse.ddl_jobs (
    id      bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    summary text NOT NULL,
    body    jsonb NOT NULL
);

-- The digest of the daemon's key. The first daemon that comes after this script leaves it here.
CREATE TABLE IF NOT EXISTS synapse.ddl_key (
    only_row boolean PRIMARY KEY DEFAULT true CHECK (only_row),
    digest   bytea NOT NULL
);
-- In manual mode no daemon would notice that it is gone.
DELETE FROM synapse.ddl_key WHERE NOT EXISTS (SELECT FROM synapse.ddl_state WHERE coalesce(mode = 'manual', NOT fresh));

-- Whoever writes these tables runs statements as any role. Privileges cannot keep pg_write_all_data out.
CREATE OR REPLACE FUNCTION synapse.owners_only() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF NOT pg_has_role((SELECT relowner FROM pg_class WHERE oid = tg_relid), 'USAGE') THEN
        RAISE insufficient_privilege USING MESSAGE = format('only a superuser may write %s', tg_relid::regclass);
    END IF;
    RETURN NULL;
END $$;

CREATE OR REPLACE FUNCTION synapse.keep_to_owners(VARIADIC p_tables regclass[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_table regclass;
BEGIN
    FOREACH v_table IN ARRAY p_tables LOOP
        CONTINUE WHEN EXISTS (SELECT FROM pg_trigger WHERE tgrelid = v_table::oid AND tgenabled = 'A');
        EXECUTE format('CREATE OR REPLACE TRIGGER owners_only BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON %1$s '
                       'EXECUTE FUNCTION synapse.owners_only(); ALTER TABLE %1$s ENABLE ALWAYS TRIGGER owners_only',
                       v_table);
    END LOOP;
END $$;

DO $$ BEGIN
    PERFORM synapse.keep_to_owners('synapse.ddl_places', 'synapse.ddl_outbox',
                                   'synapse.ddl_jobs', 'synapse.ddl_key', 'synapse.roles_before');
END $$;

-- A restored copy of the database has no slot. It is no node: it needs no daemon, and its fences hold nobody back.
CREATE OR REPLACE FUNCTION synapse.has_slot() RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN EXISTS (SELECT FROM synapse.ddl_state
                     JOIN pg_replication_slots ON slot_name = slot AND database = current_database());
END $$;

-- Whether schema changes of this transaction travel, unless it says otherwise. The first answer holds until it ends.
CREATE OR REPLACE FUNCTION synapse.replicates_ddl() RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF coalesce(current_setting('synapse.ddl_replicates', true), '') = '' THEN
        PERFORM set_config('synapse.ddl_replicates',
                           EXISTS (SELECT FROM synapse.ddl_state WHERE mode = 'replicate' AND synapse.has_slot())::text,
                           true);
    END IF;
    RETURN current_setting('synapse.ddl_replicates');
END $$;

-- What becomes of the present statement: 'replicate', 'alone', 'replay' for one of a peer, or 'ignore'.
CREATE OR REPLACE FUNCTION synapse.ddl_way() RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_way text := lower(coalesce(nullif(current_setting('synapse.ddl', true), ''), 'replicate'));
BEGIN
    IF v_way IN ('replay', 'ignore') THEN
        RETURN v_way;
    ELSIF current_setting('synapse.adopting', true) = 'on' OR NOT synapse.replicates_ddl() THEN
        RETURN 'ignore';
    ELSIF v_way = 'cell' THEN
        RETURN 'replicate';
    ELSIF v_way NOT IN ('replicate', 'alone') THEN
        RAISE invalid_parameter_value USING MESSAGE = format('invalid value for synapse.ddl: %L', v_way),
            HINT = 'Expected ''replicate'', ''cell'' or ''alone''.';
    END IF;
    RETURN v_way;
END $$;

-- Notes of this transaction. They roll back with a savepoint. A session can forge them, so no rights follow from them.
-- docs/internals/sql.md lists them all.
CREATE OR REPLACE FUNCTION synapse.noted(p_name text, p_default text) RETURNS text
LANGUAGE sql
AS $$ SELECT coalesce(nullif(current_setting('synapse.ddl_' || p_name, true), ''), p_default) $$;

CREATE OR REPLACE FUNCTION synapse.note(p_name text, p_value text) RETURNS text
LANGUAGE sql
AS $$ SELECT set_config('synapse.ddl_' || p_name, coalesce(p_value, ''), true) $$;

-- The name of a setting that no session can forge. Any role can change a custom setting, but none can list them.
CREATE SEQUENCE IF NOT EXISTS synapse.secret;
DO $$ BEGIN
    PERFORM pg_catalog.setval('synapse.secret',
                              pg_catalog.uuid_hash_extended(pg_catalog.gen_random_uuid(), 0) & 9223372036854775807)
      WHERE pg_catalog.pg_sequence_last_value('synapse.secret') IS NULL;
END $$;
CREATE OR REPLACE FUNCTION synapse.secret_setting(name text) RETURNS text
LANGUAGE sql
RETURN pg_catalog.textcat(pg_catalog.textcat('synapse.', name),
                          pg_catalog.to_hex(pg_catalog.pg_sequence_last_value('synapse.secret')));

-- The server adds a line of CONTEXT for each function and statement that an error passes. So the functions that a
-- user's statement enters catch a refusal and raise it again. Their own line stays: PL/pgSQL cannot leave it out.
CREATE OR REPLACE FUNCTION synapse.refuse_ddl(p_why text, p_hint text, p_code text DEFAULT '0A000') RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RAISE EXCEPTION 'schema change refused: %', p_why
        USING ERRCODE = p_code, HINT = concat_ws(' ', p_hint, synapse.noted('left', NULL));
END $$;
