# How OIDs are given, and what becomes of those that cannot be.
server 2 "$NEW"
join 2 1
have_the_same 1 2
is 0 sql 2 "SELECT count(*) + (SELECT count(*) FROM synapse.due_oids) FROM pg_type WHERE NOT typisdefined"
oid_of() { sql "$1" "SELECT '$2'::regtype::oid"; }

# No OID comes twice: not after a rollback, not for the same name, and not from another node.
{
  sql 1 "BEGIN; CREATE TYPE again AS ENUM (); SELECT 'again'::regtype::oid; ROLLBACK"
  for i in 2 1 2; do
    sql $i "CREATE TYPE again AS (n int); SELECT 'again'::regtype::oid"
    have_the_same $i $((3 - i))
    sql $i 'DROP TYPE again'
  done
} >given
is 4 eval "sort -u given | awk '\$1 >= 2 ^ 30' | wc -l"

# Tables and views have row types, however they are made. A view that is replaced keeps its OID.
board=$(oid_of 1 board)
sql 2 "CREATE TABLE made AS SELECT 1 AS n; SELECT 1 AS n INTO chosen; CREATE MATERIALIZED VIEW kept AS TABLE made;
  CREATE TABLE whole (n int PRIMARY KEY) PARTITION BY LIST (n); CREATE TABLE part PARTITION OF whole DEFAULT;
  CREATE VIEW twice AS SELECT 1 AS n; CREATE OR REPLACE VIEW twice AS SELECT 2 AS n; CREATE OR REPLACE VIEW board AS SELECT shelf FROM shelf;
  CREATE SCHEMA nest CREATE TABLE egg (n int PRIMARY KEY) CREATE VIEW shell AS SELECT n FROM egg"
have_the_same 2 1
is "$(oid_of 2 nest.shell)" oid_of 1 nest.shell
is "$board|t" sql 1 "SELECT 'board'::regtype::oid, 'nest.shell'::regtype::oid::bigint > 2 ^ 30"
# One that its own statement uses keeps its OID, and works.
sql 2 "SELECT count(pg_nextoid('pg_type', 'oid', 'pg_type_oid_index')) FROM generate_series(1, 5000)" >/dev/null
sql 1 'CREATE TABLE checked (n int PRIMARY KEY, m int, CHECK (checked IS NOT NULL)); INSERT INTO checked VALUES (1, 1)'
soon says 'note: row types have other OIDs on n2 than on n1*public.checked;' ctl 1 status
says 'violates check constraint' sql 2 'INSERT INTO checked VALUES (2, NULL)'
sql 1 'DROP TABLE checked'

# The labels of an enum have each node's OIDs, so their hashes differ.
for key in '(m mood) PARTITION BY HASH (m)' '(n int, d day) PARTITION BY HASH (n, d)' '(m mood) PARTITION BY HASH ((ARRAY[m]))'; do
  says 'refused: each node has its own hash of an enum' sql 1 "CREATE TABLE spread $key"
done
sql 1 'CREATE TABLE spread (m mood, n int[], s span) PARTITION BY HASH (n, s); DROP TABLE spread'

# What a schema change has drawn is no value of the next client.
ask "$(endpoint 1)" 'CREATE TABLE counted (n int PRIMARY KEY); INSERT INTO counted VALUES (1)'
ask "$(endpoint 1)" 'CREATE SEQUENCE counter'
is 1 ask "$(endpoint 1)" "SELECT nextval('counter')"
says 'not yet defined' ask "$(endpoint 1)" 'SELECT lastval()'
sql 1 "CREATE FUNCTION count_ddl() RETURNS event_trigger LANGUAGE plpgsql AS \$\$ BEGIN PERFORM nextval('public.counter'); END \$\$;
  CREATE EVENT TRIGGER count_ddl ON ddl_command_end WHEN TAG IN ('COMMENT') EXECUTE FUNCTION count_ddl()"
ask "$(endpoint 1)" "COMMENT ON TABLE counted IS 'it'"
says 'not yet defined' ask "$(endpoint 1)" 'SELECT lastval()'
sql 1 'DROP EVENT TRIGGER count_ddl'

# The setting `role` of a role is replicated, and so is its end.
settings() { sql "$1" "SELECT setconfig FROM pg_db_role_setting WHERE setrole = 'clerk'::regrole"; }
ask "$(endpoint 1)" "ALTER ROLE clerk SET work_mem = '5MB'; ALTER ROLE clerk SET role = clerk"
soon says 'role=clerk' settings 2
ask "$(endpoint 1)" 'ALTER ROLE clerk RESET role'
soon is '{work_mem=5MB}' settings 2

