# Two cells of one node. Each is lost in turn, and shards have moved since its archive ends.
server 1 "$OLD"
ask "$(admin 1 postgres)" 'CREATE DATABASE app'
sql 1 "CREATE ROLE shop; CREATE ROLE clerk LOGIN PASSWORD 'secret' IN ROLE shop; ALTER DATABASE app OWNER TO shop; SET ROLE shop;
  CREATE TABLE pgbench_accounts (aid int PRIMARY KEY, abalance int); INSERT INTO pgbench_accounts SELECT n * 50, 0 FROM generate_series(1, 2000) AS n;
  CREATE TABLE price (id serial PRIMARY KEY, cents int); CREATE TABLE note (aid int, line int, body text, tags text[], PRIMARY KEY (aid, line));
  CREATE FUNCTION is_priced(int) RETURNS bool LANGUAGE sql AS 'SELECT EXISTS (SELECT FROM price WHERE id = \$1)';
  CREATE TABLE login (aid int PRIMARY KEY, name text UNIQUE);
  INSERT INTO note SELECT n, 1, E'it''s \\\\ ' || n, '{a,NULL}' FROM generate_series(1, 1200) AS n"
daemon 1 adopt --admin-dsn "$(admin 1)" --base-port "$(port 1)" --archive "$STORE" --confirm
restart_when_asked 1
ready 1
anywhere 1 2 >address
ctl 1 table shard note login --by aid --confirm
open_bank
server 2 "$OLD"
daemon 2 join --token "$(ctl 1 node add b1 --cell b --quiet)" --admin-dsn "$(admin 2)" --base-port "$(port 2)"
restart_when_asked 2
ready 2
soon ctl 1 cell add b --confirm
soon ctl 1 shard rebalance --confirm
says 'b1 of cell b runs' ctl 1 cell restore b --confirm
says 'there is no cell c' ctl 1 cell restore c --confirm

# A migration follows another at once. The endpoint still reads the catalogue, and the server locks a table to print its policy.
bank 'CREATE TABLE secret (aid int PRIMARY KEY); SELECT synapse.shard_table($$secret$$, $$aid$$); ALTER TABLE secret ENABLE ROW LEVEL SECURITY;
  CREATE POLICY own ON secret USING (aid = current_setting($$app.aid$$)::int)'
for i in 1 2 3; do
  psql "$(cat address)" --quiet --set=ON_ERROR_STOP=1 -c "ALTER TABLE secret ADD a$i int" -c BEGIN -c "ALTER TABLE secret ADD b$i int" \
    -c "UPDATE secret SET b$i = aid" -c COMMIT
done

# A table with rows was forgotten. These are the steps of the manual.
bank 'CREATE TABLE visit (aid int, day int); INSERT INTO visit SELECT n, 1 FROM generate_series(1, 100) AS n'
psql "$(cat address)" --quiet --set=ON_ERROR_STOP=1 -c 'CREATE TABLE aside AS TABLE visit' -c 'TRUNCATE visit' \
  -c "SELECT synapse.shard_table('visit', 'aid')" -c 'INSERT INTO visit OVERRIDING SYSTEM VALUE TABLE aside' -c 'DROP TABLE aside'
is 100 bank 'SELECT count(*) FROM visit'
is t sql 2 'SELECT count(*) BETWEEN 10 AND 90 FROM visit'
bank 'DROP TABLE secret, visit'

# A pin is taken away by the number that `cell list` shows.
shard=$(sql 2 'SELECT synapse.shard_of(min(aid)) FROM note')
soon ctl 1 shard pin --shard "$shard" --to b --confirm
says "shard $shard is pinned" ctl 1 cell list
says 'is not pinned*--shard' ctl 1 shard unpin "$shard"
soon ctl 1 shard unpin --shard "$shard" --confirm
says 'is not pinned' ctl 1 shard unpin --shard "$shard"
says 'b1 is in cell b*--via' ctl 1 writer move --to b1
soon ctl 1 shard move 0-7 --to b --confirm
soon ctl 1 shard move 8-15 --to main --confirm
has_point 1 2

# A bad UPDATE of a sharded table.
notes() { bank 'SELECT md5(string_agg(note::text, $$ $$ ORDER BY aid)) FROM note'; }
good=$(notes) before=$(sql 1 'SELECT clock_timestamp()')
bank 'UPDATE note SET body = NULL, tags = $${}$$ WHERE aid % 2 = 0; DELETE FROM note WHERE aid % 3 = 0'
back() { ctl 1 table restore "$@" --scratch "$HOME" --pg-bin "$OLD"; }
says 'name the writer port of an endpoint' back note --at "$before" --where true --dsn "$(admin 1)"
says 'leave out --changed-until' back note --at "$before" --where true --dsn "$(endpoint 1)" --changed-until "$before"
for other in 'aid IN (SELECT min(aid) FROM note)' 'is_priced(aid)'; do
  soon says 'can look at no other row' back note --at "$before" --where "$other" --dsn "$(endpoint 1)"
done
soon says '1200 old rows*400 were updated, 400 were inserted' back note --at "$before" --where true --dsn "$(endpoint 2)" --overwrite --confirm
is "$good" notes

