# What the stories of feeds share: three nodes, a role for consumers, and the server 9 for subscriptions.
server 1 "$NEW"
ask "$(admin 1 postgres)" "CREATE ROLE clerk LOGIN PASSWORD 'secret'"
ask "$(admin 1 postgres)" 'CREATE DATABASE app OWNER clerk'
sql 1 "SET ROLE clerk; $TABLES"
daemon 1 adopt --admin-dsn "$(admin 1)" --base-port "$(port 1)" "${OPTIONS[@]}" --confirm
restart_when_asked 1
ready 1
for i in 2 3; do server $i "$NEW"; join $i 1; done
echo secret >password
soon ctl 1 role create cdc --preset feed --password-file password --dsn "$(admin 1)"
SETTINGS='wal_retrieve_retry_interval = 200ms' server 9 "$SUBSCRIBER"
ask "$(admin 9 postgres)" 'CREATE DATABASE app'
sql 9 "$TABLES"

any="host=127.0.0.1,127.0.0.1,127.0.0.1 port=$(port 1 3),$(port 2 3),$(port 3 3) dbname=app password=secret"
app() { ask "$any user=clerk" "$1"; }
cdc="$any user=cdc"
has_equal() { local t; for t; do is "$(app "SELECT md5(string_agg(t::text, ',' ORDER BY id)) FROM $t t")" sql 9 "SELECT md5(string_agg(t::text, ',' ORDER BY id)) FROM $t t" || return; done; }
writer() { app "SELECT (current_setting('port')::int - $BASE) / 10"; }
# The writer's machine fails, and comes back when another node writes.
fail_over() {
  local i
  i=$(writer)
  kill -9 "${daemons[$i]}"
  "bin$i/pg_ctl" --pgdata="pg$i" --mode=immediate --silent stop
  soon app 'SELECT txid_current()'
  "bin$i/pg_ctl" --pgdata="pg$i" --log="pg$i.log" --silent start
  daemon "$i"
  ready "$i"
}
