# Debezium reads an outbox whose rows are deleted at once: after its snapshot, through a failover, a second cell and a move.
ctl 1 table shard outbox --by tenant --confirm
ctl 1 table shard item --by tenant --confirm
ctl 1 table reference unit --confirm
app "INSERT INTO outbox SELECT n, n, 'snapshot' FROM generate_series(1, 50) n; INSERT INTO item SELECT n, n, n FROM generate_series(1, 200) n"
app 'CREATE PUBLICATION shop FOR TABLE outbox, item, unit'
sql 9 "CREATE SUBSCRIPTION copy CONNECTION '$cdc' PUBLICATION shop"
soon is 0 sql 9 "SELECT count(*) FROM pg_subscription_rel WHERE srsubstate <> 'r'"

# debezium NAME: its events go to NAME.out. It uses the endpoint of a node that does not fail.
spared=$(( $(writer) % 3 + 1 ))
debezium() { java -Xmx256m -XX:TieredStopAtLevel=1 -cp "$SERVERS/debezium/*" Outbox.java "$(port $spared 3)" "$1" >>"$1.out" 2>>"$1.log" & reading=$!; }
# Each acknowledged id is noted. A failed one may have committed too.
write() {
  local id
  until [ -e enough ]; do
    id=$(($(cat last) + 1))
    echo $id >last
    if app "INSERT INTO outbox VALUES ($id, $id, 'event'); DELETE FROM outbox WHERE tenant = $id AND id = $id"; then echo $id >>sent; fi
  done 2>/dev/null
}
more_are_sent() { local n=$(($(wc -l <sent) + 20)); soon eval "[ \$(wc -l <sent) -ge $n ]"; }
ids() { sed -n "s/^$2 //p" "$1.out"; }
has_all() { is '' comm -13 <(ids "$1" c | sort) <(sort "$2"); }

debezium events
soon is 50 eval 'ids events r | wc -l'
echo 100 >last
: >sent
write &
writing=$!
more_are_sent
fail_over
more_are_sent

server 4 "$NEW"
daemon 4 join --token "$(ctl 1 node add b1 --cell b --quiet)" --admin-dsn "$(admin 4)" --base-port "$(port 4)"
restart_when_asked 4
ready 4
soon ctl 1 cell add b --confirm
soon ctl 1 shard move 0-63 --to b --confirm
soon is t sql 4 'SELECT bit_count(serves::bit(64)) = 64 FROM synapse.placement'
more_are_sent
touch enough
wait $writing
soon has_all events sent
is '' eval 'ids events c | sort | uniq -d'
is 50 eval 'ids events r | wc -l'
# The move has deleted rows of the snapshot in main.
is '' eval "ids events d | awk '\$1 <= 50'"
kill $reading

# Rows change their cell, swap a unique value between cells, and are truncated in all. Each is one transaction for the subscriber.
app 'INSERT INTO unit VALUES (1), (2); UPDATE item SET tenant = tenant + 1000 WHERE id <= 100'
app 'DELETE FROM item WHERE id > 150; INSERT INTO item SELECT n + 1000, n + 2000, n FROM generate_series(151, 200) n'
soon has_equal item unit outbox
soon app 'BEGIN; INSERT INTO item VALUES (5000, 1, 5000); TRUNCATE item, unit; INSERT INTO item SELECT n, n, n FROM generate_series(1, 30) n; COMMIT'
soon has_equal item unit
# A row that is larger than a message between nodes, in cell b.
far=$(app 'SELECT min(n) FROM generate_series(1, 999) n WHERE synapse.shard_of(n::bigint) < 64')
app "INSERT INTO item VALUES (6000, $far, 6000, (SELECT string_agg(md5(n::text), '') FROM generate_series(1, 1200000) n))"
soon is "$(app "SELECT md5(body) FROM item WHERE tenant = $far AND id = 6000")" sql 9 'SELECT md5(body) FROM item WHERE id = 6000'
! grep -q "duplicate key\|conflict detected" pg9.log || false

# With several cells a consumer reads the tables after its feed was created.
says 'snapshot of several cells*feed create' ask "$cdc replication=database" 'CREATE_REPLICATION_SLOT later LOGICAL pgoutput'
ctl 4 feed create later --publication shop
debezium later
soon is 50 eval 'ids later r | wc -l'
app "INSERT INTO outbox SELECT n, n, 'event' FROM generate_series(9001, 9020) n"
seq 9001 9020 >wanted
soon has_all later wanted
