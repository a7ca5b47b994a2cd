# Two cells of one node. Each is lost in turn, and shards have moved since its archive ends.
server 1 "$OLD"
ask "$(admin 1 postgres)" 'CREATE DATABASE app'
sql 1 "CREATE ROLE shop; CREATE ROLE clerk LOGIN PASSWORD 'secret' IN ROLE shop; ALTER DATABASE app OWNER TO shop; SET ROLE shop;
  CREATE TABLE pgbench_accounts (aid int PRIMARY KEY, abalance int); INSERT INTO pgbench_accounts SELECT n * 50, 0 FROM generate_series(1, 2000) AS n;
  CREATE TABLE price (id serial PRIMARY KEY, cents int); CREATE TABLE note (aid int, line int, body text, tags text[], PRIMARY KEY (aid, line));
  INSERT INTO note SELECT n, 1, E'it''s \\\\ ' || n, '{a,NULL}' FROM generate_series(1, 1200) AS n"
daemon 1 adopt --admin-dsn "$(admin 1)" --base-port "$(port 1)" --archive "$STORE" --confirm
restart_when_asked 1
ready 1
anywhere 1 2 >address
ctl 1 table shard note --by aid --confirm
open_bank
server 2 "$OLD"
daemon 2 join --token "$(ctl 1 node add b1 --cell b --quiet)" --admin-dsn "$(admin 2)" --base-port "$(port 2)"
restart_when_asked 2
ready 2
soon ctl 1 cell add b --confirm
soon ctl 1 shard rebalance --confirm
soon ctl 1 shard move 0-7 --to b --confirm
soon ctl 1 shard move 8-15 --to main --confirm
has_point 1 2
says 'b1 of cell b runs' ctl 1 cell restore b --confirm
says 'there is no cell c' ctl 1 cell restore c --confirm

# A bad UPDATE of a sharded table.
notes() { bank 'SELECT md5(string_agg(note::text, $$ $$ ORDER BY aid)) FROM note'; }
good=$(notes) before=$(sql 1 'SELECT clock_timestamp()')
bank 'UPDATE note SET body = NULL, tags = $${}$$ WHERE aid % 2 = 0; DELETE FROM note WHERE aid % 3 = 0'
back() { ctl 1 table restore "$@" --scratch "$HOME" --pg-bin "$OLD"; }
says 'name the writer port of an endpoint' back note --at "$before" --where true --dsn "$(admin 1)"
says 'leave out --changed-until' back note --at "$before" --where true --dsn "$(endpoint 1)" --changed-until "$before"
soon says '1200 old rows*400 were updated, 400 were inserted' back note --at "$before" --where true --dsn "$(endpoint 2)" --confirm
is "$good" notes

# lose_with_moves N OTHER CELL OTHER_CELL OUT IN: the transfers rest, so what is lost is only the moves.
lose_with_moves() {
  transfers_go_on
  kill -STOP $transferring
  until_archived 1 2
  before=$(sql "$1" 'SELECT clock_timestamp()')
  until_archived 1 2
  stop_archiving "$1"
  ctl "$2" shard move "$5" --to "$4" --confirm
  ctl "$2" shard move "$6" --to "$3" --confirm
  bank 'INSERT INTO price (cents) VALUES (5)'
  lose "$1"
  soon ctl "$2" cell restore "$3" --confirm --quiet
  restoring "$1" --token "$(ctl "$2" cell restore "$3" --confirm --quiet)"
  says "other cells serve the shards $5 by now*has got the shards $6 since" synapsed --config "n$1.toml" "${arguments[@]}"
  says 'reference table public.price has other rows' synapsed --config "n$1.toml" "${arguments[@]}" --confirm
  sql "$2" 'COPY price TO STDOUT' | sql "$1" 'SET session_replication_role = replica; DELETE FROM price; COPY price FROM STDIN'
  daemon "$1" "${arguments[@]}" --confirm
  ready "$1"
  soon bank 'SELECT count(*) FROM entry'
  is t bank 'SELECT count(*) < 2000 FROM pgbench_accounts'
  for table in pgbench_accounts entry note; do
    back $table --at "$before" --where "synapse.shard_of(aid) BETWEEN ${6/-/ AND }" --dsn "$(endpoint "$2")" --confirm
  done
  is "$good" notes
  kill -CONT $transferring
  transfers_go_on 20
  sums_up
  has_transfers archived
  bank 'INSERT INTO price (cents) VALUES (6); CREATE TABLE IF NOT EXISTS later (id int)'
  soon ctl "$2" cell verify
  has_point "$1"
}
lose_with_moves 2 1 b main 0-7 8-15
lose_with_moves 1 2 main b 0-7 8-15

# Both go back to a moment.
moment=$(sql 1 'SELECT clock_timestamp()')
bank 'DROP TABLE note'
until_archived 1 2
lose 1 2
for cell in 1:main 2:b; do
  restoring "${cell%:*}" --cell "${cell#*:}" --target-time "$moment"
  daemon "${cell%:*}" "${arguments[@]}" --confirm
done
ready 1 2
sums_up
is "$good" notes
transfers_go_on
sums_up
