# What the stories of lost cells share. An application makes transfers between the accounts of grow.sh, wherever these are.
anywhere() { echo "host=$(printf '127.0.0.1,%.0s' "$@" | sed 's/,$//') port=$(for i; do port "$i" 3; done | paste -s -d ,) user=clerk password=secret"; }
bank() { ask "$(cat address)" "$1"; }
transfers() {
  local ticket=0 from to
  while :; do
    ticket=$((ticket + 1)) from=$((RANDOM % 2000 * 50 + 50)) to=$((RANDOM % 2000 * 50 + 50))
    ! bank "BEGIN; INSERT INTO entry (aid, ticket, delta) VALUES ($from, $ticket, -7), ($to, $ticket, 7);
      UPDATE pgbench_accounts SET abalance = abalance - 7 WHERE aid = $from;
      UPDATE pgbench_accounts SET abalance = abalance + 7 WHERE aid = $to; COMMIT" 2>/dev/null || echo $ticket >>transferred
    sleep 0.05
  done
}
open_bank() {
  sql 1 'SET ROLE shop; CREATE TABLE entry (id bigserial PRIMARY KEY, aid int NOT NULL, ticket int, delta int)'
  sql 1 'UPDATE price SET cents = 0 WHERE cents < 0'
  step ctl 1 table shard pgbench_accounts entry --by aid --confirm
  step ctl 1 table reference price --confirm
  : >transferred
  transfers &
  transferring=$!
}
has_transferred() { [ "$(wc -l <transferred)" -ge "$1" ]; }
transfers_go_on() { soon has_transferred $(($(wc -l <transferred) + ${1:-10})); }
# The accounts, the money, ids that are there twice, and accounts whose entries differ from their balance.
sums_up() {
  soon bank 'SELECT count(*) FROM entry'
  is '2000|0|0|0' bank 'SELECT count(*), sum(abalance), (SELECT count(*) - count(DISTINCT id) FROM entry), count(*) FILTER (WHERE abalance <> coalesce(sum, 0))
    FROM pgbench_accounts LEFT JOIN (SELECT aid, sum(delta) FROM entry GROUP BY aid) AS it USING (aid)'
}
has_transfers() { is "$(wc -l <"$1")" bank "SELECT count(DISTINCT ticket) FROM entry WHERE ticket = ANY ('{$(paste -s -d , "$1")}')"; }
# The file `archived` gets the transfers that the archives of these nodes have.
until_archived() {
  local i
  cp transferred archived
  for i; do
    ctl "$i" wait
    soon is t sql "$i" "SELECT restart_lsn >= '$(sql "$i" 'SELECT pg_current_wal_flush_lsn()')' FROM pg_replication_slots WHERE slot_name = 'synapse_archive'"
  done
}
stop_archiving() { local i; for i; do kill -STOP "$(sql "$i" "SELECT active_pid FROM pg_replication_slots WHERE slot_name = 'synapse_archive'")"; done; }
has_point() { local i; for i; do soon says 'can be restored' ctl "$i" backup status; done; soon ctl "$1" backup point; }
# restoring N ARGUMENT...
restoring() { arguments=(restore --store "$STORE" --pgdata "pg$1" --pg-bin "$OLD" --admin-dsn "$(admin "$1")" --base-port "$(port "$1")" "${@:2}"); }
# What the plan of a lone cell calls half is what has one entry. The operator takes it back.
take_back_halves() {
  local halves
  halves=$(bank 'SELECT count(*) FROM (SELECT FROM entry GROUP BY ticket HAVING count(*) = 1) AS it')
  echo "$halves transactions are half" >&2
  is "$halves" eval "grep -o '\"xid\"' plan.json | wc -l"
  bank 'SELECT format($$BEGIN; DELETE FROM entry WHERE (aid, ticket) = (%1$s, %2$s); UPDATE pgbench_accounts SET abalance = abalance - (%3$s) WHERE aid = %1$s; COMMIT;$$,
    min(aid), ticket, min(delta)) FROM entry GROUP BY ticket HAVING count(*) = 1' | psql "$(cat address)" --quiet --set=ON_ERROR_STOP=1
}
