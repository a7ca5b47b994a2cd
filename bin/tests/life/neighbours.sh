# A server that has a subscriber and two databases gets a cluster for each.
server 1 "$OLD"
server 2 "$OLD"
for name in app wiki; do
  ask "$(admin 1 postgres)" "CREATE DATABASE $name"
  ask "$(admin 1 $name)" 'CREATE TABLE note (id int PRIMARY KEY); GRANT ALL ON note TO PUBLIC'
done
sql 1 "CREATE ROLE clerk LOGIN PASSWORD 'secret'; CREATE ROLE report LOGIN PASSWORD 'secret'; CREATE ROLE synapse LOGIN"
sql 1 'ALTER SYSTEM SET wal_level = logical'
sql 1 'ALTER SYSTEM SET track_commit_timestamp = on'
restart 1
sql 1 'CREATE PUBLICATION warehouse FOR ALL TABLES'
ask "$(admin 2 postgres)" 'CREATE DATABASE app'
sql 2 'CREATE TABLE note (id int PRIMARY KEY); CREATE TABLE memo (id int PRIMARY KEY)'
sql 2 "CREATE SUBSCRIPTION warehouse CONNECTION '$(admin 1)' PUBLICATION warehouse"

daemon 1 adopt --admin-dsn "$(admin 1)" --base-port "$(port 1)" --confirm
ready 1
says 'FOR ALL TABLES*warehouse' cat n1.log
says 'user=synapse_app' cat n1.toml
sql 1 'CREATE TABLE memo (id int PRIMARY KEY); INSERT INTO memo VALUES (1)'
sql 2 'ALTER SUBSCRIPTION warehouse REFRESH PUBLICATION'
ask "$(endpoint 1)" 'INSERT INTO note VALUES (1)'
soon is '1|1' sql 2 'SELECT * FROM note, memo'
soon says 'warning: these replication slots read this server alone*: warehouse;' ctl 1 status

says 'wiki*does not replicate it' ask "$(endpoint 1) dbname=wiki" 'INSERT INTO note VALUES (1)'
says 'database "none" does not exist' ask "$(endpoint 1) dbname=none" 'SELECT'
says 'read-only' ask "$(endpoint 1 4) dbname=wiki" 'INSERT INTO note VALUES (2)'
says 'OBSTACLE cannot listen' synapsed --config n3.toml adopt --admin-dsn "$(admin 1 wiki)" --base-port "$(port 1)"
daemon 3 adopt --admin-dsn "$(admin 1 wiki)" --base-port "$(port 3)" --confirm
ready 3 1
soon ask "$(endpoint 3) dbname=wiki" 'INSERT INTO note VALUES (2)'
soon ask "$(endpoint 1)" 'INSERT INTO note VALUES (2)'

# Rows that cannot all come back are refused. Another database stands in for the restored server.
old='CREATE TABLE up (id int PRIMARY KEY, v int); CREATE TABLE down (PRIMARY KEY (id)) INHERITS (up); INSERT INTO up VALUES (1, 1), (2, 2)'
ask "$(admin 1 postgres)" "$old"
sql 1 "$old; UPDATE up SET v = 0; DELETE FROM up WHERE id = 2; CREATE RULE never AS ON INSERT TO up DO INSTEAD NOTHING"
back() { ctl 1 table restore --from "$(admin 1 postgres)" --dsn "$(admin 1)" --where true "$@"; }
says 'other tables inherit' back up
says 'has written 0 of 1 rows' back 'ONLY up' --overwrite --confirm
says 'do not show when they were written' back 'ONLY up' --changed-until '2020-01-01 00:00:00+00'
says '1 were updated, 0 were inserted, and 1 that differ' back 'ONLY up' --changed-until "$(sql 1 'SELECT now()')" --confirm

# The endpoint's configuration changes while it runs.
cp n1.toml first.toml
sql 1 "ALTER ROLE postgres PASSWORD 'secret'"
console() { ask "$(endpoint 1) user=postgres dbname=synapse_console" "$1"; }
# configure KEY...: these are added to the first [endpoint].
configure() { printf '%s\n' "$@" | sed '/^\[endpoint\]$/r /dev/stdin' first.toml >n1.toml; }
configure 'pool-size = "many"'
says 'was not reloaded' console RELOAD
for wrong in ']' '{ roles = ["all"], login = "reject" }]' '{ from = ["::ffff:127.0.0.1"], login = "reject" }]' $'{ login = "password" }]\nauth = "trust"'; do
  configure "rules = [$wrong"
  says 'was not reloaded' console RELOAD
