# The cell main is in us, and b in eu. Half of the shards get their home there.
server 1 "$OLD"
ask "$(admin 1 postgres)" "CREATE ROLE clerk LOGIN PASSWORD 'secret'"
ask "$(admin 1 postgres)" 'CREATE DATABASE app OWNER clerk'
sql 1 "SET ROLE clerk; CREATE TABLE tenant (id bigint PRIMARY KEY, name text); CREATE DOMAIN device_id AS uuid;
  CREATE TABLE device (id device_id PRIMARY KEY, name text);
  CREATE TABLE label (id text PRIMARY KEY, name text); INSERT INTO tenant SELECT n, 'early' FROM generate_series(1, 500) AS n"
daemon 1 adopt --admin-dsn "$(admin 1)" --base-port "$(port 1)" --archive "$STORE" --set node.region=us "${OPTIONS[@]}" --confirm
restart_when_asked 1
ready 1
ctl 1 table shard tenant device label --by id --confirm
app() { ask "$(endpoint "${2:-1}")" "$1"; }
says 'the cluster has one cell' ctl 1 shard home 0-127 --region us
says 'No shard has a home' ctl 1 shard homes
# join_b N REGION
join_b() {
  server "$1" "$OLD"
  daemon "$1" join --token "$(ctl 1 node add "b$1" --cell b --quiet)" --admin-dsn "$(admin "$1")" --base-port "$(port "$1")" --set "node.region=$2"
  restart_when_asked "$1"
}
relocate() { stop "$1"; sed -i "s|^region = .*|region = \"$2\"|" "n$1.toml"; daemon "$1"; }
join_b 2 eu/fra
ready 2
soon ctl 1 shard pause
soon ctl 1 cell add b --confirm

says 'invalid region' ctl 1 shard home 0-127 --region Europe
says 'names no shards' ctl 1 shard home 0-256 --region eu
says '--region' ctl 1 shard home 0-127 --confirm
says 'home in ap, and no cell*hint' ctl 1 shard home 0-127 --region ap --confirm
soon says 'main*b*0-63*64-127*--confirm' ctl 1 shard home 0-127 --region eu
says 'No shard has a home' ctl 1 shard homes

# Until the shards have moved, status says so, and no tenant gets a key of theirs.
soon says 'stored*paused' ctl 1 shard home 0-127 --region eu --confirm
for i in 1 2; do soon says 'the shards 0-127 are not at home in eu, because they are on n1' ctl $i status; done
says "no shard is at home in region 'eu'" app "SELECT synapse.new_key('eu')"
ctl 1 shard resume
soon says 'are at home in eu' ctl 2 shard home 0-127 --region eu --confirm
soon says 'are at home in us' ctl 1 shard home 255 --region us --confirm
says 'no key from 1 to 1 is at home' app "SET statement_timeout = '1min'; SELECT synapse.new_key('us', 1)"
says 'eu*0-127*-*us*255*-' ctl 1 shard homes
says '"away":*""' ctl 1 shard homes --output json
is_quiet() { local said; said=$(ctl "$1" status) && [[ $said != *'not at home'* ]]; }
soon is_quiet 2
is 500 app 'SELECT count(*) FROM tenant'

says 'shards 5-9 have their home in eu*cell main*hint' ctl 1 shard move 5-9 --to main --confirm
says 'shard 5 cannot have its home in eu and a pin to cell main' ctl 1 shard pin --shard 5 --to main --confirm
says 'has its home in eu, and no cell' ctl 1 cell drain b --confirm
says 'shards 120-127 have their home in eu*--clear' ctl 1 shard home 120-130 --region us --confirm

# Keys, for an ordinary role, through each endpoint and on the reader port. They are at home as texts too.
for i in 1 2; do
  soon app "SELECT synapse.new_key('us')" $i
  soon is t sql $i 'SELECT count(*) = 129 FROM synapse.shards_at_home'
  for at in "$(endpoint $i)" "$(endpoint $i 4)"; do
    is t ask "$at" "SELECT max(greatest(synapse.shard_of(k), synapse.shard_of(k::text), synapse.shard_of(u), synapse.shard_of(u::text))) < 128
      AND count(DISTINCT k) = 200 AND min(k) > 0 AND max(k) < 2 ^ 53
      FROM (SELECT synapse.new_key('eu') AS k, synapse.new_uuid('eu') AS u FROM generate_series(1, 200)) AS it"
  done
