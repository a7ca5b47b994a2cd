# No password is in `ps`, a server's log, its WAL or a file that backups copy, though the servers log each statement.
OLDEST=$NEW managed 9 $'wal_level = logical\nlog_statement = all'
SETTINGS='log_statement = all' server 1 "$NEW"
as_owner 9 "CREATE TABLE sale (id int PRIMARY KEY); INSERT INTO sale VALUES (1)"
quietly() { PGOPTIONS=--log-statement=none sql "$@"; }
quietly 9 "ALTER ROLE admin SUPERUSER PASSWORD 'hunter2:\\\"é'"
old="host=127.0.0.1 port=$(port 9) user=admin password='hunter2:\\\\\"é' dbname=app"
arguments() { tr '\0' ' ' <"/proc/${daemons[1]}/cmdline"; }
lacks() { if grep --recursive --files-with-matches -e "$1" "${@:2}"; then return 1; else [ $? = 1 ]; fi; }

daemon 1 adopt --admin-dsn "$(admin 1 postgres) password=hunter2" --from "$old" --passwords passwords --base-port "$(port 1)" --confirm
soon has_said 1 'restart PostgreSQL now'
says 'adopt --admin-dsn (hidden) --from (hidden) --passwords' arguments
restart 1
ready 1
is 'synapsed --config n1.toml ' arguments
# Parameters of the daemon's statements hold rows, and the key of the node.
if grep -i 'parameters: .*\\x' pg1.log; then false; fi
lacks hunter2 "/proc/${daemons[1]}/environ"
says 'error*(hidden)' synapsectl wait --timeout 'postgresql://me:hunter2@host'

# The subscription finds its password after a restart too, and so do the commands.
restart 1
ask "$old" 'INSERT INTO sale VALUES (2)'
soon is 2 sql 1 'SELECT count(*) FROM sale'
export SYNAPSE_ADMIN_DSN="$(admin 1)"
soon import verify
sql 1 CHECKPOINT
is pg1/pgsql_tmp.synapse_*.import_1.pgpass grep --recursive --files-with-matches hunter2 pg1 pg1.log pg9.log n1.log
says passfile= sql 1 'SELECT subconninfo FROM pg_subscription'

soon ctl 1 import switch --confirm --way-back "host=127.0.0.1 port=$(port 1 3)"
lacks hunter2 pg1 pg1.log pg9.log n1.log
ask "$(endpoint 1)" 'INSERT INTO sale VALUES (3)'
soon is 3 sql 9 'SELECT count(*) FROM sale'
random=$(cut -d : -f 5 pg9/pgsql_tmp.synapse_*.way_back.pgpass)
lacks "$random" pg9/global pg9/pg_wal pg9.log pg1.log
soon ctl 1 import cancel --from "$old" --reopen --confirm
lacks "$random" pg9
