-- The law: a type has one OID on all nodes and cells, and no OID is given twice (decision 49).
--
-- The server cannot be told an OID, but a type that nothing uses yet can get another. The node of the statement draws
-- it, and all others are told it by the type's name.

-- The OIDs of types that are about to be made. It is no note, because a forged OID could be one that sessions still
-- have in their caches, for another kind of type.
CREATE TABLE IF NOT EXISTS synapse.due_oids (
    schema_name name,
    type_name   name,
    own         oid NOT NULL,
    of_array    oid NOT NULL,
    PRIMARY KEY (schema_name, type_name)
);
DO $$ BEGIN PERFORM synapse.keep_to_owners('synapse.due_oids'); END $$;

-- The last OID that this node has drawn or heard of. No rollback takes it back.
CREATE SEQUENCE IF NOT EXISTS synapse.last_oid MINVALUE 1073741824 MAXVALUE 2147483647;

-- An array has no array. The row types of tables and views are among them.
CREATE OR REPLACE FUNCTION synapse.common_types() RETURNS SETOF synapse.due_oids
LANGUAGE sql STABLE
AS $$
    SELECT nspname, typname, t.oid, typarray
      FROM pg_type t JOIN pg_namespace n ON n.oid = typnamespace
     WHERE t.oid >= 16384 AND typarray <> 0 AND nspname !~ '^(pg_temp_|synapse$)'
$$;

-- Whether a statement makes a type, or a relation that has one.
CREATE OR REPLACE FUNCTION synapse.makes_type(p_tag text) RETURNS boolean
LANGUAGE sql IMMUTABLE
AS $$ SELECT p_tag ~ '^(CREATE (TYPE|DOMAIN|(FOREIGN )?TABLE( AS)?|(MATERIALIZED )?VIEW)|SELECT INTO)$' $$;

-- Those that the statement has just made, and that of a view which it has replaced.
CREATE OR REPLACE FUNCTION synapse.new_types() RETURNS SETOF synapse.due_oids
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
AS $$
DECLARE
    v_types oid[] := ARRAY(
        SELECT unnest(CASE classid
                          WHEN 'pg_type'::regclass
                          THEN objid || ARRAY(SELECT rngmultitypid FROM pg_range WHERE rngtypid = objid)
                          WHEN 'pg_class'::regclass THEN ARRAY(SELECT reltype FROM pg_class WHERE oid = objid) END)
          FROM pg_event_trigger_ddl_commands() WHERE synapse.makes_type(command_tag));
BEGIN
    RETURN QUERY SELECT * FROM synapse.common_types() WHERE own = ANY (v_types);
END $$;

-- CREATE OR REPLACE keeps the row type of a view. A new one is of a transaction that this session has open.
CREATE OR REPLACE FUNCTION synapse.is_of_older_view(t synapse.due_oids) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN EXISTS (SELECT FROM pg_depend d JOIN pg_class c ON (c.tableoid, c.oid) = (refclassid, refobjid)
                    WHERE (classid, objid, deptype, relkind) = ('pg_type'::regclass, t.own, 'i', 'v')
                      AND NOT EXISTS (SELECT FROM pg_locks WHERE pid = pg_backend_pid() AND transactionid = d.xmin));
END $$;

-- How they travel. An oid would be a string in JSON.
CREATE OR REPLACE FUNCTION synapse.spell_type(t synapse.due_oids) RETURNS jsonb
LANGUAGE sql
AS $$ SELECT jsonb_build_array(t.schema_name, t.type_name, t.own::bigint, t.of_array::bigint) $$;

-- Each node has its own residue, so no other draws what this one has drawn and rolled back. The DDL lock keeps its
-- sessions apart.
CREATE OR REPLACE FUNCTION synapse.draw_oid() RETURNS oid
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    c_first constant bigint := 1073741824;
    v_next  bigint := coalesce(pg_sequence_last_value('synapse.last_oid'), c_first);
    n       record;
BEGIN
    SELECT ordinal, max_nodes INTO STRICT n FROM synapse.node;
    LOOP
        v_next := (v_next / n.max_nodes + 1) * n.max_nodes + n.ordinal;
        EXIT WHEN v_next < 2 * c_first AND NOT EXISTS (SELECT FROM pg_type WHERE oid = v_next::oid);
        IF v_next >= 2 * c_first THEN
            v_next := c_first;
        END IF;
    END LOOP;
    RETURN setval('synapse.last_oid', v_next);
END $$;

-- Draws for the new types, unless another node has.
CREATE OR REPLACE FUNCTION synapse.draw_oids() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
AS $$
BEGIN
    INSERT INTO synapse.due_oids
    SELECT schema_name, type_name, synapse.draw_oid(), synapse.draw_oid() FROM synapse.new_types() t
     WHERE synapse.ddl_way() = 'replicate' AND NOT synapse.is_following() AND NOT synapse.is_of_older_view(t)
       AND NOT EXISTS (SELECT FROM synapse.due_oids d
                        WHERE (d.schema_name, d.type_name) = (t.schema_name, t.type_name));
