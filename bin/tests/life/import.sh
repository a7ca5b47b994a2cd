# A managed server becomes three nodes of the version in $NEW, while an application writes.
managed 9
sql 9 'CREATE EXTENSION hstore'
as_owner 9 "ALTER DATABASE app SET timezone = 'Asia/Tokyo'; REVOKE CONNECT ON DATABASE app FROM PUBLIC;
  CREATE TYPE mood AS ENUM ('sad', 'glad');
  CREATE TABLE sale (id serial PRIMARY KEY, ticket int, mood mood, tags hstore DEFAULT 'a=>1', twice int GENERATED ALWAYS AS (ticket * 2) STORED)
    PARTITION BY HASH (id);
  CREATE TABLE sale_0 PARTITION OF sale FOR VALUES WITH (MODULUS 2, REMAINDER 0);
  CREATE TABLE sale_1 PARTITION OF sale FOR VALUES WITH (MODULUS 2, REMAINDER 1);
  CREATE TABLE till (sales int); INSERT INTO till VALUES (0);
  CREATE TABLE \"Price list\" (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, cents int, at interval DEFAULT '-1 day +2 hours');
  INSERT INTO \"Price list\" (cents) SELECT n - 2 FROM generate_series(1, 20000) AS n;
  ALTER TABLE \"Price list\" ADD CHECK (cents >= 0) NOT VALID;
  CREATE SEQUENCE invoice START 500; SELECT nextval('invoice');
  CREATE MATERIALIZED VIEW total AS SELECT count(*) FROM (SELECT ticket FROM sale GROUP BY id) AS it;
  CREATE VIEW passed AS TABLE total; CREATE MATERIALIZED VIEW sold AS TABLE passed;
  COMMENT ON DATABASE app IS 'the shop'; CREATE MATERIALIZED VIEW later AS SELECT 1 WITH NO DATA" >/dev/null
ask "$(from 9)" "ALTER ROLE clerk SET work_mem = '5MB'; ALTER ROLE clerk SET role = shop; ALTER DATABASE app CONNECTION LIMIT 90"

: >acknowledged
address="host=127.0.0.1,127.0.0.1,127.0.0.1,127.0.0.1 port=$(port 9),$(port 1 3),$(port 2 3),$(port 3 3) user=clerk password=secret dbname=app"
PYTHONPATH=$SERVERS/python python3 tickets.py "$address" 2>application.log &
application=$!
has_more_than() { [ "$(wc -l <acknowledged)" -gt "$1" ]; }
writes_go_on() { soon has_more_than $(($(wc -l <acknowledged) + 10)); }
writes_go_on

# killed_when CONDITION...: that of the last daemon, or else of `switching`.
killed_when() { soon "$@"; kill -9 "$victim"; ! wait "$victim"; }
adopting() { daemon 1 "${adopt[@]}" --confirm; victim=${daemons[1]}; }
switching() { : >switch.log; synapsectl import switch --confirm "$@" >switch.log 2>&1 & victim=$!; }
is_waited_for() { is t sql "$1" "SELECT count(*) > 0 FROM pg_stat_activity a, pg_stat_activity h WHERE h.application_name = 'holding' AND h.pid = ANY (pg_blocking_pids(a.pid))"; }
is_stopped() { is on ask "$(from 9)" 'SHOW default_transaction_read_only'; }

for i in 1 2 3; do server $i "$NEW"; done
importing 1 9
step says 'CREATE DATABASE*publication synapse_import*no key*public.till*add --confirm' synapsed --config n1.toml "${adopt[@]}"
is '0|0' sql 9 "SELECT count(to_regnamespace('synapse_import')), (SELECT count(*) FROM pg_replication_slots)"

# In the transaction of the schema, before the restart, among the tables of the source, and in the first copy.
PGAPPNAME=holding ask "$(admin 1 postgres)" 'BEGIN; CREATE ROLE shop; SELECT pg_sleep(600)' >/dev/null 2>&1 &
soon is 1 ask "$(admin 1 postgres)" "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
adopting
killed_when is_waited_for 1
let_go 1
adopting
killed_when has_said 1 'restart PostgreSQL now'
step restart 1
holding 9 'LOCK TABLE "Price list" IN SHARE UPDATE EXCLUSIVE MODE'
adopting
killed_when is_waited_for 9
writes_go_on
let_go 9
holding 1 'LOCK TABLE sale_1 IN SHARE MODE'
adopting
killed_when is_waited_for 1
says 'first copy is not complete' import switch --confirm
let_go 1
step adopting
ready 1
join 2 1
join 3 1

