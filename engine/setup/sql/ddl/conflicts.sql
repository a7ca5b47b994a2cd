-- Displaced rows and conflict policies are kept by name and as text. A schema change must not leave them unreadable.

CREATE OR REPLACE FUNCTION synapse.policy_of(p_table oid) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN (SELECT policy
              FROM pg_class c
              JOIN pg_namespace n ON n.oid = relnamespace
              JOIN synapse.policies ON (schema_name, table_name) = (nspname, relname)
             WHERE c.oid = p_table ORDER BY epoch DESC LIMIT 1);
END $$;

CREATE OR REPLACE FUNCTION synapse.check_renaming(s synapse.statement, p_tables oid[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    t        record;
    v_policy text;
BEGIN
    FOR t IN SELECT c.oid::regclass AS name, nspname, relname
               FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
              WHERE c.oid = ANY (p_tables) LOOP
        IF EXISTS (SELECT FROM synapse.displaced WHERE table_schema = t.nspname AND table_name = t.relname) THEN
            PERFORM synapse.refuse_ddl(format('%s has displaced rows, which would keep the old form', t.name),
                                       'Bring them back, or delete them from synapse.displaced.', '55000');
        END IF;
        -- A new type builds the column's indexes before any rewrite is reported.
        PERFORM synapse.refuse_invalid(ARRAY(SELECT indexrelid FROM pg_index WHERE indrelid = t.name))
          WHERE s.shape ~ '^alter table .* type ';
        v_policy := synapse.policy_of(t.name);
        IF v_policy <> 'last-write-wins' AND s.shape ~ ' (rename|set schema) ' THEN
            RAISE WARNING 'synapse: the conflict policy % of % does not follow a new name', v_policy, t.name
                USING HINT = 'Set it again with synapse.set_conflict_policy.';
        END IF;
    END LOOP;
END $$;

CREATE OR REPLACE FUNCTION synapse.check_counters(p_table oid) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM synapse.refuse_ddl(format('column %I of %s is a counter, and would be no number',
                                      attname, attrelid::regclass),
                               'Set a policy without this counter first.', '42804')
       FROM synapse.with_heirs(p_table) AS heir,
            string_to_table(substring(synapse.policy_of(heir) FROM 'counter[(]([^)]*)'), ',') AS counter, pg_attribute
       JOIN pg_type t ON t.oid = atttypid
      WHERE attrelid = heir AND attname = btrim(counter, ' "') AND (typcategory <> 'N' OR typname = 'money');
END $$;

-- A conflict is decided with the values of recent writes, from the journals. Those from before this statement may have
-- an old form, or belong to another column or table of the same name.
-- The nodes forget them, for the tables that are locked and so fenced.
CREATE OR REPLACE FUNCTION synapse.settle(p_tag text, s synapse.statement, p_table oid) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF s.words && '{type, rename, drop, schema, attribute}' OR s.shape ~ ' add (?!constraint )' THEN
        PERFORM synapse.emit('settle', NULL, NULL, t)
           FROM ((SELECT synapse.with_heirs(p_table) UNION SELECT synapse.tables_behind(p_tag, s))
                 INTERSECT SELECT (unnest(synapse.noted('locks', '{}')::bigint[]) / 2)::oid) AS tables(t);
    END IF;
END $$;
