# Debian's pg_cron, pg_partman and PostGIS get through a switchover and a failover. pg_repack and TimescaleDB are refused.

# Empty extensions stand in for TimescaleDB, which is known by its name, and for an unknown one that is preloaded.
# Before 18 a server finds them only beside its programs.
for directory in $("$OLD/pg_config" --bindir --sharedir --pkglibdir); do
  mkdir -p "root$directory"
  cp --recursive --symbolic-link --no-preserve=mode "$directory/." "root$directory"
done
files=root$("$OLD/pg_config" --sharedir)/extension
rm -f "$files"/timescaledb*
for name in timescaledb auto_explain; do
  echo "default_version = '1'" >"$files/$name.control"
  echo 'SELECT;' >"$files/$name--1.sql"
done
cp --remove-destination "$OLD"/{postgres,initdb,pg_ctl} "root$OLD"
OLD=$HOME/root$OLD

# shellcheck disable=SC2034 # `server` reads it
SETTINGS="shared_preload_libraries = 'pg_cron, pg_partman_bgw, auto_explain'
cron.database_name = 'app'
pg_partman_bgw.dbname = 'app'
pg_partman_bgw.interval = 3"
(umask 077 && echo 'localhost:*:app:postgres:secret' >.pgpass)
server 1 "$OLD"
ask "$(admin 1 postgres)" "ALTER ROLE postgres PASSWORD 'secret'"
ask "$(admin 1 postgres)" 'CREATE DATABASE app'
sql 1 "CREATE EXTENSION pg_cron; CREATE EXTENSION pg_repack; CREATE EXTENSION timescaledb; CREATE SCHEMA partman;
  CREATE EXTENSION pg_partman SCHEMA partman; CREATE TABLE fee (minute timestamptz, port int);
  CREATE TABLE event (id int) PARTITION BY RANGE (id)"
sql 1 "SELECT partman.create_parent('public.event', 'id', 'native', '10', p_premake => 1); INSERT INTO event VALUES (1)"
adopt=(adopt --admin-dsn "$(admin 1)" --base-port "$(port 1)" "${OPTIONS[@]}")
says 'OBSTACLE*extension pg_repack*VACUUM FULL*OBSTACLE*extension timescaledb' synapsed --config n1.toml "${adopt[@]}"
sql 1 'DROP EXTENSION pg_repack, timescaledb'
daemon 1 "${adopt[@]}" --confirm
restart_when_asked 1
ready 1

add() { ask "$(admin "$1" postgres)" 'ALTER ROLE postgres PASSWORD NULL' && join "$1" 1; }
dba() { ask "$(endpoint "$1") user=postgres" "$2"; }
server 2 "$OLD"
add 2
says 'cannot have the extension pg_repack' dba 1 'CREATE EXTENSION pg_repack'
says 'cannot have the extension timescaledb*partitioned tables' dba 1 'CREATE EXTENSION IF NOT EXISTS timescaledb'
says 'extension auto_explain, which is preloaded*accepted_extensions' dba 1 'CREATE EXTENSION auto_explain'
dba 1 "ALTER DATABASE app SET synapse.accepted_extensions = 'auto_explain'"
sql 1 'CREATE EXTENSION auto_explain'
# The second one's script builds on the session's default search path, and stores that. n2 replays it, and n3 copies it.
dba 1 'CREATE EXTENSION postgis; CREATE EXTENSION postgis_topology'
dba 1 "INSERT INTO spatial_ref_sys (srid, proj4text) VALUES (990000, '+proj=longlat'); SELECT topology.CreateTopology('roads', 990000)"

SETTINGS='' server 3 "$OLD"
says 'OBSTACLE*needs pg_cron in shared_preload_libraries, pg_partman_bgw in*cron.database_name' \
  synapsed --config n3.toml join --token "$(ctl 1 node add n3 --quiet)" --admin-dsn "$(admin 3)" --base-port "$(port 3)"
echo "$SETTINGS" >>pg3/postgresql.conf
restart 3
add 3
for i in 1 2 3; do soon is '"$user", public, topology' sql $i 'SHOW search_path'; done

# No peer's launcher has read this job. It also has an effect that no rollback takes back.
dba 1 "SELECT cron.schedule('* * * * *', \$\$COPY (SELECT date_trunc('minute', now())) TO PROGRAM 'cat >>$HOME/mails';
  INSERT INTO fee VALUES (date_trunc('minute', now()), inet_server_port())\$\$)"
# works_on N PREMAKE
works_on() {
  soon dba "$1" "UPDATE partman.part_config SET premake = $2"
  soon is t sql "$1" "SELECT to_regclass('event_p${2}0') IS NOT NULL"
  dba "$1" "SELECT topology.TopoGeo_AddPoint('roads', 'SRID=990000;POINT($2 0)')"
  soon is "$(port "$1")" sql "$1" 'SELECT nodeport FROM cron.job'
}
soon ctl 1 writer move --to n2
works_on 2 2

failed_at=$(sql 1 'SELECT now()')
kill -9 "${daemons[2]}"
bin2/pg_ctl --pgdata=pg2 --mode=immediate --silent stop
has_failed_over() { [ "$(dba 1 'SHOW port')" -ne "$(port 2)" ]; }
soon has_failed_over
writer=$(($(dba 1 'SHOW port') % 100 / 10))
bin2/pg_ctl --pgdata=pg2 --log=pg2.log --silent start
daemon 2
ready 2
works_on "$writer" 3
soon is t sql "$writer" "SELECT count(*) > 0 FROM fee WHERE port = $(port "$writer") AND minute > '$failed_at'"

dba "$writer" 'SELECT cron.unschedule(jobid) FROM cron.job'
is '' eval 'sort mails | uniq --repeated'
ctl "$writer" wait
for i in 1 2 3; do
  is '0|2|t' sql $i "SELECT count(*) - count(DISTINCT minute), (SELECT count(*) FROM roads.node), to_regclass('event_p30') IS NOT NULL FROM fee"
done
soon ctl "$writer" verify
ctl "$writer" schema diff
soon ctl "$writer" status
