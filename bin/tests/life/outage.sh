# Two cells of one node, and one of them fails.
server 1 "$OLD"
ask "$(admin 1 postgres)" 'CREATE DATABASE app'
sql 1 "CREATE ROLE clerk LOGIN PASSWORD 'secret'; CREATE TABLE note (id int PRIMARY KEY); GRANT ALL ON note TO clerk"
daemon 1 adopt --admin-dsn "$(admin 1)" --base-port "$(port 1)" --archive "$STORE" --confirm
restart_when_asked 1
ready 1
ctl 1 table shard note --by id --confirm
server 2 "$OLD"
daemon 2 join --token "$(ctl 1 node add b1 --cell b --quiet)" --admin-dsn "$(admin 2)" --base-port "$(port 2)"
restart_when_asked 2
ready 2
soon ctl 1 cell add b --confirm
soon ctl 1 shard move 0-127 --to b --confirm
soon ctl 1 status
soon says 'note: cell b has one node, so it cannot fail over*cell       b: 128 shards, writer b1, * MB, * writes/s' ctl 1 status

kill -9 "${daemons[2]}"
causes() { ctl 1 status | grep -E '^(PROBLEM|warning)' | cut -d : -f 1,2 || true; }
soon says 'with it: b1 of cell b is down' ctl 1 status
soon is 'PROBLEM: cell b is down' causes
says 'exit 1' eval 'ctl 1 status || echo exit $?'
daemon 2
soon ctl 1 status
