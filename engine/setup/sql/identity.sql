-- PostgreSQL refuses an application's UPDATE and DELETE on a published table that has no usable replica identity
-- (CheckCmdReplicaIdentity in execReplication.c). Such a table gets one, in the transaction that made it so.

CREATE OR REPLACE FUNCTION synapse.is_local_schema(p_schema name) RETURNS boolean
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$ SELECT p_schema IN ('synapse', 'information_schema') OR p_schema ~ '^pg_' $$;

-- Whether the columns of an index can tell a row apart at a peer: streams carry no generated column before PostgreSQL
-- 18. From 18 on a column can be NOT NULL for new rows only, and have any number of NULLs.
CREATE OR REPLACE FUNCTION synapse.is_sent(p_index pg_index) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
    SELECT NOT EXISTS (SELECT FROM unnest(p_index.indkey::int2[]) WITH ORDINALITY AS k(attnum, position)
                         JOIN pg_attribute a ON a.attrelid = p_index.indrelid AND a.attnum = k.attnum
                        WHERE k.position <= p_index.indnkeyatts AND a.attgenerated <> '')
           AND NOT EXISTS (SELECT FROM pg_constraint
                            WHERE conrelid = p_index.indrelid AND contype = 'n' AND NOT convalidated
                              AND conkey[1] = ANY (p_index.indkey[:p_index.indnkeyatts - 1]))
$$;

-- The unique index that identifies the rows of a table without a primary key, if one does: the same on every node that
-- has the same indexes.
CREATE OR REPLACE FUNCTION synapse.unique_key(p_table oid) RETURNS oid
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
    SELECT i.indexrelid
      FROM pg_index i
     CROSS JOIN LATERAL (
           SELECT bool_and(a.attnotnull) AS whole, string_agg(a.attname, ',' ORDER BY a.attname COLLATE "C") AS columns
             FROM unnest(i.indkey::int2[]) WITH ORDINALITY AS k(attnum, position)
             JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = k.attnum
            WHERE k.position <= i.indnkeyatts) k
     WHERE i.indrelid = p_table AND i.indisunique AND i.indisvalid AND i.indimmediate AND NOT i.indisprimary
       AND i.indpred IS NULL AND i.indexprs IS NULL AND k.whole AND synapse.is_sent(i)
     ORDER BY k.columns COLLATE "C" LIMIT 1
$$;

-- Gives a table the replica identity it needs; answers what was done, or null when nothing had to be.
CREATE OR REPLACE FUNCTION synapse.adopt_table(p_table oid) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_now   "char";
    v_key   boolean;
    v_index boolean;
    -- PostgreSQL 18 refuses UPDATE and DELETE where all columns are the identity and one of them is virtual.
    v_full  boolean;
    v_other oid;
    v_noted synapse.identities;
    v_base  "char";
    v_want  "char";
BEGIN
    SELECT c.relreplident,
           EXISTS (SELECT FROM pg_index i
                    WHERE i.indrelid = c.oid AND i.indisprimary AND i.indisvalid AND i.indimmediate
                      AND synapse.is_sent(i)),
           EXISTS (SELECT FROM pg_index i
                    WHERE i.indrelid = c.oid AND i.indisreplident AND i.indisvalid AND i.indimmediate
                      AND synapse.is_sent(i)),
           NOT EXISTS (SELECT FROM pg_attribute a WHERE a.attrelid = c.oid AND a.attgenerated = 'v')
      INTO v_now, v_key, v_index, v_full
      FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
     WHERE c.oid = p_table AND c.relkind = 'r' AND c.relpersistence = 'p' AND c.oid >= 16384
       AND NOT synapse.is_local_schema(n.nspname);
    IF NOT FOUND THEN
        RETURN NULL;
    END IF;

    SELECT * INTO v_noted FROM synapse.identities WHERE relation = p_table;
    IF FOUND AND v_noted.ours <> v_now THEN
        -- Its owner has chosen since: that choice is the original now.
        DELETE FROM synapse.identities WHERE relation = p_table;
        v_noted := NULL;
    END IF;

    v_base := coalesce(v_noted.original, v_now);
    v_want := CASE
        WHEN v_base = 'f' AND v_full OR v_base = 'd' AND v_key OR v_base = 'i' AND v_now = 'i' AND v_index THEN v_base
        WHEN v_key THEN 'd'
        ELSE 'f' END;
    IF v_want = 'f' AND NOT v_full THEN
        v_other := synapse.unique_key(p_table);
        IF v_other IS NULL THEN
            RAISE WARNING 'synapse: PostgreSQL refuses UPDATE and DELETE on %, '
                          'which has no key and a virtual generated column',
                          p_table::regclass
                USING HINT = 'Give it a primary key, or store the generated column.';
        ELSE
            v_want := 'i';
        END IF;
    END IF;
    IF v_want <> v_now THEN
        EXECUTE format('ALTER TABLE %s REPLICA IDENTITY %s', p_table::regclass,
                       CASE v_want WHEN 'f' THEN 'FULL'
                                   WHEN 'd' THEN 'DEFAULT'
                                   ELSE format('USING INDEX %I',
                                               (SELECT relname FROM pg_class WHERE oid = v_other)) END);
    END IF;
    IF v_want = v_base THEN
        DELETE FROM synapse.identities WHERE relation = p_table;
    ELSE
        INSERT INTO synapse.identities (relation, original, ours) VALUES (p_table, v_base, v_want)
        ON CONFLICT (relation) DO UPDATE SET original = excluded.original, ours = excluded.ours;
    END IF;
    RETURN CASE WHEN v_want = v_now THEN NULL
                WHEN v_want = 'f' THEN 'full'
                WHEN v_want = 'd' THEN 'default'
                ELSE 'index' END;
END $$;

-- Gives a table back the identity it had before us.
CREATE OR REPLACE FUNCTION synapse.release_table(p_table oid) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_noted synapse.identities;
BEGIN
    SELECT * INTO v_noted FROM synapse.identities WHERE relation = p_table;
    IF EXISTS (SELECT FROM pg_class WHERE oid = p_table AND relreplident = v_noted.ours) THEN
        -- An index identity whose index is gone comes back as the default: it identified nothing.
        EXECUTE format('ALTER TABLE %s REPLICA IDENTITY %s', p_table::regclass,
                       CASE v_noted.original WHEN 'n' THEN 'NOTHING' WHEN 'f' THEN 'FULL' ELSE 'DEFAULT' END);
    END IF;
    DELETE FROM synapse.identities WHERE relation = p_table;
    RETURN 'released';
END $$;

-- Tables that may need adopt_table: those we changed, and those without a usable identity.
CREATE OR REPLACE FUNCTION synapse.tables_to_adopt() RETURNS SETOF oid
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
    SELECT c.oid
      FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
     WHERE c.relkind = 'r' AND c.relpersistence = 'p' AND c.oid >= 16384 AND NOT synapse.is_local_schema(n.nspname)
       AND (EXISTS (SELECT FROM synapse.identities t WHERE t.relation = c.oid)
            OR c.relreplident = 'f'
               AND EXISTS (SELECT FROM pg_attribute a WHERE a.attrelid = c.oid AND a.attgenerated = 'v')
            OR c.relreplident <> 'f' AND NOT EXISTS (
                SELECT FROM pg_index i
                 WHERE i.indrelid = c.oid AND i.indisvalid AND i.indimmediate AND synapse.is_sent(i)
                   AND CASE c.relreplident WHEN 'd' THEN i.indisprimary WHEN 'i' THEN i.indisreplident ELSE false END))
     ORDER BY c.oid
$$;
