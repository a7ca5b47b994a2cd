-- Refuses what a peer could not take, or would compute in another way.

-- Rows travel as text, and some types have none that they read: those of the catalogues' own columns, and of indexes.
CREATE OR REPLACE FUNCTION synapse.has_input(p_type regtype) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET client_min_messages = error
AS $$
BEGIN
    EXECUTE format('SELECT CAST('''' AS %s)', p_type);
    RETURN true;
EXCEPTION WHEN OTHERS THEN
    RETURN SQLSTATE <> '0A000';
END $$;

-- p_objects are those that the statement has made or changed, and p_table is the first relation among them.
CREATE OR REPLACE FUNCTION synapse.refuse_unfit(s synapse.statement, p_objects oid[], p_table oid) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF (SELECT count(*) < 2 FROM synapse.members) THEN
        RETURN;
    ELSIF s.shape ~ ' (enable (always|replica)|check|generated always as [(]) '
                    '|^create (unique )?index .*[(].*[(]|^create or replace function ' THEN
        PERFORM synapse.refuse_ddl(what || ' would run again on the other nodes',
                                   overlay(way_out PLACING upper(left(way_out, 1)) FROM 1) || '.')
           FROM synapse.code_on_peers()
          WHERE object = ANY (p_objects) OR function = ANY (p_objects)
             OR object = (SELECT indrelid FROM pg_index WHERE indexrelid = p_table);
    END IF;
    -- A peer replays in a SECURITY DEFINER function, where no statement may name these settings.
    IF s.shape ~ '^[a-z ]* (function|procedure|routine) .* set "?(role|session)' THEN
        PERFORM synapse.refuse_ddl('a function cannot set its role in a SET clause',
                                   'Make it SECURITY DEFINER, and that role its owner. Or use SET LOCAL ROLE in it.')
           FROM pg_proc, pg_options_to_table(proconfig)
          WHERE oid = ANY (p_objects) AND option_name IN ('role', 'session_authorization');
    END IF;
    IF NOT EXISTS (SELECT FROM pg_class WHERE oid = p_table AND relkind IN ('r', 'p') AND relpersistence = 'p') THEN
        RETURN;
    END IF;
    PERFORM synapse.refuse_ddl('the rows of a table in pg_catalog are not replicated', 'Use another schema.')
       FROM pg_class WHERE oid = p_table AND relnamespace = 'pg_catalog'::regnamespace;
    PERFORM synapse.refuse_ddl(format('no other node could read the values of column %I, which have the type %s',
                                      attname, type::regtype),
                               'Cast the column to text, or make the table UNLOGGED or temporary.')
       FROM (WITH RECURSIVE parts (attname, type) AS (
                 SELECT attname, atttypid FROM pg_attribute WHERE attrelid = p_table AND attnum > 0 AND age(xmin) <= 0
                 UNION
                 SELECT parts.attname, part
                   FROM parts JOIN pg_type t ON t.oid = type,
                        LATERAL (VALUES (typbasetype), (typelem)
                                 UNION ALL
                                 SELECT atttypid FROM pg_attribute WHERE attrelid = typrelid AND attnum > 0) p (part))
             TABLE parts) AS parts
       JOIN pg_type t ON t.oid = type
      WHERE CASE WHEN typtype = 'b' AND typcategory IN ('S', 'U', 'Z') THEN NOT synapse.has_input(type) END;
END $$;

-- The server turns the literal 'now' into a time when it reads it. portable() sends that time for a default and for a
-- partition bound. p_facts are those of the statement's fingerprint.
CREATE OR REPLACE FUNCTION synapse.refuse_now(s synapse.statement, p_facts jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM synapse.refuse_ddl(format('''now'' in the %s of %s would be another time on each node', f ->> 1, f ->> 0),
                               'Use now(), or write the time itself.')
       FROM jsonb_array_elements(p_facts) AS f
      WHERE s.text ~* '''now''' AND f ->> 1 ~ '^(query|constraint|policy|index|trigger|rule)\M'
        AND strpos(f ->> 2, rtrim(to_char(now(), ':SS.US'), '0')) > 0 AND (SELECT count(*) > 1 FROM synapse.members);
END $$;
