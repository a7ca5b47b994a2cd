-- What a node keeps in its own database.
-- None of it but the policies is replicated: capture leaves the schema out by name.
--
-- The script runs beside applications, so it locks nothing that is up to date.
-- ALTER TABLE and CREATE INDEX lock before they look.
SET LOCAL synapse.ddl_installs = 'on';
CREATE SCHEMA IF NOT EXISTS synapse;
COMMENT ON SCHEMA synapse IS 'SynapseDB: the state of this node; removed by synapsectl node detach';

CREATE TABLE IF NOT EXISTS synapse.node (
    only_row     boolean     PRIMARY KEY DEFAULT true CHECK (only_row),
    node         text        NOT NULL,
    cluster      text        NOT NULL,
    incarnation  bigint      NOT NULL,
    ordinal      integer     NOT NULL,
    max_nodes    integer     NOT NULL,
    system_id    bigint      NOT NULL,
    timeline     integer     NOT NULL,
    version      text        NOT NULL,
    installed_at timestamptz NOT NULL DEFAULT now()
);

CREATE TABLE IF NOT EXISTS synapse.skipped (
    origin     text        NOT NULL,
    lsn        pg_lsn      NOT NULL,
    reason     text        NOT NULL,
    changes    jsonb       NOT NULL,
    skipped_at timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (origin, lsn)
);

-- How conflicts are decided: what a table's policy is from an epoch on. The node whose name is first writes it, and all
-- replicate it, so that an epoch means the same everywhere.
CREATE TABLE IF NOT EXISTS synapse.policies (
    epoch       integer     PRIMARY KEY,
    schema_name text        NOT NULL,
    table_name  text        NOT NULL,
    policy      text        NOT NULL,
    set_at      timestamptz NOT NULL DEFAULT now()
);
-- What becomes of its rows that are left without what they refer to; null: as before.
DO $$ BEGIN
    IF NOT EXISTS (SELECT FROM pg_catalog.pg_attribute
                    WHERE attrelid = 'synapse.policies'::regclass AND attname = 'foreign_keys') THEN
        ALTER TABLE synapse.policies ADD foreign_keys text;
    END IF;
END $$;

-- Rows that `synapsectl verify --repair` had this node repair, each noted in the transaction that repaired it.
CREATE TABLE IF NOT EXISTS synapse.repair_log (
    id          bigint      GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    table_name  text        NOT NULL,
    key         jsonb       NOT NULL,
    source      text        NOT NULL,
    before      jsonb       NOT NULL,
    after       jsonb,
    repaired_at timestamptz NOT NULL DEFAULT now(),
    repaired_by text        NOT NULL
);

-- Rows that went while others referred to them, as they were, and through which foreign key they are missed; the daemon
-- mends each by the table's policy. Without a foreign key: what a row that was kept beside it refers to in turn.
CREATE TABLE IF NOT EXISTS synapse.orphans (
    id           bigint      GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    kept_with    bigint      NOT NULL DEFAULT pg_current_xact_id()::text::bigint,
    schema_name  text        NOT NULL,
    table_name   text        NOT NULL,
    image        jsonb,
    child_schema text,
    child_table  text,
    foreign_key  text,
    refs         jsonb,
    gone_by      jsonb,
    kept_at      timestamptz NOT NULL DEFAULT now(),
    state        text        NOT NULL DEFAULT 'waiting',
    problem      text
);
-- Whether it went because another row displaced it: then it is in synapse.displaced, until it comes back
-- or is given up.
DO $$ BEGIN
    IF NOT EXISTS (SELECT FROM pg_catalog.pg_attribute
                    WHERE attrelid = 'synapse.orphans'::regclass AND attname = 'displaced') THEN
        ALTER TABLE synapse.orphans ADD displaced boolean NOT NULL DEFAULT false;
    END IF;
END $$;

-- Replica identities that we changed: what the table had, and what we gave it.
CREATE TABLE IF NOT EXISTS synapse.identities (
    relation regclass PRIMARY KEY,
    original "char"   NOT NULL,
    ours     "char"   NOT NULL
);

-- Sequences that version 0.1.0 made disjoint by a wider step: what their owner wrote, and what it made of it. Each goes
-- from here when it is given back what its owner wrote.
CREATE TABLE IF NOT EXISTS synapse.sequences (
    sequence      regclass PRIMARY KEY,
    increment     bigint   NOT NULL,
    start         bigint   NOT NULL,
    min           bigint   NOT NULL,
    max           bigint   NOT NULL,
    our_increment bigint   NOT NULL,
    our_start     bigint   NOT NULL,
    our_min       bigint   NOT NULL,
    our_max       bigint   NOT NULL
);

