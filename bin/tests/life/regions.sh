# Three regions with a node each. The third is where the writer is wanted.
server 1 "$NEW"
ask "$(admin 1 postgres)" "CREATE ROLE clerk LOGIN PASSWORD 'secret'"
ask "$(admin 1 postgres)" 'CREATE DATABASE app OWNER clerk'
sql 1 'SET ROLE clerk; CREATE TABLE visit (id serial PRIMARY KEY); INSERT INTO visit DEFAULT VALUES'
adopt=(adopt --admin-dsn "$(admin 1)" --base-port "$(port 1)" --set endpoint.failover-after=5s --set endpoint.return-after=5s)
says 'invalid region "Europe"' synapsed --config n1.toml "${adopt[@]}" --set node.region=Europe
daemon 1 "${adopt[@]}" --set node.region=eu/fra --confirm
restart_when_asked 1
ready 1
# join_with N KEY=VALUE...
join_with() {
  local i=$1 keys=("${@:2}")
  server "$i" "$NEW"
  daemon "$i" join --token "$(ctl 1 node add "n$i" --quiet)" --admin-dsn "$(admin "$i")" --base-port "$(port "$i")" "${keys[@]/#/--set=}"
  restart_when_asked "$i"
  ready "$i"
}
join_with 2
soon says 'eu/fra has n1; its loss stops cell main and all failovers*none is set for n2*three regions*node remove' ctl 2 status
stop 2
sed -i '/^\[node\]/a region = "us"' n2.toml
daemon 2
ready 2
join_with 3 node.region=ap endpoint.priority=200
outlived='the cluster outlives its loss'
soon says "ap has n3; $outlived*eu has n1; $outlived*us has n2; $outlived" ctl 1 status
says 'REGION*n1*eu/fra*n2*us' ctl 2 node list

# Writes go to the writer, and reads stay in their region, also in the writer's.
goes_to() { is "$(port "$3")" ask "$(endpoint "$1" "$2")" "SELECT current_setting('port')"; }
soon goes_to 1 3 3
for i in 1 2 3; do
  soon goes_to $i 4 $i
  for _ in 1 2 3 4; do goes_to $i 4 $i; done
done

# The writer's region is away. No table can change until its node is evicted.
says 'n3 does not count as failed*try again' ctl 1 node evict n3 --confirm
says 'no member' ctl 1 node evict n9 --confirm
kill -9 "${daemons[3]}"
bin3/pg_ctl --pgdata=pg3 --mode=immediate --silent stop
soon ask "$(endpoint 1)" 'INSERT INTO visit DEFAULT VALUES'
says 'n3 does not answer*synapsectl node evict' ask "$(endpoint 1)" 'ALTER TABLE visit ADD page text'
soon says "ap has n3; $outlived*us has n2; its loss may stop the cluster until it has n3 again" ctl 1 status
soon says 'go on without n3*--confirm' ctl 1 node evict n3
says 'evicted n3' ctl 1 node evict n3 --confirm
soon says 'note: n3 is evicted' ctl 2 status
soon ask "$(endpoint 1)" "ALTER TABLE visit ADD page text; INSERT INTO visit (page) VALUES ('home')"
soon says 'us has n2; its loss stops cell main' ctl 2 status
rows=$(ask "$(endpoint 1)" 'TABLE visit ORDER BY id')

# It is copied again, and gets the writer back.
bin3/pg_ctl --pgdata=pg3 --log=pg3.log --silent start
daemon 3
soon goes_to 1 3 3
is "$rows" ask "$(endpoint 1)" 'TABLE visit ORDER BY id'
soon says "ap has n3; $outlived" ctl 1 status
ctl 1 verify

# A node whose links are on hold counts for no region, and does not get the writer.
ctl 1 link hold --from n3 --to n1
soon says 'us has n2; its loss may stop the cluster until it has n3 again' ctl 1 status
ctl 1 link resume --from n3 --to n1
for i in 1 3; do ctl 1 link hold --from n2 --to n$i; done
soon says 'n2*cannot write: it has its links on hold' ctl 1 writer show
says 'links on hold' ctl 1 writer move --to n2
for i in 1 3; do ctl 1 link resume --from n2 --to n$i; done

# One node of three evicts nobody.
for i in 2 3; do kill -9 "${daemons[$i]}"; done
soon says 'no majority of cell main answers' ctl 1 node evict n2