# One side writes.
for i in 1 2 3; do
  for kind in 3 4; do says 'the database is being imported' ask "$(endpoint $i $kind)" 'SELECT 1'; done
done
says 'being imported' ctl 2 status
says 'schema change refused*being imported' sql 1 'ALTER TABLE till ADD note text'
says 'being imported' ctl 1 table shard sale --by id --confirm
says 'no subscription to the source' import status --admin-dsn "$(admin 2)"
says 'follows its sources*yes*4 of 4' import status
import status --output json | grep -q '"retained_bytes": [0-9]'
says 'equal: 4 tables' import verify
says 'read-only for good*--confirm' import switch

# The daemon restarts, and the writer is another node then.
stop 1
daemon 1 "${adopt[@]}" --confirm
ready 1
soon ctl 1 writer move --to n2
says 'n1 is not the writer*writer move --to n1' import switch --confirm
soon ctl 1 writer move --to n1

# In the comparison, and while the writes are stopped. A switch that cannot end gives the writes back.
holding 9 'LOCK TABLE "Price list" IN SHARE UPDATE EXCLUSIVE MODE'
switching
killed_when is_waited_for 9
let_go 9
writes_go_on
holding 9 'LOCK TABLE "Price list" IN ROW EXCLUSIVE MODE'
switching --no-verify
killed_when is_stopped
says 'has stopped the writes' import status
says 'has moved to SynapseDB' ask "$(from 9)" 'BEGIN READ WRITE; UPDATE till SET sales = 0'
says 'being imported' ask "$(endpoint 1)" 'SELECT 1'
says 'nothing was switched, and the source takes writes*--timeout' import switch --confirm --timeout 1s
let_go 9
writes_go_on

# In the tidying.
holding 9 'LOCK TABLE till IN ACCESS SHARE MODE'
as_owner 9 "SELECT nextval('invoice')" >/dev/null
first=$(wc -l <acknowledged)
step switching
killed_when is_waited_for 9
let_go 9
writes_go_on
tail -n "+$first" acknowledged | awk 'NR > 1 && $2 - last > most { most = $2 - last } { last = $2 } END { print "the longest wait:", most, "s" }' >&2
says 'takes writes already' import cancel --confirm
says 'the cluster takes the writes' import switch --confirm
says 'has no import' import status
steps_at_most 10 'an import into three nodes'

# The source is only read-only. The next writer goes on with the sequences.
is_stopped
is '0|0|d' sql 9 "SELECT (SELECT count(*) FROM pg_replication_slots), (SELECT count(*) FROM pg_publication), relreplident FROM pg_class WHERE relname = 'till'"
is 0 sql 1 'SELECT count(*) FROM pg_subscription'
ctl 1 wait
ctl 1 verify
ctl 1 schema diff
lose 1
writes_go_on
kill "$application"
! wait "$application"
address+=" target_session_attrs=read-write"
cut -d ' ' -f 1 acknowledged | paste -s -d , | sed "s/.*/SELECT count(*) FROM unnest('{&}'::int[]) AS it WHERE it NOT IN (SELECT ticket FROM sale)/" >lost.sql
is 0 psql "$address" --no-align --tuples-only --file=lost.sql
is '0|0|t' ask "$address" "SELECT count(*) - count(DISTINCT ticket), count(*) - (SELECT sales FROM till), nextval('invoice') > 501 FROM sale"
is "Asia/Tokyo|5MB|-1|$(sql 9 'SELECT count(*) FROM sale')" ask "$address" \
  "SELECT current_setting('timezone'), current_setting('work_mem'), min(cents), (TABLE sold) FROM \"Price list\""
says 'violates check constraint' ask "$address" 'INSERT INTO "Price list" (cents) VALUES (-1)'
says 'has not been populated' ask "$address" 'TABLE later'
is 'f|f|f' sql 2 "SELECT bool_or(rolsuper), bool_or(rolreplication), has_database_privilege('public', 'app', 'CONNECT') FROM pg_roles WHERE rolname ~ 'admin'"
is 'the shop|90|shop' ask "$address" "SELECT shobj_description(oid, 'pg_database'), datconnlimit, current_user FROM pg_database WHERE datname = 'app'"
echo "$(wc -l <acknowledged) tickets" >&2