-- Whether nodes of this cluster have counted in such steps, and may still do so: so it is where that version set up
-- this database.
DO $$ BEGIN
    IF NOT EXISTS (SELECT FROM pg_catalog.pg_attribute
                    WHERE attrelid = 'synapse.node'::regclass AND attname = 'strided') THEN
        ALTER TABLE synapse.node ADD COLUMN strided boolean NOT NULL DEFAULT false;
        UPDATE synapse.node SET strided = true;
    END IF;
END $$;

-- Where each sequence counts on this node. From low to high it may be seen without a word, and all of that counts as
-- handed out; up to free no other node's numbers stand in its way. Its state is 'own', or 'cached' while sessions may
-- still hold numbers of before, or 'exhausted' or 'too_narrow' when no number is this node's alone, or 'borrowed'
-- when main lends them.
-- Up to floor numbers are of before it was placed.
CREATE TABLE IF NOT EXISTS synapse.reserved (
    sequence regclass PRIMARY KEY,
    ordinal  integer NOT NULL,
    low      bigint NOT NULL,
    high     bigint NOT NULL,
    free     bigint NOT NULL,
    state    text NOT NULL,
    floor    bigint
);

-- `counts`: 'alone' in a cluster without a single writer, else for the 'cluster' on the writer, and for the 'node' on
-- the others. `home`: where it stood before it counted for the cluster. `bounds`: the positions whose next number is in
-- its window. `writer_place`: the place whose windows a writer takes beyond its first one.
-- Null until the cluster has a single writer.
DO $$ BEGIN
    IF NOT EXISTS (SELECT FROM pg_catalog.pg_attribute
                    WHERE attrelid = 'synapse.reserved'::regclass AND attname = 'counts') THEN
        ALTER TABLE synapse.reserved ADD counts text NOT NULL DEFAULT 'alone', ADD home bigint, ADD bounds numrange;
        ALTER TABLE synapse.node ADD IF NOT EXISTS writer_place integer;
    END IF;
END $$;

-- `reached`: how far the writers have come before, in case the application sets it back.
DO $$ BEGIN
    IF NOT EXISTS (SELECT FROM pg_catalog.pg_attribute
                    WHERE attrelid = 'synapse.reserved'::regclass AND attname = 'reached') THEN
        ALTER TABLE synapse.reserved ADD reached bigint;
    END IF;
END $$;

DO $$ BEGIN
    IF NOT EXISTS (SELECT FROM pg_catalog.pg_attribute
                    WHERE attrelid = 'synapse.node'::regclass AND attname = 'cell') THEN
        ALTER TABLE synapse.node ADD cell text NOT NULL DEFAULT 'main';
    END IF;
END $$;

-- How far a sequence was drawn by the nodes of each place, and by the writers, whose place is -1.
CREATE TABLE IF NOT EXISTS synapse.drawn (
    sequence regclass,
    place    integer,
    upto     bigint NOT NULL,
    PRIMARY KEY (sequence, place)
);

-- On the writer: the positions from low to high are reserved with a quorum, and those in `wanted` are about to be.
CREATE TABLE IF NOT EXISTS synapse.spans (
    sequence regclass    PRIMARY KEY,
    name     text        NOT NULL,
    low      bigint,
    high     bigint,
    wanted   bigint[],
    ahead    numeric     NOT NULL,
    planned  timestamptz NOT NULL
);

-- `lends`: whether the cell main lends the numbers of sequences to the other cells (shard/lend.sql).
DO $$ BEGIN
    IF NOT EXISTS (SELECT FROM pg_catalog.pg_attribute
                    WHERE attrelid = 'synapse.node'::regclass AND attname = 'lends') THEN
        ALTER TABLE synapse.node ADD lends boolean NOT NULL DEFAULT false;
    END IF;
END $$;

-- `is_whole`: false while the tables are emptied and copied from a peer. The archive has those moments too, and a
-- restore asks for it.
DO $$ BEGIN
    IF NOT EXISTS (SELECT FROM pg_catalog.pg_attribute
                    WHERE attrelid = 'synapse.node'::regclass AND attname = 'is_whole') THEN
        ALTER TABLE synapse.node ADD is_whole boolean NOT NULL DEFAULT true;
    END IF;
END $$;

CREATE OR REPLACE FUNCTION synapse.is_whole() RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ SELECT NOT EXISTS (SELECT FROM synapse.node WHERE NOT is_whole) $$;

-- On the writer of main: up to where other cells may have numbers, besides their spare ones.
CREATE TABLE IF NOT EXISTS synapse.loans (sequence regclass PRIMARY KEY, upto bigint NOT NULL);

