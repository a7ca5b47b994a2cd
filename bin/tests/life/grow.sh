# One server becomes three nodes, while an application writes. $OLD has its programs, and $STORE takes the archives.

# An extension with rows. Before 18 a server finds it only beside its programs, so these move to a place of their own.
mkdir extension
echo "default_version = '1'" >extension/units.control
echo "CREATE TABLE units (name text PRIMARY KEY, is_ours bool); INSERT INTO units VALUES ('metre', true);
      SELECT pg_extension_config_dump('units', 'WHERE NOT is_ours');" >extension/units--1.sql
for directory in $("$OLD/pg_config" --bindir --sharedir --pkglibdir); do
  mkdir -p "root$directory"
  cp --recursive --symbolic-link --no-preserve=mode "$directory/." "root$directory"
done
cp --recursive extension "root$("$OLD/pg_config" --sharedir)"
cp --remove-destination "$OLD"/{postgres,initdb,pg_ctl} "root$OLD"
OLD=$HOME/root$OLD

server 1 "$OLD"
ask "$(admin 1 postgres)" "CREATE DATABASE app TEMPLATE template0 LOCALE 'C.UTF-8'"
ask "$(admin 1 postgres)" 'CREATE DATABASE wiki'
pgbench --initialize --init-steps=dtp --partitions=2 --quiet "$(admin 1)" 2>/dev/null
sql 1 'INSERT INTO pgbench_accounts SELECT n * 50, 1, 0 FROM generate_series(1, 2000) AS n'
psql "$(admin 1)" --quiet --set=ON_ERROR_STOP=1 --file=sample.sql

# It notes what was acknowledged.
application() {
  local ticket=0
  while :; do
    ticket=$((ticket + 1))
    ! ask "$(cat address)" "INSERT INTO payment (ticket) VALUES ($ticket)" 2>/dev/null || echo $ticket >>acknowledged
    sleep 0.2
  done
}
echo "host=$HOME port=$(port 1) user=clerk password=secret" >address
application &
has_more_than() { [ "$(wc -l <acknowledged)" -gt "$1" ]; }
writes_go_on() { soon has_more_than "$(wc -l <acknowledged)"; }
# has_tickets N FILE
has_tickets() { is 0 sql "$1" "SELECT count(*) FROM unnest('{$(paste -s -d , "$2")}'::int[]) AS it WHERE it NOT IN (SELECT ticket FROM payment)"; }

adopt=(adopt --admin-dsn "$(admin 1)" --base-port "$(port 1)" --archive "$STORE" "${OPTIONS[@]}")
step says 'wal_level = logical*other databases*wiki' synapsed --config n1.toml "${adopt[@]}"
says 'NOT VALID*price_cents_check' synapsed --config n1.toml "${adopt[@]}"
says 'OBSTACLE*/nowhere*nothing was changed' synapsed --config n1.toml adopt --admin-dsn "$(admin 1)" --base-port "$(port 1)" --archive /nowhere --confirm
is '0|0' sql 1 "SELECT count(to_regnamespace('synapse')), count(to_regrole('synapse'))"
[ ! -e n1.toml ]
step daemon 1 "${adopt[@]}" --confirm
restart_when_asked 1
ready 1
is local sql 1 'SHOW synchronous_commit'
is 600 stat --format=%a n1.toml
echo "host=127.0.0.1,127.0.0.1,127.0.0.1 port=$(port 1 3),$(port 2 3),$(port 3 3) user=clerk password=secret" >address
writes_go_on

server 2 "$OLD"
server 3 "$OLD"
ask "$(admin 2 postgres)" 'CREATE DATABASE app'
says 'OBSTACLE*has the collation C (libc)*' synapsed --config n2.toml join --token "$(ctl 1 node add n2 --quiet)" --admin-dsn "$(admin 2)" --base-port "$(port 2)"
ask "$(admin 2 postgres)" 'DROP DATABASE app'
ask "$(admin 2 postgres)" 'ALTER ROLE postgres PASSWORD NULL'
join 2 1
join 3 1
steps_at_most 12 'three nodes'

secret="SELECT rolpassword FROM pg_authid WHERE rolname = 'postgres'"
is "$(sql 1 "$secret")" sql 2 "$secret"
says 'postgres keeps the password' cat n3.log

is_whole() {
  is "password=it's \\ secret" sql "$1" 'SELECT umoptions[1] FROM pg_user_mappings'
  is 'Asia/Tokyo|5MB|70' ask "host=$HOME port=$(port "$1") user=clerk password=secret" "SELECT current_setting('timezone'), current_setting('work_mem'), sum FROM doubled"
  is 'shop|f|crate metre|-1' sql "$1" "SELECT datdba::regrole, has_database_privilege('public', 'app', 'CONNECT'), (SELECT string_agg(name, ' ' ORDER BY name) FROM units),
    (SELECT min(cents) FROM price) FROM pg_database WHERE datname = 'app'"
  says 'violates check constraint' repair "$1" 'INSERT INTO price (cents) VALUES (-1)'
  says 'has not been populated' sql "$1" 'TABLE later'
}
all_are_equal() { ctl "$1" wait && ctl "$1" verify && ctl "$1" schema diff; }
for i in 2 3; do
  is_whole $i
  is t sql $i "SELECT count(*) > 0 FROM pg_stats WHERE tablename = 'pgbench_accounts'"
done
writes_go_on
all_are_equal 1
