-- The settings that are too low for several cells, with values that suffice. A writer streams its prepared branches,
-- and a move takes two slots and senders, beside those of capture, the archive, a backup and a copy.
SELECT name, needed
  FROM (VALUES ('max_prepared_transactions', 1, current_setting('max_connections')::bigint),
               ('max_replication_slots', 6 + (SELECT count(*) FROM pg_replication_slots WHERE slot_name !~ '^synapse'),
                10),
               ('max_wal_senders', 7 + (SELECT count(*) FROM pg_stat_replication WHERE application_name !~ '^synapsed'),
                10)) AS settings (name, least, usual),
       greatest(settings.least, usual) AS needed
 WHERE current_setting(name)::int < settings.least
