-- Has a trigger function of this schema run when the transaction commits, or at SET CONSTRAINTS ALL IMMEDIATE.

-- A row is inserted and deleted at once. Its deferred trigger fires all the same.
CREATE UNLOGGED TABLE IF NOT EXISTS synapse.commit_calls (function text NOT NULL);

CREATE OR REPLACE FUNCTION synapse.create_at_commit(p_function text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM pg_trigger WHERE (tgrelid, tgname) = ('synapse.commit_calls'::regclass, p_function)) THEN
        EXECUTE format('CREATE CONSTRAINT TRIGGER %1$I AFTER INSERT ON synapse.commit_calls INITIALLY DEFERRED '
                       'FOR EACH ROW WHEN (new.function = %1$L) EXECUTE FUNCTION synapse.%1$I(); '
                       'ALTER TABLE synapse.commit_calls ENABLE ALWAYS TRIGGER %1$I',
                       p_function);
    END IF;
END $$;

-- It does nothing while the note of the function's name is set. A function that may have to run again clears that note.
CREATE OR REPLACE FUNCTION synapse.at_commit(p_function text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_row tid;
BEGIN
    IF synapse.noted(p_function, NULL) IS NULL THEN
        PERFORM synapse.note(p_function, 'due');
        EXECUTE format('SET CONSTRAINTS synapse.%I DEFERRED', p_function);
        INSERT INTO synapse.commit_calls VALUES (p_function) RETURNING ctid INTO v_row;
        DELETE FROM synapse.commit_calls WHERE ctid = v_row;
    END IF;
END $$;
