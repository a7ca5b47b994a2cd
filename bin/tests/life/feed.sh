# One cell feeds a subscriber and pg_recvlogical.
app "INSERT INTO item SELECT n, 'old', 'sad', n FROM generate_series(1, 500) n; CREATE PUBLICATION shop FOR TABLE item, log WITH (publish_via_partition_root)"
says 'permission denied for feeds*--preset feed' ask "$any user=clerk replication=database" IDENTIFY_SYSTEM
says 'no physical replication' ask "$cdc replication=true" IDENTIFY_SYSTEM
says 'plugin wal2json' ask "$cdc replication=database" 'CREATE_REPLICATION_SLOT x LOGICAL wal2json'
says 'publication "nothing" does not exist' ctl 2 feed create raw --publication nothing
says 'invalid*"No name"' ctl 2 feed create 'No name' --publication shop
says 'no feeds' ctl 3 feed list
says 'cdc*feed' ctl 1 role list --dsn "$(admin 1)"

# The subscriber copies the tables while they are written, and through a failover.
write() { until [ -e enough ]; do app "INSERT INTO item (id, name) SELECT max(id) + 1, 'new' FROM item; UPDATE item SET price = price + 1 WHERE id = 1" || true; done 2>/dev/null; }
write &
writing=$!
sql 9 "CREATE SUBSCRIPTION copy CONNECTION '$cdc' PUBLICATION shop"
soon is 0 sql 9 "SELECT count(*) FROM pg_subscription_rel WHERE srsubstate <> 'r'"
fail_over
touch enough
wait $writing
soon has_equal item
says 'is active' ctl 2 feed drop copy --confirm
soon says 'feed       copy, lag 0.0 s, connected' ctl 3 status
soon is 1 metric 2 'synapse_feed_active{feed="copy"}'

# Partitions come as their table. A large transaction, a TOASTed value and a TRUNCATE come too.
app "INSERT INTO log SELECT n, repeat('x', 300) FROM generate_series(1, 40000) n"
app "UPDATE item SET name = (SELECT string_agg(md5(n::text), '') FROM generate_series(1, 500) n) WHERE id = 2"
app "UPDATE item SET price = 0 WHERE id = 2; UPDATE item SET id = -3 WHERE id = 3; DELETE FROM item WHERE id = 4"
soon has_equal item log
app "TRUNCATE log; INSERT INTO log VALUES (1, 'first'), (30000, 'second')"
soon has_equal log

