-- What a transaction may do whose DDL lock was granted without some nodes (decision 34).

-- The daemon's notes of each peer's DDL locks. While `asked` equals `settled`, all of them are over and applied here,
-- and `last` is the peer's last transaction at that time. `missed` is the local transaction whose DDL lock has left
-- that peer out.
CREATE TABLE IF NOT EXISTS synapse.ddl_turns (
    origin  text PRIMARY KEY,
    asked   bigint NOT NULL DEFAULT 0,
    settled bigint,
    last    bigint,
    missed  bigint
);
-- That transaction again, or 0. Every snapshot sees a sequence at once.
CREATE SEQUENCE IF NOT EXISTS synapse.ddl_missed MINVALUE 0 START 0;

CREATE OR REPLACE FUNCTION synapse.misses_nodes() RETURNS boolean
LANGUAGE sql SET search_path = pg_catalog, pg_temp
AS $$
    SELECT pg_sequence_last_value('synapse.ddl_missed') = pg_current_xact_id_if_assigned()::xid::text::bigint IS TRUE
$$;

-- No fence stands on an absent node, so rows of the old form may still come from there.
CREATE OR REPLACE FUNCTION synapse.require_all_nodes(p_tables oid[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_nodes text;
BEGIN
    IF cardinality(p_tables) > 0 AND synapse.misses_nodes() AND synapse.noted('adds', 'false') <> 'true' THEN
        SELECT coalesce(string_agg(split_part(origin, ':', 1), ' and '), 'a node') INTO v_nodes FROM synapse.ddl_turns
         WHERE missed = pg_sequence_last_value('synapse.ddl_missed');
        PERFORM synapse.refuse_ddl(
                    format('%s does not answer, and may have rows of %s that would not fit',
                           v_nodes, p_tables[1]::regclass),
                    format('Bring %s back, or go on without it by `synapsectl node evict`. A majority suffices for '
                           'new tables, and for partitions that take no rows of a default partition.',
                           v_nodes),
                    '55000');
    END IF;
END $$;

-- Whether a statement leaves all rows as valid as they are: it makes a table, or changes one that this
-- transaction has made.
CREATE OR REPLACE FUNCTION synapse.only_adds(p_tag text, s synapse.statement) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_made     oid[] := synapse.noted('made', '{}');
    v_attaches boolean := p_tag = 'ALTER TABLE' AND s.shape ~ ' attach partition ';
    v_first    oid := (SELECT relation FROM synapse.named(s) ORDER BY place LIMIT 1);
BEGIN
    IF EXISTS (SELECT FROM pg_partitioned_table
                WHERE partdefid <> ALL (v_made || 0::oid)
                  AND (v_attaches AND partrelid = v_first
                       OR partrelid IN (SELECT relation FROM synapse.named(s) WHERE lead = 'of'))) THEN
        RETURN false;
    END IF;
    RETURN p_tag IN ('CREATE TABLE', 'CREATE TABLE AS', 'SELECT INTO')
           OR (CASE WHEN v_attaches THEN (SELECT relation FROM synapse.named(s)
                                           WHERE lead = 'partition' ORDER BY place DESC LIMIT 1)
                    WHEN p_tag = 'ALTER TABLE' THEN v_first
                    WHEN p_tag ~ '^CREATE (INDEX|TRIGGER|POLICY)$'
                    THEN (SELECT relation FROM synapse.named(s) WHERE lead IN ('on', 'only') ORDER BY place LIMIT 1)
               END = ANY (v_made)) IS TRUE;
END $$;

-- For an ALTER TABLE that only adds what exists and drops what does not: the table's columns and constraints. If these
-- are the same at its end, it has changed nothing, and needs no other node.
CREATE OR REPLACE FUNCTION synapse.idle_table(p_tag text, s synapse.statement) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    w       text[] := s.words;
    t       record;
    i       integer;
    v_head  text[];
    v_name  name;
BEGIN
    IF p_tag <> 'ALTER TABLE' OR s.shape !~ ' (add|drop)( column| constraint)? if '
       OR current_setting('transaction_isolation') <> 'read committed' THEN
        RETURN NULL;
    END IF;
    SELECT relation, place + CASE w[place + 1] WHEN '.' THEN 3 ELSE 1 END AS next INTO t
      FROM synapse.named(s) ORDER BY place LIMIT 1;
    FOR i IN SELECT t.next
             UNION SELECT at + 1 FROM generate_subscripts(w, 1) AS at WHERE w[at] = ',' AND s.depths[at] = 0 LOOP
        v_head := regexp_match(array_to_string(w[i:i + 4], ' '),
                               '^(add (?:column )?if not exists|drop (?:column |constraint )?if exists)');
        v_name := synapse.bare(w[i + cardinality(string_to_array(v_head[1], ' '))]);
        IF v_head IS NULL OR t.relation IS NULL
           OR (w[i] = 'add')
              <> (CASE w[i + 1] WHEN 'constraint' THEN EXISTS (
                                    SELECT FROM pg_constraint WHERE (conrelid, conname) = (t.relation, v_name))
                                ELSE EXISTS (SELECT FROM pg_attribute
                                              WHERE (attrelid, attname) = (t.relation, v_name) AND attnum > 0) END) THEN
            RETURN NULL;
        END IF;
    END LOOP;
    RETURN concat(t.relation, ARRAY(SELECT attname FROM pg_attribute WHERE attrelid = t.relation ORDER BY attnum),
                  ARRAY(SELECT oid FROM pg_constraint WHERE conrelid = t.relation ORDER BY oid));
END $$;
