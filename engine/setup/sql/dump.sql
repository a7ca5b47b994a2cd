-- Keeps this schema, its event triggers and the publication out of pg_dump (decision 25).
--
-- pg_dump leaves out the members of an extension, and their privileges as far as pg_init_privs has them. So they are
-- recorded as members of plpgsql, which every database has. ALTER EXTENSION does the same, but takes no publication.

-- What others have put into the schema is no member: a CASCADE that reached it would drop the extension. Nor is
-- running() while it belongs to the role of a peer's statement.
CREATE OR REPLACE FUNCTION synapse.own_objects() RETURNS TABLE (class oid, object oid)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$
    SELECT classid, objid FROM pg_depend
     WHERE (refclassid, refobjid, deptype) = ('pg_namespace'::regclass, 'synapse'::regnamespace, 'n')
       AND CASE classid WHEN 'pg_class'::regclass
                        THEN (SELECT replace(relname, '_id_seq', '')::name FROM pg_class WHERE oid = objid)
                        WHEN 'pg_proc'::regclass
                        THEN (SELECT proname FROM pg_proc WHERE oid = objid AND NOT (proname = 'running' AND prosecdef))
                        WHEN 'pg_type'::regclass THEN (SELECT typname FROM pg_type WHERE oid = objid) END
           = ANY ('{{names}}')
    UNION SELECT tableoid, oid FROM pg_namespace WHERE nspname = 'synapse'
    UNION SELECT tableoid, oid FROM pg_publication WHERE pubname = 'synapse'
    UNION SELECT e.tableoid, e.oid FROM pg_event_trigger e JOIN pg_proc p ON p.oid = evtfoid
           WHERE pronamespace = 'synapse'::regnamespace
$$;

-- The daemon's role may run some of PostgreSQL's own functions, and another server lacks that role. With p_hidden these
-- grants count as made by initdb, whose own are for OIDs below 16384.
CREATE OR REPLACE FUNCTION synapse.note_daemons_grants(p_hidden boolean) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
    WITH wanted (object, acl) AS MATERIALIZED (
        SELECT objoid,
               ARRAY(SELECT item FROM unnest(initprivs) AS item, aclexplode(ARRAY[item]) WHERE grantee < 16384)
               || ARRAY(SELECT item
                          FROM unnest(proacl) AS item, aclexplode(ARRAY[item]) g
                         WHERE p_hidden AND g.grantee >= 16384
                           AND g.grantee IN (SELECT grantee
                                               FROM pg_proc s, aclexplode(s.proacl)
                                              WHERE s.oid = to_regproc('synapse.sweep')))
          FROM pg_init_privs JOIN pg_proc p ON (classoid, objoid) = (p.tableoid, p.oid)
         WHERE objoid < 16384)
    UPDATE pg_init_privs SET initprivs = acl
      FROM wanted
     WHERE (classoid, objoid) = ('pg_proc'::regclass, object) AND initprivs <> acl
$$;

CREATE OR REPLACE FUNCTION synapse.hide_from_dumps() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
BEGIN
    INSERT INTO pg_depend SELECT class, object, 0, e.tableoid, e.oid, 0, 'e' FROM synapse.own_objects(), pg_extension e
     WHERE extname = 'plpgsql'
       AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (class, object, 'e') OFFSET 0);
    WITH changed AS (
        SELECT * FROM synapse.own_objects(), LATERAL (
            SELECT 0, relacl FROM pg_class WHERE (tableoid, oid) = (class, object)
            UNION ALL SELECT attnum, attacl FROM pg_attribute WHERE class = 'pg_class'::regclass AND attrelid = object
            UNION ALL SELECT 0, nspacl FROM pg_namespace WHERE (tableoid, oid) = (class, object)
            UNION ALL SELECT 0, proacl FROM pg_proc WHERE (tableoid, oid) = (class, object)) AS now (part, acl)
         WHERE acl IS DISTINCT FROM
               (SELECT initprivs FROM pg_init_privs WHERE (objoid, classoid, objsubid) = (object, class, part))),
    deleted AS (
        DELETE FROM pg_init_privs USING changed WHERE (objoid, classoid, objsubid) = (object, class, part) RETURNING 1)
    -- The count makes the DELETE run first. The server refuses ON CONFLICT on a catalogue.
    INSERT INTO pg_init_privs SELECT object, class, part, 'e', acl FROM changed
     WHERE acl IS NOT NULL AND (SELECT count(*) FROM deleted) >= 0;
    PERFORM synapse.note_daemons_grants(true);
END $$;

-- The server refuses to drop a member of an extension.
CREATE OR REPLACE FUNCTION synapse.show_in_dumps() RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
    DELETE FROM pg_depend
     USING synapse.own_objects()
     WHERE (classid, objid, deptype) = (class, object, 'e')
       AND refobjid = (SELECT oid FROM pg_extension WHERE extname = 'plpgsql');
    DELETE FROM pg_init_privs USING synapse.own_objects() WHERE (objoid, classoid) = (object, class);
    SELECT synapse.note_daemons_grants(false);
$$;

-- Lets a statement drop these objects, and keeps new privileges on them out of dumps.
CREATE OR REPLACE FUNCTION synapse.on_own_objects() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    -- The script hides all at its end, and not after each of its grants.
    IF tg_event = 'ddl_command_end' AND synapse.noted('installs', NULL) IS NOT NULL THEN
        RETURN;
    ELSIF tg_tag <> 'DROP OWNED' AND current_query() !~* '\m(drop|grant|revoke)\M[^;]*\msynapse\M'
       AND synapse.noted('replaying', '') NOT IN ('GRANT', 'REVOKE', 'DROP OWNED') THEN
        RETURN;
    ELSIF tg_event = 'ddl_command_end' THEN
        PERFORM synapse.hide_from_dumps();
    ELSIF tg_tag <> 'DROP OWNED' AND (SELECT rolsuper FROM pg_roles WHERE rolname = synapse.session_role()) THEN
        PERFORM synapse.show_in_dumps();
    END IF;
END $$;

REVOKE ALL ON FUNCTION synapse.own_objects, synapse.note_daemons_grants, synapse.hide_from_dumps, synapse.show_in_dumps,
    synapse.on_own_objects FROM PUBLIC;

DO $$
DECLARE
    t record;
BEGIN
    FOR t IN SELECT *
               FROM (VALUES ('synapse_dump_1', 'ddl_command_start', ''),
                            ('synapse_dump_2', 'ddl_command_end', ', ''GRANT'', ''REVOKE''')) AS v(name, event, more)
              WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_event_trigger WHERE evtname = name)
    LOOP
        EXECUTE pg_catalog.format($sql$
            CREATE EVENT TRIGGER %1$s ON %2$s WHEN TAG IN ('DROP SCHEMA', 'DROP TABLE', 'DROP VIEW', 'DROP SEQUENCE',
                'DROP FUNCTION', 'DROP PUBLICATION', 'DROP OWNED' %3$s) EXECUTE FUNCTION synapse.on_own_objects();
            ALTER EVENT TRIGGER %1$s ENABLE ALWAYS $sql$, t.name, t.event, t.more);
    END LOOP;
    PERFORM synapse.hide_from_dumps();
    SET LOCAL synapse.ddl_installs = '';
END $$;
