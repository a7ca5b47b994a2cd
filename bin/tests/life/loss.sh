# All machines are lost at once, and the archives are what is left.
ctl 1 table set --table pgbench_tellers --policy first-write-wins
mkdir migrations
echo 'CREATE TABLE migrated (id int PRIMARY KEY);' >migrations/1_first.sql
ctl 1 schema apply migrations --dsn "$(admin 1)"
ctl 1 writer move --to n2
writes_go_on
soon says 'can be restored' ctl 2 backup status
cp acknowledged archived
is_archived() { is t sql 2 "SELECT restart_lsn >= '$1' FROM pg_replication_slots WHERE slot_name = 'synapse_archive'"; }
soon is_archived "$(sql 2 'SELECT pg_current_wal_flush_lsn()')"
for i in 1 2 3; do
  kill -9 "${daemons[$i]}"
  "bin$i/pg_ctl" --pgdata=pg$i --mode=immediate --silent stop
  rm -r pg$i n$i.toml n$i-*
done

restore=(restore --store "$STORE" --pgdata pg1 --pg-bin "$OLD" --admin-dsn "$(admin 1)" --name n1 --base-port "$(port 1)")
says 'archive*/n2-*add --confirm' synapsed --config n1.toml "${restore[@]}"
[ ! -e pg1 ]
step daemon 1 "${restore[@]}" --confirm
ready 1
steps_at_most 1 'the restore'
has_tickets 1 archived
is_whole 1
says 'pgbench_tellers*first-write-wins' ctl 1 table list
is 1 sql 1 'SELECT count(*) FROM synapse.schema_versions'
writes_go_on
server 2 "$OLD"
join 2 1
steps_at_most 3 'a further node'
all_are_equal 2
is 0 sql 2 'SELECT count(*) - count(DISTINCT id) FROM payment'