END $$;

-- What a statement's row in the outbox says of OIDs. The types of an extension's script have theirs by now.
CREATE OR REPLACE FUNCTION synapse.oids_to_send(p_tag text) RETURNS jsonb
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_types jsonb;
BEGIN
    IF synapse.makes_type(p_tag) OR p_tag IN ('CREATE SCHEMA', 'IMPORT FOREIGN SCHEMA') THEN
        PERFORM synapse.draw_oids();
        SELECT jsonb_agg(synapse.spell_type(d)) INTO v_types
          FROM synapse.due_oids d JOIN synapse.new_types() USING (schema_name, type_name);
    ELSIF p_tag IN ('CREATE EXTENSION', 'ALTER EXTENSION') THEN
        SELECT jsonb_agg(synapse.spell_type(t)) INTO v_types
          FROM synapse.common_types() t
         WHERE own IN (SELECT coalesce(c.reltype, objid)
                         FROM pg_depend LEFT JOIN pg_class c ON (c.tableoid, c.oid) = (classid, objid)
                        WHERE deptype = 'e' AND classid IN ('pg_type'::regclass, 'pg_class'::regclass));
    END IF;
    RETURN jsonb_strip_nulls(jsonb_build_object('oids', v_types));
END $$;

-- The next types of these names get these OIDs.
CREATE OR REPLACE FUNCTION synapse.expect_oids(p_types jsonb) RETURNS void
LANGUAGE sql STRICT SET search_path = pg_catalog, pg_temp
AS $$
    INSERT INTO synapse.due_oids
    SELECT t ->> 0, t ->> 1, (t ->> 2)::oid, (t ->> 3)::oid FROM jsonb_array_elements(p_types) AS t
    ON CONFLICT (schema_name, type_name) DO UPDATE SET own = excluded.own, of_array = excluded.of_array;
    SELECT setval('synapse.last_oid', max(number))
      FROM jsonb_array_elements(p_types) AS t, unnest(ARRAY[t ->> 2, t ->> 3]::bigint[]) AS number
     WHERE number BETWEEN coalesce(pg_sequence_last_value('synapse.last_oid'), 1073741824) AND 2147483647;
$$;

-- The statement may have made only some of them.
CREATE OR REPLACE FUNCTION synapse.forget_oids(p_types jsonb) RETURNS void
LANGUAGE sql STRICT SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
AS $$
    DELETE FROM synapse.due_oids USING jsonb_array_elements(p_types) AS t
     WHERE (schema_name, type_name) = ((t ->> 0)::name, (t ->> 1)::name)
$$;

-- What a new node needs of a member.
CREATE OR REPLACE FUNCTION synapse.all_oids() RETURNS jsonb
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
    SELECT jsonb_build_object('last', pg_sequence_last_value('synapse.last_oid'),
                              'types', coalesce(jsonb_agg(synapse.spell_type(t)) FILTER (WHERE c.oid IS NULL), '[]'),
                              'rows', coalesce(jsonb_agg(synapse.spell_type(t)) FILTER (WHERE c.oid <> 0), '[]'))
      FROM synapse.common_types() t
      JOIN pg_type y ON y.oid = own LEFT JOIN pg_class c ON c.oid = typrelid AND relkind <> 'c'
$$;

