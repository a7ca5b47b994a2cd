# What the stories share. They run in an empty home directory, and $BASE begins a hundred free ports.
export PGHOST=$HOME PGUSER=postgres PGDATABASE=app PGCONNECT_TIMEOUT=60
declare -A daemons
end() {
  [ $? = 0 ] || tail -n 12 ./*.log >&2
  # shellcheck disable=SC2046 # a word is a process
  kill -9 $(jobs -p) 2>/dev/null || true
  for file in pg*/postmaster.pid; do [ ! -e "$file" ] || kill -QUIT "$(head -n 1 "$file")"; done
}
trap end EXIT
trap 'echo "failed in line $LINENO: $BASH_COMMAND" >&2' ERR
set -E

port() { echo $((BASE + 10 * $1 + ${2:-0})); }
admin() { echo "host=$HOME port=$(port "$1") user=postgres dbname=${2:-app}"; }
# The writer port of a node's endpoint, or with 4 its reader port.
endpoint() { echo "host=127.0.0.1 port=$(port "$1" "${2:-3}") user=clerk password=secret dbname=app"; }
ask() { psql "$1" --no-psqlrc --quiet --no-align --tuples-only --set=ON_ERROR_STOP=1 --command="$2"; }
sql() { ask "$(admin "$1")" "$2"; }
# A write that a node takes although it is not the writer.
repair() { sql "$1" "SET synapse.ddl = 'alone'; $2"; }
ctl() { synapsectl --config "n$1.toml" "${@:2}"; }
says() { local said; said=$("${@:2}" 2>&1) || true; [[ $said == *$1* ]] || { echo "expected '$1' in: $said" >&2; return 1; }; }
is() { local said; said=$("${@:2}"); [ "$said" = "$1" ] || { echo "expected '$1', not: $said" >&2; return 1; }; }
soon() { local end=$((SECONDS + 150)); until "$@" >/dev/null 2>&1; do [ $SECONDS -lt $end ] || { "$@"; return; }; sleep 0.2; done; }
# One thing that an operator has to type.
step() { echo "$SECONDS s: $*" | cut -c 1-100 >&2; echo >>steps; "$@"; }
steps_at_most() { echo "$2: $(wc -l <steps) steps" >&2; [ "$(wc -l <steps)" -le "$1" ]; rm steps; }

# server N BIN: an empty server, as a distribution sets it up.
server() {
  "$2/initdb" --pgdata="pg$1" --username=postgres --auth=scram-sha-256 --pwfile=<(echo unused) --locale=C --encoding=UTF8 --no-sync >/dev/null
  sed -i '1i local all postgres trust' "pg$1/pg_hba.conf"
  printf "port = %s\nunix_socket_directories = '%s'\nshared_buffers = 16MB\nfsync = off\n%s\n" "$(port "$1")" "$HOME" "${SETTINGS:-}" >>"pg$1/postgresql.conf"
  "$2/pg_ctl" --pgdata="pg$1" --log="pg$1.log" --silent start
  ln -sfn "$2" "bin$1"
}
restart() { "bin$1/pg_ctl" --pgdata="pg$1" --log="pg$1.log" --silent restart; }
# daemon N ARGUMENT... The log of an earlier daemon is gone when it returns.
daemon() { : >"n$1.log"; synapsed --config "n$1.toml" "${@:2}" >"n$1.log" 2>&1 & daemons[$1]=$!; }
stop() { kill "${daemons[$1]}"; wait "${daemons[$1]}"; }
has_said() { grep -q "$2" "n$1.log" || ! kill -0 "${daemons[$1]}"; }
restart_when_asked() { soon has_said "$1" 'restart PostgreSQL now'; kill -0 "${daemons[$1]}"; step restart "$1"; }
is_ready_or_gone() { ctl "$1" health --ready || ! kill -0 "${daemons[$1]}"; }
ready() { local i; for i; do soon is_ready_or_gone "$i"; kill -0 "${daemons[$i]}"; done; }
# join N MEMBER
join() {
  local token
  token=$(step ctl "$2" node add "n$1" --quiet)
  step daemon "$1" join --token "$token" --admin-dsn "$(admin "$1")" --base-port "$(port "$1")"
  restart_when_asked "$1"
  ready "$1"
}
# Their machines are gone, all at once.
lose() {
  local i
  for i; do kill -9 "${daemons[$i]}"; done
  for i; do
    "bin$i/pg_ctl" --pgdata="pg$i" --mode=immediate --silent stop
    rm -r "pg$i" "$(sed -n 's/^data-dir = "\(.*\)"/\1/p' "n$i.toml")" "n$i.toml"
  done
}
replace() { stop "$1"; "bin$1/pg_ctl" --pgdata="pg$1" --silent stop; rm -r "pg$1"; }
metric() { exec 3<>"/dev/tcp/127.0.0.1/$(port "$1" 2)"; printf 'GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n' >&3; sed -n "s/^$2 //p" <&3; }