# A node that lags may not have made a type again yet, so it is not named.
sql 1 "CREATE TYPE again AS ENUM (); CREATE TABLE brake (n int PRIMARY KEY); INSERT INTO brake VALUES (1)"
ctl 1 wait
sql 2 "SET synapse.ddl = 'ignore'; SET session_replication_role = replica; ALTER TYPE again RENAME TO aside; CREATE TYPE again AS ENUM ()"
soon says 'other OIDs on n2 than on n1*public.again' ctl 1 status
PGAPPNAME=holding sql 2 'SELECT FROM brake FOR UPDATE; SELECT pg_sleep(600)' >/dev/null 2>&1 &
soon is 1 sql 2 "SELECT count(*) FROM pg_stat_activity WHERE (application_name, wait_event) = ('holding', 'PgSleep')"
sql 1 'DELETE FROM brake'
is_quiet() { [[ $(ctl "$1" status) != *OIDs* ]]; }
soon is_quiet 1
sql 2 "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'holding'" >/dev/null
sql 2 "SET synapse.ddl = 'ignore'; DROP TYPE again; ALTER TYPE aside RENAME TO again"

# A role cannot choose one, and a type of one session or one node keeps its own.
ask "$(admin 1 postgres)" 'GRANT pg_write_all_data TO clerk'
says 'only a superuser' ask "$(endpoint 1)" "INSERT INTO synapse.due_oids VALUES ('public', 'mine', 20000, 20001)"
ask "$(admin 1 postgres)" 'REVOKE pg_write_all_data FROM clerk'
is 't|t' sql 1 "CREATE TYPE pg_temp.brief AS ENUM (); SET synapse.ddl = 'alone'; CREATE SCHEMA own; CREATE TYPE own.alone AS ENUM ();
  SELECT 'brief'::regtype::oid < 100000, 'own.alone'::regtype::oid < 100000; DROP SCHEMA own CASCADE" 2>/dev/null

# The OID of a type is that of a sequence, in another catalogue.
sql 2 "SET synapse.ddl = 'ignore'; SET session_replication_role = replica; CREATE SCHEMA twin; CREATE SEQUENCE twin.counter;
  INSERT INTO synapse.due_oids VALUES ('public', 'twin', 'twin.counter'::regclass, 2000000000)"
sql 2 "CREATE TYPE twin AS ENUM ('a')"
sql 2 "ALTER TYPE twin ADD VALUE 'b'"
is "$(sql 2 "SELECT 'twin.counter'::regclass::oid")" oid_of 2 twin
soon is '{a,b}' sql 1 'SELECT enum_range(NULL::twin)'
sql 2 "DROP TYPE twin; SET synapse.ddl = 'ignore'; DROP SCHEMA twin CASCADE" 2>/dev/null

# The application's event trigger sees each new type. One that it uses at once keeps its OID, and stays readable.
sql 1 "CREATE TABLE seen (name text PRIMARY KEY); CREATE FUNCTION watch() RETURNS event_trigger LANGUAGE plpgsql AS \$\$ BEGIN
    INSERT INTO seen SELECT object_identity FROM pg_event_trigger_ddl_commands();
    IF EXISTS (SELECT FROM pg_event_trigger_ddl_commands() WHERE object_identity = 'public.used') THEN
      CREATE TABLE user_of (id int PRIMARY KEY, all_of used[] DEFAULT '{a}'); INSERT INTO user_of VALUES (1);
    END IF; END \$\$"
sql 1 "CREATE EVENT TRIGGER watch ON ddl_command_end WHEN TAG IN ('CREATE TYPE') EXECUTE FUNCTION watch()"
sql 1 "CREATE TYPE free AS ENUM ('a'); CREATE TYPE used AS ENUM ('a')"
sql 1 'DROP EVENT TRIGGER watch'
for i in 1 2; do soon is '{a}|public.free public.used' sql $i "SELECT all_of, (SELECT string_agg(name, ' ' ORDER BY name) FROM seen) FROM user_of"; done
is "$(oid_of 1 free)" oid_of 2 free
for i in 1 2; do soon says 'types have other OIDs on n2 than on n1, so some drivers can return wrong values: public.used;' ctl $i status; done

# An operator loads a node's schema by hand, with the OIDs first.
server 3 "$NEW"
token=$(ctl 1 node add n3 --quiet)
synapsed --config n3.toml join --token "$token" --admin-dsn "$(admin 3)" --base-port "$(port 3)" --no-start >/dev/null
restart 3
sql 3 'DELETE FROM synapse.join_steps; CREATE ROLE clerk'
sql 1 'SELECT synapse.spell_oids()' | psql "$(admin 3)" --quiet --set=ON_ERROR_STOP=1
"$NEW/pg_dump" --schema-only --no-publications --exclude-schema=synapse "$(admin 1)" | psql "$(admin 3)" --quiet --set=ON_ERROR_STOP=1 >/dev/null
daemon 3
ready 3
have_the_same 1 3

# The node that differs is replaced, and takes the writer's OIDs.
ctl 1 node remove n2 --confirm
replace 2
server 2 "$NEW"
join 2 3
have_the_same 1 2
for i in 1 2 3; do soon is_quiet $i; done
