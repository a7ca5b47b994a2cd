-- A COPY without ids runs in main first, which draws them as one server would. Its WHERE writes each row to a spool,
-- with its ids, and the endpoint copies that into the other cells (shard/coordinator/src/split/copy/spool.rs). A cell
-- that has the transaction's clock adds the times in a second spool.

-- Pieces of CSV. No row is committed.
CREATE UNLOGGED TABLE IF NOT EXISTS synapse.spool (
    writer xid8   NOT NULL DEFAULT pg_catalog.pg_current_xact_id(),
    number bigint NOT NULL,
    piece  bytea  NOT NULL,
    PRIMARY KEY (writer, number)
);
DO $$ BEGIN
    -- Compression would take longer than all the rest.
    IF EXISTS (SELECT FROM pg_catalog.pg_attribute WHERE attrelid = 'synapse.spool'::regclass AND attstorage = 'x') THEN
        ALTER TABLE synapse.spool ALTER piece SET STORAGE EXTERNAL;
    END IF;
    PERFORM synapse.keep_to_owners('synapse.spool');
END $$;

-- The WHERE reads these columns. The server's own error would not say why a COPY needs that right.
CREATE OR REPLACE FUNCTION synapse.require_spool_rights(p_table regclass, p_columns name[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_lacking text := (SELECT string_agg(quote_ident(attname), ', ' ORDER BY attnum) FROM pg_attribute
                        WHERE attrelid = p_table AND attname = ANY (p_columns)
                          AND NOT has_column_privilege(attrelid, attnum, 'SELECT'));
BEGIN
    IF v_lacking IS NOT NULL AND has_any_column_privilege(p_table, 'INSERT') THEN
        RAISE insufficient_privilege USING MESSAGE = format('permission denied for table %s', p_table),
            DETAIL = 'One cell fills in the ids and times that this COPY lacks, and reads its rows for the others.',
            HINT = format('Run GRANT SELECT (%s) ON %s TO %I, or put those ids and times into the data.',
                          v_lacking, p_table, current_user);
    END IF;
END $$;

-- p_columns are those that the COPY leaves to sequences, besides the shard key.
CREATE OR REPLACE FUNCTION synapse.begin_spool(p_table regclass, p_columns name[]) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM synapse.before_draws(p_table, it, 1) FROM unnest(p_columns) AS it;
    PERFORM synapse.note('spooled_table', p_table::oid::text);
END $$;

CREATE OR REPLACE FUNCTION synapse.flush_spool() RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_bytes bytea := convert_to(synapse.noted('spooled_lines', ''), getdatabaseencoding());
BEGIN
    INSERT INTO synapse.spool (number, piece)
    SELECT synapse.note('spooled_pieces', (synapse.noted('spooled_pieces', '0')::bigint + 1)::text)::bigint,
           substr(v_bytes, at, 16384)
      FROM generate_series(1, length(v_bytes), 16384) AS at;
    PERFORM synapse.note('spooled_lines', NULL), synapse.at_commit('end_spool');
    RETURN true;
END $$;

-- Always true. The text of a record is a line of CSV, but for its brackets and its doubled backslashes. Any session
-- reads it back exactly. Lines gather in a note, because an INSERT for each would cost more than the COPY.
CREATE OR REPLACE FUNCTION synapse.spool_row(p_row record) RETURNS boolean
LANGUAGE plpgsql SET DateStyle = ISO SET extra_float_digits = 3
AS $$
DECLARE
    v_line pg_catalog.text := pg_catalog.replace(pg_catalog.left(pg_catalog.substr(pg_catalog.concat(p_row), 2), -1),
                                                 E'\\\\', E'\\');
BEGIN
    RETURN pg_catalog.octet_length(pg_catalog.set_config(
               'synapse.ddl_spooled_lines',
               pg_catalog.concat(pg_catalog.current_setting('synapse.ddl_spooled_lines', true), v_line, E'\n'), true))
           OPERATOR(pg_catalog.<) 8000 OR synapse.flush_spool();
END $$;

-- At most two megabytes in hex, and whether there is more. The client has sent these rows, so it may read them.
CREATE OR REPLACE FUNCTION synapse.take_spool(OUT batch text, OUT more boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
AS $$
DECLARE
    v_after bigint := synapse.noted('taken_pieces', '0');
    v_upto  bigint;
BEGIN
    PERFORM synapse.flush_spool(), synapse.note('spooled_table', NULL);
    v_upto := least(v_after + 128, synapse.noted('spooled_pieces', '0')::bigint);
    WITH taken AS (DELETE FROM synapse.spool
                    WHERE writer = pg_current_xact_id() AND number > v_after AND number <= v_upto RETURNING *)
    SELECT coalesce(encode(string_agg(piece, '' ORDER BY number), 'hex'), '') INTO batch FROM taken;
    more := synapse.note('taken_pieces', v_upto::text) <> synapse.noted('spooled_pieces', '0');
END $$;

-- The law **no COPY commits without the rows of other cells**.
CREATE OR REPLACE FUNCTION synapse.end_spool() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
AS $$
BEGIN
    IF EXISTS (SELECT FROM synapse.spool WHERE writer = pg_current_xact_id()) THEN
        RAISE feature_not_supported USING HINT = 'Send the COPY through an endpoint, as a statement of its own.',
            MESSAGE = 'a COPY has rows of other cells, and no endpoint has taken them there';
    END IF;
    PERFORM synapse.note('end_spool', NULL);
    RETURN NULL;
END $$;

DO $$ BEGIN PERFORM synapse.create_at_commit('end_spool'); END $$;