-- There too: the numbers that a cell may use while main does not answer. They are 'wanted', 'placed' until they are
-- reserved, 'lent', and at last 'recalled'.
CREATE TABLE IF NOT EXISTS synapse.lent_spares (
    sequence regclass,
    cell     text,
    state    text NOT NULL,
    id       bigint,
    after    bigint,
    upto     bigint,
    PRIMARY KEY (sequence, cell)
);

-- The explicit ids that lie far ahead of a sequence (shard/skips.sql). `is_reserved`: a quorum knows them.
CREATE TABLE IF NOT EXISTS synapse.skips (
    sequence    regclass       PRIMARY KEY,
    ids         int8multirange NOT NULL,
    is_reserved boolean        NOT NULL
);

-- On the writer of another cell: the block that a sequence counts in. Statements that begin after `until` need another.
-- `asked` is when the cell has asked for the last loan that was not spare.
CREATE TABLE IF NOT EXISTS synapse.borrowed (
    sequence regclass    PRIMARY KEY,
    file     oid         NOT NULL,
    after    bigint      NOT NULL,
    upto     bigint      NOT NULL,
    until    timestamptz NOT NULL,
    asked    timestamptz
);

-- What is left of that cell's spare numbers. This table is replicated within the cell.
CREATE TABLE IF NOT EXISTS synapse.spares (
    id      bigint  PRIMARY KEY,
    name    text    NOT NULL,
    after   bigint  NOT NULL,
    upto    bigint  NOT NULL,
    is_used boolean NOT NULL
);

-- Those of them whose sequence has lost that name.
CREATE TABLE IF NOT EXISTS synapse.nameless_spares (id bigint PRIMARY KEY);

-- Origins are shared by all databases of a server: only those noted here are ours to drop.
CREATE TABLE IF NOT EXISTS synapse.origins (name text PRIMARY KEY);

-- Conflicts as they were decided here, for people to look at. An image is an object of texts as the server writes them,
-- null where there is no row, and a string that says so where it was too large.
CREATE TABLE IF NOT EXISTS synapse.conflict_log (
    id           bigint      GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    table_name   text        NOT NULL,
    key          jsonb       NOT NULL,
    kind         text        NOT NULL,
    policy       text        NOT NULL,
    local        jsonb,
    remote       jsonb,
    local_stamp  jsonb       NOT NULL,
    remote_stamp jsonb       NOT NULL,
    verdict      text        NOT NULL,
    resolved_at  timestamptz NOT NULL DEFAULT clock_timestamp()
);

-- Rows that lost against rows that exclude them through a unique index or an exclusion constraint: they are in their
-- table on no node, and come back when what stands in their way goes. The applier of each node writes its own. row_id
-- is the hash of the key; the image is an object of all writable columns' texts as the server writes them; origin and
-- hlc are of the row's latest known write; rivals are the keys of the rows in the way, for people.
CREATE TABLE IF NOT EXISTS synapse.displaced (
    table_schema text        NOT NULL,
    table_name   text        NOT NULL,
    row_id       bytea       NOT NULL,
    key          jsonb       NOT NULL,
    image        jsonb       NOT NULL,
    origin       text        NOT NULL,
    hlc          bigint      NOT NULL,
    rivals       jsonb       NOT NULL,
    displaced_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    PRIMARY KEY (table_schema, table_name, row_id)
);
-- An application that deletes one gives the row up: the stream has to say which.
DO $$ BEGIN
    IF (SELECT relreplident <> 'f' FROM pg_catalog.pg_class WHERE oid = 'synapse.displaced'::regclass) THEN
        ALTER TABLE synapse.displaced REPLICA IDENTITY FULL;
    END IF;
END $$;

-- Which rows stand in the way of a displaced one: their hashes and the texts of their keys, and their latest known
-- writes as of when that was last looked at.
CREATE TABLE IF NOT EXISTS synapse.rivals (
    table_schema text   NOT NULL,
    table_name   text   NOT NULL,
    row_id       bytea  NOT NULL,
    rival_id     bytea  NOT NULL,
    row_key      jsonb  NOT NULL,
    rival_key    jsonb  NOT NULL,
    origin       text   NOT NULL,
    hlc          bigint NOT NULL,
    PRIMARY KEY (table_schema, table_name, row_id, rival_id)
);
DO $$ BEGIN
    IF pg_catalog.to_regclass('synapse.rivals_rival') IS NULL THEN
        CREATE INDEX rivals_rival ON synapse.rivals (table_schema, table_name, rival_id);
    END IF;
END $$;
