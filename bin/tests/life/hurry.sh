# One node, laid out as on Debian. Its operator is in a hurry.
SETTINGS='max_prepared_transactions = 1' server 1 "$OLD"
ask "$(admin 1 postgres)" 'CREATE DATABASE app'
sql 1 "CREATE ROLE clerk LOGIN PASSWORD 'secret'; CREATE ROLE payroll LOGIN PASSWORD 'secret';
  CREATE TABLE person (id int PRIMARY KEY, state text, mail text); GRANT ALL ON person TO clerk;
  INSERT INTO person SELECT n, 'open', 'old' FROM generate_series(1, 4) AS n"
daemon 1 adopt --admin-dsn "$(admin 1)" --base-port "$(port 1)" --archive "$STORE" --confirm
restart_when_asked 1
ready 1
stop 1
"$OLD/pg_ctl" --pgdata=pg1 --silent stop
mkdir etc
mv pg1/{postgresql,pg_hba,pg_ident}.conf etc
printf "data_directory = '%s'\ntimezone = 'Asia/Tokyo'\n" "$HOME/pg1" >>etc/postgresql.conf
sed -i '1i host all payroll all reject' etc/pg_hba.conf
"$OLD/pg_ctl" --pgdata=etc --log=pg1.log --silent start
daemon 1
ready 1
soon ctl 1 backup take

# A bad UPDATE, and a good one of another column.
people() { sql 1 'SELECT string_agg(concat_ws($$ $$, id, state, mail), $$, $$ ORDER BY id) FROM person'; }
before=$(sql 1 'SELECT clock_timestamp()')
ask "$(endpoint 1)" "UPDATE person SET state = 'closed'; DELETE FROM person WHERE id = 4"
ask "$(endpoint 1)" "UPDATE person SET mail = 'new' WHERE id = 2"
back() { ctl 1 table restore person --at "$before" --where true --dsn "$(endpoint 1)" --scratch "$HOME" --pg-bin "$OLD" "$@"; }
soon says '3 would be updated' back
says 'state in 3, mail in 1*no row was written*--columns*--changed-until*--overwrite' back --confirm
is '1 closed old, 2 closed new, 3 closed old' people
back --only-deleted --confirm
is '1 closed old, 2 closed new, 3 closed old, 4 open old' people
back --columns state --confirm
is '1 open old, 2 open new, 3 open old, 4 open old' people
back --overwrite --confirm
is '1 open old, 2 open old, 3 open old, 4 open old' people

# The commands for one server take the store that `adopt` got.
says 'restorable from' wal-archive info --store "$STORE"
pitr-restore --store "$STORE" --pgdata pg2 --pg-bin "$OLD" --target-time "$before" --start --server-options "-p $(port 2)"
is Asia/Tokyo sql 2 'SHOW timezone'
says 'rejects connection' ask "host=127.0.0.1 port=$(port 2) user=payroll password=secret" SELECT

# The cluster still runs.
restore=(synapsed --config n3.toml restore --store "$STORE" --pgdata pg3 --pg-bin "$OLD" --admin-dsn "$(admin 3)" --base-port "$(port 3)")
says 'OBSTACLE*still archives*remove the obstacles' "${restore[@]}"
says 'error: the cluster still archives' "${restore[@]}" --confirm --no-start
[ ! -e pg3 ]
says 'add --confirm' "${restore[@]}" --cluster drill

# It is lost with a transaction that is prepared, and with a line of pg_hba.conf that no backup has.
ask "$(endpoint 1)" "BEGIN; DELETE FROM person; PREPARE TRANSACTION 'open'"
sed -i '1i host all clerk all reject' etc/pg_hba.conf
sql 1 "SELECT pg_reload_conf(); CREATE TABLE last_words ()"
soon grep -rq clerk "$STORE/nodes"
soon is t sql 1 "SELECT restart_lsn >= '$(sql 1 'SELECT pg_current_wal_flush_lsn()')' FROM pg_replication_slots WHERE slot_name = 'synapse_archive'"
lose 1
soon says "were prepared at that moment: 'open'*ROLLBACK PREPARED" "${restore[@]}" --confirm --no-start
sql 3 "ROLLBACK PREPARED 'open'"
daemon 3 "${restore[@]:3}" --confirm
ready 3
says 'rejects' ask "$(endpoint 3)" SELECT
is 4 sql 3 'SELECT count(*) FROM person'
