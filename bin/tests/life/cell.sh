# The cluster of grow.sh gets a second cell of three empty servers, whose defaults differ.
ctl 1 table shard pgbench_accounts --by aid --confirm
SETTINGS=$'datestyle = \'sql, dmy\'\nsearch_path = public'
for i in 4 5 6; do server $i "$OLD"; done
started() { sql "$1" 'SELECT pg_postmaster_start_time()'; }
before=$(started 1)

mapfile -t tokens < <(step ctl 1 node add b1 b2 b3 --cell b --quiet)
says 'OBSTACLE the token is for the cell b' synapsed --config n4.toml join --token "${tokens[0]}" --admin-dsn "$(admin 4)" \
  --base-port "$(port 4)" --set node.cell=c
# They join at the same time, and the one with the least name last.
for i in 6 5 4; do step daemon $i join --token "${tokens[i - 4]}" --admin-dsn "$(admin $i)" --base-port "$(port $i)"; done
for i in 6 5 4; do restart_when_asked $i; done
ready 4 5 6
step soon ctl 1 cell add b --confirm
steps_at_most 8 'a second cell'
is "$before" started 1
[ "$(grep -l 'took the schema of main' n[456].log | wc -l)" = 1 ]

for i in 4 5 6; do
  is 'ISO, MDY|"$user", public|Asia/Tokyo|5MB' ask "host=$HOME port=$(port $i) user=clerk password=secret" \
    "SELECT current_setting('datestyle'), current_setting('search_path'), current_setting('timezone'), current_setting('work_mem')"
done
soon ctl 1 shard rebalance --confirm
soon is t sql 6 'SELECT count(*) BETWEEN 800 AND 1200 FROM pgbench_accounts'
soon is '2000|70' ask "$(endpoint 5)" 'SELECT count(*), (SELECT sum FROM doubled) FROM pgbench_accounts'
writes_go_on

# Later tables are sharded by the same command as before, as their owner.
ask "$(endpoint 4)" 'SET ROLE shop; CREATE TABLE visit (id serial PRIMARY KEY, aid int NOT NULL, code text UNIQUE); CREATE TABLE unit (id int PRIMARY KEY)'
shard=(table shard visit --by aid --per-cell=visit_code_key)
says 'WOULD BE*nothing was changed*--confirm' ctl 1 "${shard[@]}"
says 'password*--dsn names one' ctl 1 "${shard[@]}" --confirm
ctl 5 "${shard[@]}" --confirm --dsn "$(endpoint 2)"
PGUSER=clerk PGPASSWORD=secret says 'must be owner*--dsn names one' ctl 1 table reference pgbench_branches --confirm
PGUSER=clerk PGPASSWORD=secret ctl 1 table reference unit --confirm
ask "$(endpoint 6)" 'INSERT INTO visit (aid) SELECT generate_series(1, 100)'
soon is t sql 4 'SELECT count(*) BETWEEN 10 AND 90 FROM visit'
soon ctl 1 cell verify

# A commit in both cells fails, and its endpoint counts that. One node leads the metadata log.
ask "$(endpoint 6)" 'SET ROLE shop; ALTER TABLE visit ADD UNIQUE (aid) DEFERRABLE INITIALLY DEFERRED'
failures='synapse_endpoint_distributed_failures_total{outcome="rolled_back"}'
failed=$(metric 3 "$failures")
says 'duplicate key' ask "$(endpoint 3)" 'INSERT INTO visit (aid) SELECT generate_series(100, 200)'
[ "$(metric 3 "$failures")" -gt "$failed" ]
of_all() { for i in 1 2 3 4 5 6; do metric $i "$1"; done; }
has_one_leader() { [ "$(of_all synapse_raft_leader | grep -c 1)" = 1 ] && [ "$(of_all synapse_raft_term | sort -u)" -ge 1 ]; }
soon has_one_leader
for i in 1 4; do soon all_are_equal $i; done
has_forgotten_the_empty_nodes() { [[ $(ctl "$1" status) != *'nodes differ'* ]]; }
for i in 4 5 6; do soon has_forgotten_the_empty_nodes $i; done

# The token for a failed node is for its cell. But the only node of a cell cannot be replaced: the cell would end.
stop 6
soon says 'b3 is a member of cell b' ctl 1 node add b3 --cell c
server 7 "$OLD"
to_seven() { synapsed --config n7.toml join --admin-dsn "$(admin 7)" --base-port "$(port 7)" "$@"; }
says 'the token is for the cell b' to_seven --token "$(ctl 1 node add b3 --quiet)" --set node.cell=c
daemon 6
ready 6
daemon 7 join --token "$(ctl 1 node add c1 --cell c --quiet)" --admin-dsn "$(admin 7)" --base-port "$(port 7)"
restart_when_asked 7
ready 7
is visit sql 7 "SELECT to_regclass('visit')"
stop 7
soon says 'c1 is the only node of cell c' ctl 1 node add c1
