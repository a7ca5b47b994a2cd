# Two nodes check themselves.
server 1 "$OLD"
server 2 "$OLD"
ask "$(admin 1 postgres)" 'CREATE DATABASE app'
sql 1 'CREATE TABLE item (id int PRIMARY KEY); INSERT INTO item VALUES (1), (2)'
mkdir trials
export PG_BIN=$OLD
adopt=(adopt --admin-dsn "$(admin 1)" --base-port "$(port 1)" --set checks.verify-every=3s --set checks.restore-every=5s --set "checks.scratch=$HOME/trials")
says 'restore-every needs an ?archive' synapsed --config n1.toml "${adopt[@]}"
daemon 1 "${adopt[@]}" --archive "$STORE" --confirm
restart_when_asked 1
ready 1
join 2 1
soon says 'check      verify passed*check      restore passed' ctl 2 status

# A row is lost behind the daemon's back.
stop 2
repair 2 'ALTER PUBLICATION synapse SET (publish = insert); DELETE FROM item WHERE id = 2; ALTER PUBLICATION synapse SET (publish = "insert, update, delete, truncate")'
daemon 2
soon is 1 metric 2 synapse_rows_differ
says 'has found that the nodes differ in public.item' ctl 2 status
soon ctl 1 verify --repair --from n1 --confirm
soon is 0 metric 2 synapse_rows_differ

# An archive is damaged. A restart does not end the alert.
failed='synapse_check_failed{check="restore"}'
is 0 metric 1 "$failed"
largest=$(find archive/n1-* -type f -printf '%s %p\n' | sort -n | tail -n 1 | cut -d ' ' -f 2)
printf damage | dd of="$largest" bs=1 seek=5000 conv=notrunc status=none
soon is 1 metric 1 "$failed"
# A trial that was under way meets the damage only as it restores. The next one names it before.
soon says 'the trial restore has failed: WRONG' ctl 1 status
stop 1
sed -i 's/^restore-every = .*/restore-every = "1d"/' n1.toml
daemon 1
soon is 1 metric 1 "$failed"
is 0 metric 2 "$failed"
stop 2
is '' ls trials
