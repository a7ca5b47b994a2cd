# The old server gets the cluster's writes after the switch, and takes the applications back.
OLDEST=$NEW managed 9
as_owner 9 "CREATE TABLE sale (id serial PRIMARY KEY, what text); CREATE TABLE note (line text); INSERT INTO sale (what) VALUES ('old');
  ALTER TABLE sale ENABLE ROW LEVEL SECURITY"
for i in 1 2; do server $i "$NEW"; done
importing 1 9
daemon 1 "${adopt[@]}" --confirm
restart_when_asked 1
ready 1
join 2 1
soon ctl 1 writer move --to n1
switch() { ctl 1 import switch --confirm --way-back "host=127.0.0.1 port=$1"; }
says 'nothing was switched*pg_create_subscription' switch "$(port 2 3)"
sql 9 'GRANT pg_create_subscription TO admin'
as_owner 9 "INSERT INTO sale (what) VALUES ('last')"

# The feed keeps what is written until the address is right.
says 'cannot subscribe*correct --way-back' switch "$(port 8)"
soon ask "$(endpoint 2)" "INSERT INTO sale (what) VALUES ('first')"
says "gets the cluster's writes" switch "$(port 2 3)"
# The server logs a statement that fails.
is 0 awk '/user=synapse_way_back password=/ { n++ } END { print n + 0 }' pg9.log
ask "$(endpoint 1)" "INSERT INTO sale (what) VALUES ('second'); DELETE FROM sale WHERE what = 'old'; INSERT INTO note VALUES ('a'); UPDATE note SET line = 'b'"
rows="SELECT string_agg(what, ' ' ORDER BY id) || ' ' || (TABLE note) FROM sale"
soon is 'last first second b' sql 9 "$rows"
says 'read-only' as_owner 9 "INSERT INTO sale (what) VALUES ('refused')"
soon says 'synapse_way_back*0.0 s*connected' ctl 2 feed list

# The source takes no writes while it lacks any.
back() { ctl 2 import cancel --from "$(from 9)" --reopen --confirm; }
subscription() { PGOPTIONS=--default-transaction-read-only=off sql 9 "ALTER SUBSCRIPTION synapse_way_back $1"; }
subscription DISABLE
ask "$(endpoint 1)" "INSERT INTO sale (what) VALUES ('late')"
says 'stays read-only*--accept-loss*is behind' back
says 'read-only' as_owner 9 "INSERT INTO sale (what) VALUES ('refused')"
soon ask "$(admin 9 postgres)" 'CREATE DATABASE copy TEMPLATE app OWNER shop'
subscription ENABLE
soon says 'has all that the cluster has written*takes writes again' back
is synapse_way_back sql 1 'SELECT name FROM synapse.feeds'

# A cluster that is lost cannot say what a source lacks.
for i in 1 2; do stop $i; done
ask "$(from 9) dbname=copy" "CREATE SUBSCRIPTION synapse_way_back CONNECTION 'password=none' PUBLICATION none WITH (connect = false)"
reopen=(ctl 2 import cancel --from "$(from 9) dbname=copy" --reopen --confirm)
says 'stays read-only*the cluster must run' "${reopen[@]}"
says 'takes writes again*only what a way back had applied' "${reopen[@]}" --accept-loss

as_owner 9 "INSERT INTO sale (what) VALUES ('back')"
is 'last first second late back b' sql 9 "$rows"
is 0 sql 9 'SELECT count(*) FROM pg_subscription'