# A consumer that is away gets each table under the name that it had, and each commit unmerged. All nodes have the publication.
app 'CREATE PUBLICATION boxes FOR TABLE item'
app 'CREATE PUBLICATION some_rows FOR TABLE outbox WHERE (id > 0)'
says 'publication some_rows*without row filters' ctl 2 feed create raw --publication some_rows
# A consumer's own slot names no publication until it is read.
"$NEW/pg_recvlogical" --dbname="$cdc" --slot=raw --create-slot --plugin=pgoutput
app "INSERT INTO outbox VALUES (1, 'before-it-was-published')"
app 'ALTER PUBLICATION boxes ADD TABLE outbox'
app "INSERT INTO outbox VALUES (2, 'written-and-deleted'); DELETE FROM outbox"
app "SELECT pg_logical_emit_message(true, 'events', 'a-message')"
app "BEGIN; SELECT pg_logical_emit_message(true, 'events', 'rolled-back'); ROLLBACK"
app "INSERT INTO outbox VALUES (3, 'under-the-old-name'); ALTER TABLE outbox RENAME TO box"
app "SELECT pg_logical_emit_message(false, 'events', 'not-in-order'), txid_current()"
soon says 'logical message that is not transactional' ctl "$(writer)" status
app 'DROP PUBLICATION some_rows'
app "ALTER TABLE box ADD cost numeric(10, 4); INSERT INTO box VALUES (6, NULL, 1.2345)"
app 'ALTER TABLE box ALTER cost TYPE numeric(10, 2)'
ctl 1 writer move
app "INSERT INTO box VALUES (4, 'the-last.')"
for i in 1 2 3; do soon is 'box item' sql $i "SELECT string_agg(tablename, ' ' ORDER BY tablename) FROM pg_publication_tables WHERE pubname = 'boxes'"; done
receive() { "$NEW/pg_recvlogical" --dbname="$cdc" --slot="$1" --start --no-loop --file=- -o proto_version=1 -o publication_names=boxes -o messages=true "${@:2}"; }
PGOPTIONS='-c IntervalStyle=iso_8601' says 'IntervalStyle iso_8601*set IntervalStyle to postgres' receive raw
soon is t ask "$cdc" "SELECT pg_current_wal_lsn() > confirmed_flush_lsn FROM pg_replication_slots WHERE slot_name = 'raw'"
receive raw --fsync-interval=1 --status-interval=1 >raw.out &
soon grep -qa the-last raw.out
is 'written-and-deleted a-message under-the-old-name the-last' eval "grep -aoE '[a-z]+(-[a-z]+)+' raw.out | xargs"
# Its column `cost` has the type 1700 with the modifier of (10, 4), and then with that of (10, 2).
is '000a0008 000a0006' eval "od -An -v -tx1 raw.out | tr -d ' \n' | grep -oP '636f737400000006a4\K.{8}' | uniq | xargs"
says 'is active' receive raw
pkill -INT -P $! pg_recvlogical
wait $!
says 'lies beyond the feed' receive raw --startpos=7FFFFFFF/0
app 'ALTER TABLE box ENABLE ROW LEVEL SECURITY; INSERT INTO box VALUES (5)'
says 'permission denied for table public.box*BYPASSRLS' receive raw
app 'ALTER TABLE box DISABLE ROW LEVEL SECURITY'
says 'cannot read the publication shop' app 'ALTER PUBLICATION shop SET TABLE item WHERE (id > 0)'
soon ctl 1 verify

# An idle feed does not feed itself.
rounds() { sql 1 'SELECT max(ends) FROM synapse.feed_rounds'; }
soon says 'copy, lag 0.0 s' ctl 1 status
ctl 1 wait
before=$(rounds)
ctl 1 verify
is "$before" rounds

# The feed that nobody reads is lost before a journal is full. The other goes on, and so do the writes.
for i in 1 2 3; do
  stop $i
  sed -i '/^\[replication\]/d; /^journal-limit/d' n$i.toml
  printf '[replication]\njournal-limit = "%s"\n' "$SMALL" >>n$i.toml
  daemon $i
  ready $i
done
fill() { app "INSERT INTO box SELECT (SELECT max(id) FROM box) + n, (SELECT string_agg(md5(random()::text), '') FROM generate_series(0 * n, 50)) FROM generate_series(1, 1000) n"; }
is_lost() { fill; says "$1*lost: $2" ctl 1 feed list; }
soon is_lost raw 'the journal of n? came near its limit'
says 'feed raw is lost*create it again' receive raw
soon says 'feed raw is lost' ctl 2 status
soon is 1 metric 3 'synapse_feed_lost{feed="raw"}'
says 'would drop feed raw' ctl 1 feed drop raw
ctl 1 feed drop raw --confirm
app "UPDATE item SET name = 'after' WHERE id = 1"
soon has_equal item

# Two nodes write one row on their own ports. The feed cannot know which write has won, and says so.
links() { local i j; for i in 1 2 3; do for j in 1 2 3; do [ $i = $j ] || ctl 1 link "$1" --from n$i --to n$j; done; done; }
links hold
for i in 1 2; do repair $i "SET synchronous_commit = local; UPDATE item SET name = 'n$i' WHERE id = 1"; done
links resume
soon says 'copy*lost: writes of public.item on different nodes have conflicted' ctl 1 feed list

# Without a feed only the last version of each publication is left.
soon sql 9 'DROP SUBSCRIPTION copy'
says 'no feeds' ctl 1 feed list
for i in 1 2 3; do
  soon is 0 sql $i 'SELECT (SELECT count(*) FROM synapse.feed_rounds) + (SELECT count(*) - count(DISTINCT name) FROM synapse.feed_publications)'
  soon eval "! grep -q has_feeds \"\$(sed -n 's/^data-dir = \"\\(.*\\)\"/\\1/p' n$i.toml)/node.json\""
done