done
configure 'rules = [{ roles = ["report"], databases = ["pgbouncer"], login = "reject" }, { login = "password" }]' 'wait-timeout = "4s"'
console RELOAD
says 'no rule' ask "$(endpoint 1) user=report dbname=synapse_console" 'SHOW VERSION'
# A session of another database holds its server connection.
tool() { { echo '\! touch opened'; soon test -e opened; { console 'SHOW SERVERS'; console PAUSE; } >&2 || true; } | psql "$(endpoint 1) dbname=postgres"; }
says 'clerk|*pinned*the endpoint is not paused' tool
configure 'threads = 2'
says 'except for ?endpoint? threads' console RELOAD

configure 'query-timeout = "500ms"' 'idle-in-transaction-timeout = "500ms"'
kill -HUP "${daemons[1]}"
soon says 'query-timeout is' ask "$(endpoint 1)" 'SET statement_timeout = 0; SELECT pg_sleep(5)'
is_gone() { is 0 sql 1 "SELECT count(*) FROM pg_stat_activity WHERE usename = 'clerk' AND state <> 'idle'"; }
forget() { { echo 'BEGIN; INSERT INTO note VALUES (3); \! touch begun'; soon test -e begun; soon is_gone; echo 'COMMIT;'; } | psql "$(endpoint 1)"; }
says 'idle-in-transaction-timeout is' forget
is 2 sql 1 'SELECT max(id) FROM note'

configure 'idle-timeout = "300ms"'
console RELOAD
is_alone() { [[ $(console 'SHOW CLIENTS') != *clerk* ]]; }
doze() { { echo 'SELECT; \! touch dozes'; soon test -e dozes; soon is_alone; echo 'SELECT;'; } | psql "$(endpoint 1)"; }
says 'idle-timeout is' doze

configure 'roles.clerk.pool-size = 1' 'max-connections = 2'
console RELOAD
backends() { for _ in 1 2 3 4; do ask "$(endpoint 1) user=$1" 'SELECT pg_backend_pid() FROM pg_sleep(0.2)' & done | sort -u | wc -l; }
is 1 backends clerk
[ "$(backends report)" -ge 2 ]
soon is '0|2' sql 1 "SELECT count(*) FILTER (WHERE usename = 'clerk'), count(*) FROM pg_stat_activity WHERE usename IN ('clerk', 'report') AND datname = 'app'"
is 1 backends clerk

certificate() { openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj "/CN=$1" -keyout "$1.key" -out "$1.crt" "${@:2}" 2>/dev/null; }
certificate ca
for name in server report; do certificate $name -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE; done
configure "certificate = '$HOME/server.crt'" "key = '$HOME/server.key'" "client-ca = '$HOME/ca.crt'" \
  'rules = [{ roles = ["report"], login = "both" }, { from = ["127.0.0.0/8"], login = "password" }]'
console RELOAD
says 'certificate authentication failed' ask "$(endpoint 1) user=report" SELECT
says 'certificate authentication failed' ask "$(endpoint 1) user=report sslcert=server.crt sslkey=server.key" SELECT
is report ask "$(endpoint 1) user=report sslcert=report.crt sslkey=report.key" 'SELECT user'

cp server.crt ca.crt
console RELOAD
says 'alert' ask "$(endpoint 1) user=report sslmode=require sslcert=report.crt sslkey=report.key" SELECT

configure 'proxy-from = ["127.0.0.1"]' 'rules = [{ from = ["192.0.2.0/24"], login = "password" }]'
console RELOAD
# The first byte of the answer to a client from this address: R asks for its password, and E refuses it.
through_proxy() {
  exec 3<>"/dev/tcp/127.0.0.1/$(port 1 3)"
  printf 'PROXY TCP4 %s 127.0.0.1 1 2\r\n\0\0\0\x21\0\3\0\0user\0clerk\0database\0app\0\0' "$1" >&3
  head -c 1 <&3
}
is E through_proxy 192.0.2.7
echo 'host all all all scram-sha-256' >>pg1/pg_hba.conf
sql 1 'SELECT pg_reload_conf()'
soon is R through_proxy 192.0.2.7
is E through_proxy 198.51.100.7
says 'server closed the connection' ask "$(endpoint 1)" SELECT
