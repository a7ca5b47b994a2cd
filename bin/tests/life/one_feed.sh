# Two cells and one plain server get the same transactions. Their subscribers, both on server 9, get the same changes.
TABLES='CREATE TABLE unit (id int PRIMARY KEY); CREATE TABLE memo (id int PRIMARY KEY, tenant int NOT NULL);
  CREATE TABLE sale (id int PRIMARY KEY, tenant int NOT NULL, unit int REFERENCES unit);
  CREATE TABLE line (id int PRIMARY KEY, sale int NOT NULL REFERENCES sale);
  CREATE TABLE log (id int PRIMARY KEY) PARTITION BY RANGE (id); CREATE TABLE log_1 PARTITION OF log FOR VALUES FROM (0) TO (10);
  CREATE TABLE log_2 (id int PRIMARY KEY)'
PUBLISH='CREATE PUBLICATION shop FOR TABLE unit, memo, sale, line, log WITH (publish_via_partition_root)'
server 1 "$NEW"
ask "$(admin 1 postgres)" "CREATE ROLE clerk LOGIN PASSWORD 'secret'"
ask "$(admin 1 postgres)" 'CREATE DATABASE app OWNER clerk'
sql 1 "SET ROLE clerk; $TABLES"
daemon 1 adopt --admin-dsn "$(admin 1)" --base-port "$(port 1)" "${OPTIONS[@]}" --confirm
restart_when_asked 1
ready 1
app() { ask "$(endpoint 1)" "$1"; }
soon app "SELECT synapse.reference_table('unit'), synapse.shard_table('memo', 'tenant'), synapse.shard_table('sale', 'tenant'), synapse.shard_child('line', 'sale')"
echo secret >password
soon ctl 1 role create cdc --preset feed --password-file password --dsn "$(admin 1)"
server 4 "$NEW"
daemon 4 join --token "$(ctl 1 node add b1 --cell b --quiet)" --admin-dsn "$(admin 4)" --base-port "$(port 4)"
restart_when_asked 4
ready 4
soon ctl 1 cell add b --confirm
soon ctl 1 shard move 0-127 --to b --confirm
far=$(app 'SELECT min(n) FROM generate_series(1, 99) n WHERE synapse.shard_of(n::bigint) < 128')
near=$(app 'SELECT min(n) FROM generate_series(1, 99) n WHERE synapse.shard_of(n::bigint) >= 128')
cdc="$(endpoint 1) user=cdc"
app "$PUBLISH"
ctl 1 feed create copy --publication shop

SETTINGS=$'wal_level = logical\nwal_retrieve_retry_interval = 200ms' server 9 "$NEW"
for db in plain of_plain of_cells; do
  ask "$(admin 9 postgres)" "CREATE DATABASE $db"
  ask "$(admin 9 $db)" "$TABLES"
done
ask "$(admin 9 plain)" "$PUBLISH"
ask "$(admin 9 plain)" "SELECT pg_create_logical_replication_slot('copy', 'pgoutput')"
# `got` has each change.
subscribe() {
  ask "$(admin 9 "$1")" "CREATE TABLE got (what text); ALTER TABLE log ATTACH PARTITION log_2 DEFAULT;
    CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql
    AS 'BEGIN INSERT INTO public.got VALUES (concat(tg_op, tg_relname, old, new)); RETURN NULL; END'"
  for table in unit memo sale line log_1 log_2; do
    ask "$(admin 9 "$1")" "CREATE TRIGGER a AFTER INSERT OR UPDATE OR DELETE ON $table FOR EACH ROW EXECUTE FUNCTION note();
      CREATE TRIGGER b AFTER TRUNCATE ON $table EXECUTE FUNCTION note(); ALTER TABLE $table ENABLE ALWAYS TRIGGER a, ENABLE ALWAYS TRIGGER b"
  done
  ask "$(admin 9 "$1")" "CREATE SUBSCRIPTION $1 CONNECTION '$2' PUBLICATION shop WITH (create_slot = false, slot_name = copy, copy_data = false)"
}
subscribe of_plain "$(admin 9 plain)"
subscribe of_cells "$cdc"

