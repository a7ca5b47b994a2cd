-- What the fence of a node that takes no writes calls.
CREATE OR REPLACE FUNCTION synapse.refuse_write() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RAISE EXCEPTION 'this node takes no writes: it is being copied from another node, is drained, or was removed'
        USING ERRCODE = 'read_only_sql_transaction', HINT = 'synapsectl status says which';
END $$;

REVOKE ALL ON FUNCTION synapse.refuse_write() FROM PUBLIC;
