-- Event triggers fire in the order of their names. Ours stand next to the statement: last before it, and first after
-- it. So what the triggers of others do travels in its own place.
DO $$
DECLARE
    t record;
BEGIN
    FOR t IN SELECT *
               FROM (VALUES ('_synapse_1', 'ddl_command_end', 'note_caller'),
                            ('_synapse_2', 'ddl_command_end', 'ddl_ends'),
                            ('zz_synapse_1', 'ddl_command_start', 'note_caller'),
                            ('zz_synapse_2', 'ddl_command_start', 'ddl_starts'),
                            ('zz_synapse_3', 'table_rewrite', 'ddl_rewrites'),
                            ('zz_synapse_4', 'sql_drop', 'ddl_drops')) AS v(name, event, function)
              WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_event_trigger WHERE evtname = name)
    LOOP
        EXECUTE pg_catalog.format(
            'CREATE EVENT TRIGGER %1$s ON %2$s EXECUTE FUNCTION synapse.%3$s(); ALTER EVENT TRIGGER %1$s ENABLE ALWAYS',
            t.name, t.event, t.function);
    END LOOP;
    -- This one comes after theirs too (oids.sql).
    IF NOT EXISTS (SELECT FROM pg_catalog.pg_event_trigger WHERE evtname = 'zz_synapse_6') THEN
        CREATE EVENT TRIGGER zz_synapse_6 ON ddl_command_end
            WHEN TAG IN ('CREATE TYPE', 'CREATE DOMAIN', 'ALTER TYPE', 'CREATE TABLE', 'CREATE TABLE AS', 'SELECT INTO',
                         'CREATE VIEW', 'CREATE MATERIALIZED VIEW', 'CREATE FOREIGN TABLE', 'CREATE SCHEMA',
                         'IMPORT FOREIGN SCHEMA')
            EXECUTE FUNCTION synapse.give_oids();
        ALTER EVENT TRIGGER zz_synapse_6 ENABLE ALWAYS;
    END IF;
END $$;

GRANT SELECT ON synapse.schema_versions TO PUBLIC;
GRANT EXECUTE ON FUNCTION synapse.fence, synapse.last_refusal, synapse.lock_versions, synapse.record_version,
    synapse.statements, synapse.take_settings, synapse.lend_role, synapse.follow_roles,
    synapse.reserve_drawn, synapse.note_contents, synapse.require_trust, synapse.how_to_trust,
    synapse.path_in_script, synapse.before_reindex, synapse.mark_at_commit, synapse.is_whole TO PUBLIC;