# lose_with_moves N OTHER CELL OTHER_CELL OUT IN: the transfers rest, so what is lost is only the moves.
lose_with_moves() {
  transfers_go_on
  kill -STOP $transferring
  until_archived 1 2
  stop_archiving "$1"
  bank "UPDATE note SET body = 'late' WHERE aid = $(sql "$2" "SELECT min(aid) FROM note WHERE synapse.shard_of(aid) BETWEEN ${6/-/ AND }")"
  good=$(notes)
  ctl "$2" shard move "$5" --to "$4" --confirm
  ctl "$2" shard move "$6" --to "$3" --confirm
  bank 'INSERT INTO price (cents) VALUES (5)'
  until_archived "$2"
  lose "$1"
  soon ctl "$2" cell restore "$3" --confirm --quiet
  restoring "$1" --token "$(ctl "$2" cell restore "$3" --confirm --quiet)"
  says "other cells serve the shards $5 by now*has got the shards $6 since*--cell $4 --shards $6" synapsed --config "n$1.toml" "${arguments[@]}"
  before=$({ synapsed --config "n$1.toml" "${arguments[@]}" || true; } | sed -n "s/^afterwards.*--at '\(.*\)'/\1/p")
  says 'reference table public.price has other rows' synapsed --config "n$1.toml" "${arguments[@]}" --confirm
  sql "$2" 'COPY price TO STDOUT' | sql "$1" 'SET session_replication_role = replica; DELETE FROM price; COPY price FROM STDIN'
  daemon "$1" "${arguments[@]}" --confirm
  ready "$1"
  soon bank 'SELECT count(*) FROM entry'
  is t bank 'SELECT count(*) < 2000 FROM pgbench_accounts'
  for table in pgbench_accounts entry note; do
    back $table --at "$before" --where true --cell "$4" --shards "$6" --dsn "$(endpoint "$2")" --confirm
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
# A consumer may have what a restore takes back, so the feeds are lost. With main they are gone, and hold no journal back.
bank 'CREATE PUBLICATION notes FOR TABLE note'
ctl 1 feed create early --publication notes
lose_with_moves 2 1 b main 0-7 8-15
says 'early*lost: cell b was restored' ctl 1 feed list
lose_with_moves 1 2 main b 0-7 8-15
says 'no feeds' ctl 1 feed list
soon eval "! grep -q has_feeds \"$(sed -n 's/^data-dir = "\(.*\)"/\1/p' n2.toml)/node.json\""

# Both go back to a moment.
ctl 1 feed create late --publication notes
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
soon says 'no feeds' ctl 1 feed list
transfers_go_on
sums_up

# The restored cluster is lost too. A unique value has gone from b to main, and only main has archived that.
kill -STOP $transferring
bank "INSERT INTO login VALUES ($(sql 2 'SELECT max(aid) FROM pgbench_accounts'), 'ann')"
has_point 1 2
until_archived 1 2
stop_archiving 2
bank "DELETE FROM login WHERE aid = $(sql 2 'SELECT aid FROM login')"
bank "INSERT INTO login VALUES ($(sql 1 'SELECT max(aid) FROM pgbench_accounts'), 'ann')"
until_archived 1
grep -Fxf <(bank 'SELECT ticket FROM entry') archived >kept
lose 1 2
# A rehearsal has archived into this store, and has later points.
for cell in 1:main 2:b; do
  restoring "${cell%:*}" --cell "${cell#*:}" --target-time "$moment" --cluster drill
  daemon "${cell%:*}" "${arguments[@]}" --confirm
done
ready 1 2
has_point 1 2
lose 1 2
restoring 1
says 'the archives of the clusters app, drill' synapsed --config n1.toml "${arguments[@]}"
first=$(find archive -maxdepth 1 -name 'n1-*' -printf '%f\n' | sort | sed -n 2p)
says "main  $first " synapsed --config n1.toml "${arguments[@]}" --folder "$first"
for cell in 1:main 2:b; do
  restoring "${cell%:*}" --cell "${cell#*:}" --cluster app
  daemon "${cell%:*}" "${arguments[@]}" --confirm
done
ready 1 2
sums_up
has_transfers kept
soon says 'the cells do not fit together' ctl 1 status
says 'login*ann' ctl 2 cell verify
bank "DELETE FROM login WHERE aid = $(sql 2 'SELECT aid FROM login')"
ctl 2 cell verify
soon is 0 metric 1 synapse_rows_differ

# A query that has become short does not wait for a cell that its connections remember.
server 3 "$OLD"
daemon 3 join --token "$(ctl 1 node add c1 --cell c --quiet)" --admin-dsn "$(admin 3)" --base-port "$(port 3)"
restart_when_asked 3
ready 3
says 'cell c is not added' ctl 1 cell verify
soon ctl 1 cell add c --capacity 0 --confirm
is_short() { local before; before=$(metric 1 synapse_endpoint_short_queries_total); bank 'SELECT count(*) FROM login'; [ "$(metric 1 synapse_endpoint_short_queries_total)" != "$before" ]; }
soon is_short
says 'in cell c: *--cell' ctl 1 upgrade plan
ctl 1 cell remove c --confirm
stop 3
ctl 1 node remove c1 --confirm
is 1 bank 'SELECT count(*) FROM login'
