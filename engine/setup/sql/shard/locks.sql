-- A transaction locks reference rows and tables in main. It takes the same locks in each other cell before it runs a
-- statement there, so that no foreign key of that cell gets past them. These functions run with the client's rights.

-- Whether an id is that of the open transaction.
-- No function lists its subtransactions, so one that another has released counts too.
CREATE OR REPLACE FUNCTION synapse.is_own_xid(p_xid xid) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_own   xid8 := pg_current_xact_id_if_assigned();
    v_ahead bigint := age(v_own::xid)::bigint - age(p_xid);
BEGIN
    IF v_ahead IS NULL OR v_ahead <= 0 THEN
        RETURN v_ahead IS NOT DISTINCT FROM 0;
    ELSIF pg_xact_status((v_own::text::bigint + v_ahead)::text::xid8) <> 'in progress' THEN
        RETURN false;
    END IF;
    RETURN NOT EXISTS (SELECT FROM pg_locks
                        WHERE transactionid = p_xid AND mode = 'ExclusiveLock'
                          AND pid IS DISTINCT FROM pg_backend_pid());
EXCEPTION WHEN invalid_parameter_value THEN
    RETURN false;
END $$;

-- The statements that take the locks which the transaction has on tables with these names. Only its xmax shows that a
-- row is locked, and that is the id of a transaction or of a set of them.
CREATE OR REPLACE FUNCTION synapse.spell_locks(p_names name[]) RETURNS text
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp SET DateStyle = 'ISO, MDY' SET IntervalStyle = postgres SET extra_float_digits = 3
AS $$
DECLARE
    v_all  text[];
    v_rows jsonb;
    t      record;
    k      record;
BEGIN
    FOR t IN SELECT c.oid::regclass AS relation, mode
               FROM pg_locks JOIN pg_class c ON c.oid = relation
              WHERE pid = pg_backend_pid() AND relname = ANY (p_names) AND relpersistence <> 't'
              ORDER BY c.oid::regclass::text, mode
    LOOP
        IF t.mode IN ('ExclusiveLock', 'AccessExclusiveLock') THEN
            v_all := v_all
                     || format('LOCK TABLE %s IN %s MODE', t.relation,
                               CASE t.mode WHEN 'ExclusiveLock' THEN 'EXCLUSIVE' ELSE 'ACCESS EXCLUSIVE' END);
        END IF;
        CONTINUE WHEN t.mode <> 'RowShareLock' OR NOT has_any_column_privilege(t.relation, 'UPDATE');
        FOR k IN SELECT DISTINCT string_agg(quote_ident(attname), ', ' ORDER BY attnum) AS names,
                                 string_agg(format('%I %s', attname, format_type(atttypid, atttypmod)), ', '
                                            ORDER BY attnum) AS columns
                   FROM pg_constraint f JOIN pg_attribute ON attrelid = confrelid AND attnum = ANY (confkey)
                  WHERE confrelid = t.relation GROUP BY f.oid
        LOOP
            EXECUTE format($sql$SELECT jsonb_agg(synapse_row.*) FROM (SELECT %s FROM %s WHERE xmax <> 0 AND (
                    age(xmax) <= (SELECT age(pg_current_xact_id_if_assigned()::xid)) AND synapse.is_own_xid(xmax)
                    OR CASE WHEN mxid_age(xmax) BETWEEN 1
                                 AND (SELECT mxid_age(datminmxid) FROM pg_database WHERE datname = current_database())
                            THEN (SELECT bool_or(mode = 'forupd' AND synapse.is_own_xid(xid))
                                    FROM pg_get_multixact_members(xmax) AS m (xid, mode)) END)
                ) AS synapse_row$sql$, k.names, t.relation)
               INTO v_rows;
            CONTINUE WHEN v_rows IS NULL;
            v_all := v_all
                     || format('SELECT pg_catalog.count(*) FROM (SELECT FROM %s WHERE (%s) IN (SELECT * '
                               'FROM pg_catalog.jsonb_to_recordset(%L) AS it (%s)) FOR UPDATE) AS it',
                               t.relation, k.names, v_rows, k.columns);
        END LOOP;
    END LOOP;
    RETURN encode(convert_to(coalesce(array_to_string(v_all, '; '), ''), getdatabaseencoding()), 'hex');
END $$;

-- Runs those. No encoding of a client can change their hex.
CREATE OR REPLACE FUNCTION synapse.take_locks(p_statements text) RETURNS void
LANGUAGE plpgsql
AS $$
BEGIN
    EXECUTE pg_catalog.convert_from(pg_catalog.decode(p_statements, 'hex'), pg_catalog.getdatabaseencoding());
END $$;