state() { ask "$(admin 9 "$1")" "TABLE got UNION ALL SELECT concat(t.*) FROM sale t UNION ALL SELECT concat(t.*) FROM line t ORDER BY 1"; }
number=100
# Each argument is sent by itself, in one transaction.
both() {
  local dsn db statements=(BEGIN "$@" "INSERT INTO unit VALUES ($((++number)))" COMMIT)
  for dsn in "$(endpoint 1)" "$(admin 9 plain)"; do psql "$dsn" --no-psqlrc --quiet --set=ON_ERROR_STOP=1 "${statements[@]/#/--command=}"; done
  for db in of_plain of_cells; do soon is 1 ask "$(admin 9 $db)" "SELECT count(*) FROM unit WHERE id = $number"; done
  diff <(state of_plain) <(state of_cells)
}
# A sale with a line in each cell.
sales() { echo "INSERT INTO sale VALUES ($1, $far), ($1 + 1, $near); INSERT INTO line VALUES ($1, $1), ($1 + 1, $1 + 1)"; }

# A TRUNCATE stays one statement, or the subscriber's foreign keys would refuse it.
both "$(sales 1)" 'TRUNCATE sale CASCADE'
both 'TRUNCATE sale CASCADE' "$(sales 1)" 'TRUNCATE sale CASCADE' "$(sales 3)"
both "$(sales 5)" 'TRUNCATE line, unit CASCADE' "$(sales 7)" 'TRUNCATE line' "$(sales 9)"
both "$(sales 11)" 'DO $$ BEGIN TRUNCATE line; TRUNCATE sale CASCADE; END $$' "$(sales 13)"

# A table is published from its place in the transaction on, and up to it.
both 'INSERT INTO log VALUES (1), (2)' 'ALTER TABLE log DETACH PARTITION log_1' 'DELETE FROM log_1'
both 'INSERT INTO log_2 VALUES (11)' 'ALTER TABLE log ATTACH PARTITION log_2 DEFAULT' 'INSERT INTO log VALUES (12)'
# That leaves a setting in the pooled session.
app 'CREATE INDEX CONCURRENTLY ON memo (tenant)'
both "INSERT INTO memo VALUES (1, $far), (2, $near)" 'ALTER PUBLICATION shop DROP TABLE memo' 'DELETE FROM memo' \
  'ALTER PUBLICATION shop ADD TABLE memo' "INSERT INTO memo VALUES (3, $far), (4, $near)"
is '1 2 3 4' ask "$(admin 9 of_cells)" "SELECT string_agg(id::text, ' ' ORDER BY id) FROM memo"
app 'ALTER TABLE log DETACH PARTITION log_2; ALTER TABLE log ATTACH PARTITION log_1 FOR VALUES FROM (0) TO (10)'
app 'ALTER TABLE log DETACH PARTITION log_1 CONCURRENTLY'
# The other cell would not learn of that change.
app "CREATE FUNCTION narrow() RETURNS int LANGUAGE plpgsql AS '-- synapse: one shard
  BEGIN ALTER PUBLICATION shop DROP TABLE memo; RETURN 1; END'"
says 'a change of a publication must reach every cell' app "SELECT narrow() AS publication FROM memo WHERE tenant = $near"

# The rows of CREATE TABLE AS come before their table is listed.
app 'CREATE SCHEMA wide'
sql 1 'CREATE PUBLICATION wide FOR TABLES IN SCHEMA wide'
ctl 1 feed create raw --publication wide
app "CREATE TABLE wide.memo AS SELECT text 'made-by-a-query' AS what"
"$NEW/pg_recvlogical" --dbname="$cdc" --slot=raw --start --no-loop --file=raw.out -o proto_version=1 -o publication_names=wide &
soon grep -qa made-by-a-query raw.out
# The message T has the number of its tables, and then the options.
app 'TRUNCATE wide.memo CASCADE'
soon eval "od -An -v -tx1 raw.out | tr -d ' \n' | grep -q 0a540000000101"

# Two tables have that name now.
soon says 'memo is the name of a sharded table, and of another*Name its schema' app "INSERT INTO memo VALUES (5, $far)"
