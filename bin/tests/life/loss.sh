# All machines are lost at once, and the archives are what is left.
soon ctl 1 writer move --to n1
ctl 1 table set --table pgbench_tellers --policy first-write-wins
mkdir migrations
echo 'CREATE TABLE migrated (id int PRIMARY KEY);' >migrations/1_first.sql
ctl 1 schema apply migrations --dsn "$(admin 1)"
sql 1 'CREATE TABLE seat (id int PRIMARY KEY, place int UNIQUE)'
ctl 1 wait
for i in 1 2; do ctl 1 link hold --from n3 --to n$i; ctl 1 link hold --from n$i --to n3; done
for i in 1 3; do repair $i "INSERT INTO seat VALUES ($i, 7)"; done
for i in 1 2; do ctl 1 link resume --from n3 --to n$i; ctl 1 link resume --from n$i --to n3; done
soon is 1 sql 2 'SELECT count(*) FROM synapse.displaced'
soon ctl 1 writer move --to n2
writes_go_on
soon says 'can be restored' ctl 2 backup status
cp acknowledged archived
is_archived() { is t sql 2 "SELECT restart_lsn >= '$1' FROM pg_replication_slots WHERE slot_name = 'synapse_archive'"; }
soon is_archived "$(sql 2 'SELECT pg_current_wal_flush_lsn()')"
lose 1 2 3

restore=(restore --store "$STORE" --pgdata pg1 --pg-bin "$OLD" --admin-dsn "$(admin 1)" --name n1 --base-port "$(port 1)")
says 'archive*/n2-*add --confirm' synapsed --config n1.toml "${restore[@]}"
[ ! -e pg1 ]
step daemon 1 "${restore[@]}" --confirm
ready 1
steps_at_most 1 'the restore'
has_tickets 1 archived
is_whole 1
says 'restore*done*"folder":"n2-' ctl 1 audit list --what restore
says 'pgbench_tellers*first-write-wins' ctl 1 table list
is '1|1|3' sql 1 'SELECT (SELECT count(*) FROM synapse.schema_versions), (SELECT count(*) FROM synapse.displaced), id FROM seat'
writes_go_on
server 2 "$OLD"
join 2 1
steps_at_most 3 'a further node'
all_are_equal 2
is 0 sql 2 'SELECT count(*) - count(DISTINCT id) FROM payment'