done
is '255|255' app "SELECT synapse.shard_of(synapse.new_key('us', 2147483647)::integer), synapse.shard_of(synapse.new_uuid('us'))"
for region in "'e'" "'eu/fra'" NULL; do says 'no shard is at home in region' app "SELECT synapse.new_key($region)"; done
says 'no key from 1 to 0' app "SELECT synapse.new_key('eu', 0)"
app "ALTER TABLE tenant ALTER id SET DEFAULT synapse.new_key('eu'); ALTER DOMAIN device_id SET DEFAULT synapse.new_uuid('eu');
  ALTER TABLE label ALTER id SET DEFAULT synapse.new_key('eu')"
for i in 1 2; do
  key=$(app "SELECT synapse.new_key('eu')" $i)
  app "INSERT INTO tenant VALUES ($key, 'Geheimnis')" $i
  app "INSERT INTO tenant VALUES (synapse.new_key('eu'), 'Geheimnis')" $i
  for table in tenant device label; do app "INSERT INTO $table (name) VALUES ('Geheimnis'), ('Geheimnis')" $i; done
done
marked="SELECT count(*) FROM (SELECT name FROM tenant UNION ALL SELECT name FROM device UNION ALL SELECT name FROM label) AS it WHERE name = 'Geheimnis'"
is 16 app "$marked"
is 16 sql 2 "$marked"
soon is 0 metric 2 'synapse_shards_away{home="eu"}'
for copy in 'MATERIALIZED VIEW' TABLE; do
  says 'public.early is stored in cell main' app "CREATE $copy early AS SELECT * FROM tenant WHERE name = 'early'"
  app "DROP $copy early"
done
# A call leaves nothing in the session, so its statement may run in any cell, or in several.
for _ in 1 2 3 4; do
  app "BEGIN; SELECT FROM pg_class LIMIT 0; INSERT INTO tenant VALUES (synapse.new_key('eu'), 'called'); COMMIT"
  app "INSERT INTO tenant VALUES (synapse.new_key('us'), 'called')" 2
done
app "INSERT INTO tenant SELECT synapse.new_key('eu'), 'called'"
app "UPDATE tenant SET id = synapse.new_key('eu') WHERE name = 'called'"
is 9 sql 2 "SELECT count(*) FROM tenant WHERE name = 'called'"
printf 'copied\ncopied\n' | app 'COPY tenant (name) FROM STDIN'
is 2 sql 2 "SELECT count(*) FROM tenant WHERE name = 'copied'"

# A node of another region does not get into the cell. The same search finds the value where it belongs.
files_of() { echo "pg$1" "$(sed -n 's/^data-dir = "\(.*\)"/\1/p' "n$1.toml")" "n$1.log" "pg$1.log"; }
# shellcheck disable=SC2046 # a word is a path
search() { sql "$1" CHECKPOINT; grep -rls Geheimnis $(files_of "$1") || true; }
join_b 3 us
soon says 'cell b has shards whose home is eu, and b3 is not there' cat n3.log
app "UPDATE tenant SET name = 'Geheimnis 2' WHERE id = $key"
for i in 1 3; do is '' search $i; done
says 'pg2/base' search 2
says journal search 2
relocate 3 eu/ams
ready 3
is 15 sql 3 "$marked"
soon is_quiet 1

# A member says that it is elsewhere.
relocate 3 us
soon says 'the shards 0-127 are not at home in eu' ctl 1 status
soon is 1 metric 1 'synapse_shards_away{home="eu"}'
soon says 'no shard is at home*regions of the nodes' app "SELECT synapse.new_key('eu')"
soon says 'has its home in eu, and no cell' ctl 1 shard rebalance
stop 3
soon ctl 1 node remove b3 --confirm
soon is_quiet 1
soon app "SELECT synapse.new_key('eu')"

# The homes and the defaults come back with a restore point, and status notices that b was restored in the wrong place.
has_point 1 2
lose 2
soon says 'cell b has shards whose home is eu' ctl 1 cell restore b
lose 1
for cell in 1:main 2:b; do
  restoring "${cell%:*}" --cell "${cell#*:}" --set node.region=us
  daemon "${cell%:*}" "${arguments[@]}" --confirm
done
ready 1 2
soon says 'eu*0-127*0-127*us*255*-' ctl 2 shard homes
relocate 2 eu/fra
ready 2
soon app "INSERT INTO tenant (name) VALUES ('restored')" 2
app "INSERT INTO device (name) VALUES ('restored')" 2
is '1|5' sql 2 "SELECT count(*), (SELECT count(id) FROM device) FROM tenant WHERE name = 'restored'"
ctl 1 schema diff

says 'nothing was changed' ctl 1 shard home 0-255 --clear
says 'have no home' ctl 1 shard home 0-255 --clear --confirm
soon says 'no shard is at home' app "SELECT synapse.new_key('eu')"
soon ctl 1 shard move 5-9 --to main --confirm
