# What an import refuses, and what it leaves behind on its sources: nothing.
plan() { synapsed --config n1.toml "${adopt[@]}" "$@"; }
state() {
  "$OLDEST/pg_dump" --schema-only --create "$(admin "$1")" | grep -v '^\\'
  sql "$1" 'SELECT count(*) FROM pg_replication_slots'
}
server 1 "$NEW"
managed 9 "timezone = 'Asia/Tokyo'"
importing 1 9
sql 9 "CREATE TABLE theirs (id serial); SELECT lo_create(0); CREATE ROLE report LOGIN; CREATE EXTENSION adminpack;
  REVOKE pg_signal_backend FROM admin; ALTER ROLE admin NOREPLICATION" >/dev/null
as_owner 9 'CREATE TABLE hidden (id int PRIMARY KEY); ALTER TABLE hidden ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
  CREATE TABLE derived (n int, id int GENERATED ALWAYS AS (n + 1) STORED PRIMARY KEY); CREATE UNLOGGED TABLE cache (id int)'
as_owner 9 "CREATE TABLE event (body json); CREATE TABLE draft AS SELECT '{}'::json AS body; DELETE FROM draft;
  CREATE FUNCTION low(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT lower(\$1)'; CREATE INDEX ON event (low(body::text));
  ALTER DATABASE app SET xmloption = document"
soon is 1 sql 9 "SELECT pg_stat_get_tuples_deleted('draft'::regclass)"
sql 9 "CREATE ROLE writer; ALTER ROLE writer SET default_transaction_read_only = off; CREATE ROLE expired LOGIN PASSWORD 'old' VALID UNTIL '2020-01-01'"
as_owner 9 "CREATE TYPE mood AS ENUM (); CREATE TABLE spread (m mood) PARTITION BY HASH (m); CREATE SEQUENCE far AS int; SELECT setval('far', 2000000000)" >/dev/null
ask "$(admin 1 postgres)" 'CREATE ROLE clerk BYPASSRLS; CREATE ROLE shop IN ROLE pg_monitor; CREATE ROLE writer'
sql 9 'CREATE PUBLICATION wide FOR ALL TABLES' 2>/dev/null
printf 'clerk:wrong\nclark:secret\nexpired:old\n' >passwords
plan >plan.txt 2>&1 && false
for obstacle in 'wal_level is not logical' 'may not replicate' 'could not end the sessions' 'does not own these tables: public.theirs of postgres' \
  'may not read these sequences: public.theirs_id_seq' 'policies hide rows.*public.hidden' 'large objects' 'generated column.*public.derived' \
  'finding their changed rows: public.draft;' 'misread values: xmloption = document' 'subscribers that lack them: wide' \
  'lacks these extensions.*adminpack' 'passwords are hidden: report' 'refuses the passwords of these roles: clerk;' 'source lacks: clark' \
  'partitions of public.spread;' 'would stay on the source: writer;' 'lack on the source: role clerk, role shop;'; do
  grep -q "^OBSTACLE.*$obstacle" plan.txt || { cat plan.txt; false; }
done
for warning in 'unlogged.*public.cache' "other defaults.*timezone = 'Asia/Tokyo'" 'would stop the import.*: public.event;' 'no search path: public.low(text)' \
  'may leap.*: public.far;'; do
  grep -q "^warning.*$warning" plan.txt || { cat plan.txt; false; }
done
says 'nothing was changed, because of the obstacles' plan --confirm
is 0 ask "$(admin 1 postgres)" "SELECT count(*) FROM pg_database WHERE datname = 'app'"
! grep -q "mine\|wrong" plan.txt || false
echo clerk:secret >passwords
ask "$(admin 1 postgres)" 'DROP ROLE shop, clerk'

# A database in SQL_ASCII can have any bytes.
managed 6
ask "$(admin 6 postgres)" 'DROP DATABASE app'
ask "$(admin 6 postgres)" "CREATE DATABASE app OWNER shop TEMPLATE template0 ENCODING SQL_ASCII LOCALE 'C'"
as_owner 6 "CREATE TABLE cafe (); COMMENT ON TABLE cafe IS E'caf\\351'"
importing 1 6
says 'cannot read the schema of*invalid byte sequence' plan --confirm

# Two sources have the halves of one table, and both have another. The view is the one in which Citus lists them.
for i in 7 8; do
  managed $i
  as_owner $i "CREATE TABLE orders (tenant int, id serial, PRIMARY KEY (tenant, id)); CREATE TABLE log (tenant int, line text);
    ALTER TABLE log REPLICA IDENTITY NOTHING; CREATE TABLE country (name text PRIMARY KEY); INSERT INTO country VALUES ('Peru');
    INSERT INTO orders SELECT $i FROM generate_series(1, ${i}00); INSERT INTO log VALUES ($i, 'begun');
    CREATE MATERIALIZED VIEW words AS SELECT word FROM ts_stat('SELECT to_tsvector(name) FROM country') WITH NO DATA;
    CREATE VIEW citus_tables (table_name, citus_table_type, distribution_column) AS
      VALUES ('orders'::regclass, 'distributed', 'tenant'), ('country', 'reference', '<none>')"
done
importing 1 7 7
says 'names 127.0.0.1:* twice' plan
importing 1 7 8
as_owner 8 'CREATE INDEX ON log (line)'
says 'OBSTACLE*differs from*table public.log' plan
as_owner 8 'DROP INDEX log_line_idx'
for i in 7 8; do as_owner $i 'ALTER TABLE log ADD CONSTRAINT once UNIQUE (line) DEFERRABLE'; done
as_owner 8 "INSERT INTO country VALUES ('Chad')"
says "OBSTACLE*deferrable constraint of these tables: public.log;*OBSTACLE*public.country on 127.0.0.1:$(port 8)" plan
for i in 7 8; do as_owner $i "ALTER TABLE log DROP CONSTRAINT once; DELETE FROM country WHERE name = 'Chad'"; done
says 'no table public.countries' plan --same countries
says "reference_table('public.country')*shard_table('public.orders', 'tenant')" plan
for i in 7 8; do state $i >"before$i"; done
are_as_before() { for i in 7 8; do state $i | diff "before$i" -; done; }

# It is cancelled before its daemon has ever run.
plan --confirm --no-start >/dev/null
says 'TRUNCATE would remove' as_owner 7 'TRUNCATE log'
server 2 "$NEW"
importing 2 7 8
says 'OBSTACLE*belongs to another import' synapsed --config n2.toml "${adopt[@]}"
importing 1 7 8
says 'add --confirm' import cancel
import cancel --confirm
import cancel --confirm
are_as_before
says 'OBSTACLE*was cancelled*drop it' plan

# Its first node is lost.
importing 2 7 8
synapsed --config n2.toml "${adopt[@]}" --confirm --no-start >/dev/null
bin2/pg_ctl --pgdata=pg2 --mode=immediate --silent stop
import cancel --confirm --from "$(from 7)" --from "$(from 8)"
are_as_before

# A role that is left of an earlier import gets the password of the file.
server 3 "$NEW"
ask "$(admin 3 postgres)" "CREATE ROLE clerk LOGIN PASSWORD 'stale'"
importing 3 7 8
daemon 3 "${adopt[@]}" --confirm
restart_when_asked 3
ready 3
as_owner 7 "UPDATE log SET line = 'changed'"
says 'equal: 3 tables with 1503 rows' import verify

# No cell is added before the switch.
server 4 "$NEW"
daemon 4 join --token "$(ctl 3 node add b1 --cell b --quiet)" --admin-dsn "$(admin 4)" --base-port "$(port 4)"
restart_when_asked 4
ready 4
soon says 'being imported' ctl 3 cell add b --confirm
says 'being imported' ask "$(endpoint 4)" 'SELECT 1'

# What no subscription carries keeps the endpoints closed.
refused() { says "nothing was switched, and the source takes writes*$1" import switch --confirm "${@:2}"; }
as_owner 8 'ALTER TABLE orders ADD note text'
says 'problem*have changed*table public.orders' import status
refused 'table public.orders'
as_owner 8 'ALTER TABLE orders DROP note'
as_owner 8 "INSERT INTO country VALUES ('Chad')"
says 'other rows elsewhere: public.country' import verify
refused 'other rows elsewhere: public.country' --no-verify
as_owner 8 "DELETE FROM country WHERE name = 'Chad'; ALTER SEQUENCE orders_id_seq INCREMENT 2"
refused 'increment or bounds of sequence public.orders_id_seq'
as_owner 8 'ALTER SEQUENCE orders_id_seq INCREMENT 1'
ask "$(from 7)" 'CREATE ROLE report LOGIN; SELECT lo_create(77)' >/dev/null
refused 'large objects, role report' --no-verify
ask "$(from 7)" 'DROP ROLE report; SELECT lo_unlink(77)' >/dev/null
as_owner 7 'REFRESH MATERIALIZED VIEW words'
import switch --confirm >said.txt 2>&1 && false
says 'cannot refresh public.words*WITH NO DATA' cat said.txt
! grep -q 'stops the writes' said.txt || false
as_owner 7 'REFRESH MATERIALIZED VIEW words WITH NO DATA'
sql 3 "UPDATE log SET line = 'lost' WHERE tenant = 8"
says 'public.log differs*different: 1 of 3' import verify
refused 'public.log differs'
sql 3 "UPDATE log SET line = 'begun' WHERE tenant = 8"

as_owner 7 'INSERT INTO orders VALUES (7)'
import switch --confirm
soon is '1501|801' ask "$(endpoint 3)" "SELECT count(*), nextval('orders_id_seq') FROM orders"
ask "$(endpoint 3)" "SELECT synapse.reference_table('public.country'); SELECT synapse.shard_table('public.orders', 'tenant')" >/dev/null
says 'only it has schema synapse_import' ctl 3 cell add b --confirm
sql 4 "SET synapse.ddl = 'cell'; DROP SCHEMA synapse_import CASCADE" 2>/dev/null
ctl 3 cell add b --confirm
says 'add --reopen' import cancel --confirm --from "$(from 7)"
import cancel --confirm --reopen --from "$(from 7)" --from "$(from 8)"
are_as_before