-- On the new node, before its schema is made. Null frees what is left afterwards.
CREATE OR REPLACE FUNCTION synapse.adopt_oids(p_all jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    DELETE FROM synapse.due_oids;
    PERFORM setval('synapse.last_oid',
                   greatest(pg_sequence_last_value('synapse.last_oid'), (p_all ->> 'last')::bigint)),
            synapse.expect_oids((p_all -> 'types') || (p_all -> 'rows'));
    DELETE FROM pg_type WHERE typnamespace = 'pg_toast'::regnamespace AND NOT typisdefined;
{reserve};
END $$;

CREATE OR REPLACE FUNCTION synapse.take_oids(p_key bytea, p_all jsonb) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ SELECT synapse.require_key(p_key); SELECT synapse.adopt_oids(p_all) $$;

-- For an operator who loads a new node's schema from a dump: the statement to run there first.
CREATE OR REPLACE FUNCTION synapse.spell_oids() RETURNS text
LANGUAGE sql SET search_path = pg_catalog, pg_temp
AS $$ SELECT format('DO %L;', format('BEGIN PERFORM synapse.adopt_oids(%L); END', synapse.all_oids())) $$;

-- The stored expressions that can have a whole row of a table. pg_depend does not say which do.
CREATE OR REPLACE FUNCTION synapse.expressions_on(p_table oid) RETURNS SETOF text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN QUERY
    SELECT conbin::text FROM pg_constraint WHERE conrelid = p_table
    UNION ALL SELECT adbin::text FROM pg_attrdef WHERE adrelid = p_table
    UNION ALL SELECT concat(indexprs, indpred) FROM pg_index WHERE indrelid = p_table
    UNION ALL SELECT partexprs::text FROM pg_partitioned_table WHERE partrelid = p_table
    UNION ALL SELECT tgqual::text FROM pg_trigger WHERE tgrelid = p_table
    UNION ALL SELECT stxexprs::text FROM pg_statistic_ext WHERE stxrelid = p_table
    UNION ALL
    SELECT CASE classid
               WHEN 'pg_rewrite'::regclass THEN (SELECT concat(ev_qual, ev_action) FROM pg_rewrite WHERE oid = objid)
               WHEN 'pg_policy'::regclass THEN (SELECT concat(polqual, polwithcheck) FROM pg_policy WHERE oid = objid)
               WHEN 'pg_proc'::regclass THEN (SELECT concat(prosqlbody) FROM pg_proc WHERE oid = objid) END
      FROM (SELECT DISTINCT classid, objid FROM pg_depend
             WHERE (refclassid, refobjid) = ('pg_class'::regclass, p_table)) AS users;
END $$;

-- Whether the OIDs of these types are only where renumber_type changes them. A stored expression or array keeps one.
CREATE OR REPLACE FUNCTION synapse.are_unused(p_types oid[]) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN NOT EXISTS (
        SELECT FROM pg_type t, synapse.expressions_on(typrelid) AS expression
         WHERE t.oid = ANY (p_types) AND typrelid <> 0 AND strpos(expression, format(':vartype %s ', t.oid)) > 0)
    AND NOT EXISTS (
        SELECT FROM pg_depend d
         WHERE refclassid = 'pg_type'::regclass AND refobjid = ANY (p_types)
           AND NOT CASE classid::regclass::text
                       WHEN 'pg_type' THEN objid = ANY (p_types)
                       WHEN 'pg_class' THEN deptype = 'i'
                       WHEN 'pg_constraint' THEN deptype = 'a'
                       WHEN 'pg_cast' THEN true
                       WHEN 'pg_proc' THEN
                           (SELECT prosqlbody IS NULL AND proargdefaults IS NULL FROM pg_proc WHERE oid = objid)
                           AND NOT EXISTS (SELECT FROM pg_depend u
                                            WHERE (u.refclassid, u.refobjid) = (d.classid, d.objid)
                                              AND u.classid <> 'pg_cast'::regclass
                                              AND NOT (u.classid = 'pg_type'::regclass AND u.objid = ANY (p_types)))
                       ELSE false END);
END $$;

-- Each statement has an index, so a large catalogue costs no more.
CREATE OR REPLACE FUNCTION synapse.renumber_type(p_old oid, p_new oid) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
    c_class constant oid := 'pg_type'::regclass;
    v_users oid[] := ARRAY(SELECT objid FROM pg_depend WHERE (refclassid, refobjid) = (c_class, p_old)
                           UNION SELECT refobjid FROM pg_depend WHERE (classid, objid) = (c_class, p_old));
BEGIN
    UPDATE pg_type SET oid = p_new WHERE oid = p_old;
    UPDATE pg_type SET typelem = p_new WHERE oid = ANY (v_users) AND typelem = p_old;
    UPDATE pg_type SET typarray = p_new WHERE oid = ANY (v_users) AND typarray = p_old;
    UPDATE pg_class SET reltype = p_new WHERE oid = ANY (v_users) AND reltype = p_old;
    UPDATE pg_enum SET enumtypid = p_new WHERE enumtypid = p_old;
    UPDATE pg_constraint SET contypid = p_new WHERE contypid = p_old;
    UPDATE pg_range SET rngtypid = p_new WHERE rngtypid = p_old;
    UPDATE pg_range SET rngmultitypid = p_new WHERE rngmultitypid = p_old;
    UPDATE pg_cast SET castsource = p_new WHERE oid = ANY (v_users) AND castsource = p_old;
    UPDATE pg_cast SET casttarget = p_new WHERE oid = ANY (v_users) AND casttarget = p_old;
    UPDATE pg_proc
       SET prorettype = CASE prorettype WHEN p_old THEN p_new ELSE prorettype END,
           provariadic = CASE provariadic WHEN p_old THEN p_new ELSE provariadic END,
           proargtypes = array_to_string(array_replace(proargtypes::oid[], p_old, p_new), ' ')::oidvector,
           proallargtypes = array_replace(proallargtypes, p_old, p_new),
           protrftypes = array_replace(protrftypes, p_old, p_new)
     WHERE oid = ANY (v_users || ARRAY(SELECT objid FROM pg_depend
                                        WHERE refclassid = c_class AND refobjid = ANY (v_users)))
       AND p_old = ANY (ARRAY[prorettype, provariadic] || proargtypes::oid[] || proallargtypes || protrftypes);
    UPDATE pg_depend SET objid = p_new WHERE (classid, objid) = (c_class, p_old);
    UPDATE pg_depend SET refobjid = p_new WHERE (refclassid, refobjid) = (c_class, p_old);
    UPDATE pg_shdepend SET objid = p_new
     WHERE (dbid, classid, objid) = ((SELECT oid FROM pg_database WHERE datname = current_database()), c_class, p_old);
    UPDATE pg_description SET objoid = p_new WHERE (objoid, classoid) = (p_old, c_class);
    UPDATE pg_init_privs SET objoid = p_new WHERE (objoid, classoid) = (p_old, c_class);
    UPDATE pg_seclabel SET objoid = p_new WHERE (objoid, classoid) = (p_old, c_class);
END $$;

-- The labels of an enum keep their node's OIDs.
CREATE OR REPLACE FUNCTION synapse.refuse_hashed_enum(p_table oid) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM synapse.refuse_ddl('each node has its own hash of an enum, and would choose another partition',
                               'Use PARTITION BY LIST, or the hash of another column.')
      WHERE EXISTS (
{hashed enums});
END $$;

CREATE OR REPLACE FUNCTION synapse.is_usable_value(p_enum regtype, p_label name) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    EXECUTE format('SELECT %L::%s', p_label, p_enum);
    RETURN true;
EXCEPTION WHEN unsafe_new_enum_value_usage THEN
    RETURN false;
END $$;

-- From 17 on a transaction may use the values that it adds to its own new enum, unless a savepoint could take them
-- back. The server knows that enum by its first OID, and the values to refuse by theirs. An odd OID has no order.
CREATE OR REPLACE FUNCTION synapse.free_new_values(p_enum oid) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_top   xid := pg_current_xact_id()::xid;
    v_value record;
    v_odd   oid;
BEGIN
    FOR v_value IN
        SELECT e.oid, enumlabel
          FROM pg_type t
          JOIN pg_depend made ON (classid, objid, deptype) = (t.tableoid, typarray, 'i')
          JOIN pg_enum e ON enumtypid = t.oid
         WHERE t.oid = p_enum AND made.xmin = v_top AND e.xmin = v_top
    LOOP
        CONTINUE WHEN synapse.is_usable_value(p_enum, v_value.enumlabel);
        LOOP
            v_odd := pg_nextoid('pg_enum', 'oid', 'pg_enum_oid_index');
            EXIT WHEN v_odd::bigint % 2 = 1;
        END LOOP;
        UPDATE pg_enum SET oid = v_odd WHERE oid = v_value.oid;
    END LOOP;
END $$;

-- It runs after all other event triggers, because pg_event_trigger_ddl_commands() loses sight of a renumbered type.
-- A type keeps its OID if the statement or one of them has used it, or the new one is taken. Then status names it.
CREATE OR REPLACE FUNCTION synapse.give_oids() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
    v_old oid[];
    v_new oid[];
BEGIN
    IF tg_tag = 'ALTER TYPE' THEN
        PERFORM synapse.free_new_values(objid) FROM pg_event_trigger_ddl_commands()
          WHERE classid = 'pg_type'::regclass AND current_setting('server_version_num')::integer >= 170000;
        RETURN;
    ELSIF NOT EXISTS (SELECT FROM pg_event_trigger_ddl_commands() WHERE schema_name NOT IN ('pg_temp', 'synapse')) THEN
        RETURN;
    END IF;
    PERFORM synapse.draw_oids();
    WITH due AS (
        DELETE FROM synapse.due_oids d USING synapse.new_types() t
         WHERE (d.schema_name, d.type_name) = (t.schema_name, t.type_name)
        RETURNING ARRAY[t.own, t.of_array] AS olds, ARRAY[d.own, d.of_array] AS news)
    SELECT array_agg(was), array_agg(becomes) INTO v_old, v_new FROM due, unnest(olds, news) AS u (was, becomes);
    DELETE FROM pg_type WHERE oid = ANY (v_new) AND typnamespace = 'pg_toast'::regnamespace AND NOT typisdefined;
    IF v_old IS NOT NULL AND synapse.are_unused(v_old) THEN
        FOR i IN 1 .. cardinality(v_old) LOOP
            PERFORM synapse.renumber_type(v_old[i], v_new[i])
              WHERE NOT EXISTS (SELECT FROM pg_type WHERE oid = v_new[i]);
        END LOOP;
    END IF;
END $$;
