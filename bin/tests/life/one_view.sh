# The cells of second.sh are run from any node.
soon says 'PEER*n3*CELL*b  *streaming, writer' ctl 2 status
ask "$(admin 1 wiki)" 'CREATE TABLE page (id int)'
soon says 'other databases of this server have tables*: wiki;' ctl 1 status
soon says 'WRITES/S*main*n1,n2,n3*MB*ok*b1,b2,b3*MB*ok' ctl 5 cell list
soon is '3|1|t' sql 5 'SELECT count(*), count(*) FILTER (WHERE is_writer), bool_and(lag_bytes >= 0) FROM synapse.cell_status'
soon ctl 4 backup take --all
says 'b  *b3*full*main  n1*main  n3' ctl 4 backup list --all
says 'b2  STREAMING' ctl 1 status --via b2
says 'x1 is no member' ctl 1 status --via x1
says '"via":"n1"' ctl 2 audit list --what api.backup

# A node of b is behind.
soon ctl 1 link hold --from b1 --to b3 --via b1
soon ctl 1 link hold --from b2 --to b3 --via b2
ctl 1 wait --cell main
transfers_go_on
says 'b3' ctl 1 wait --timeout 2s
for i in 1 2; do ctl 1 link resume --from b$i --to b3 --via b$i; done
ctl 1 wait
says 'cell main*same rows*cell b*same rows' ctl 1 verify --table price

# Each server is restarted, and then replaced by one of the version in $NEW.
index='i=$((${NODE#?} + $([ "${NODE%?}" = b ] && echo 3 || echo 0)))'
says 'b?*b?*b?*n?*n?*n?' ctl 2 upgrade plan
soon ctl 2 upgrade plan
says 'upgraded: b*n' ctl 2 upgrade run --confirm --command "bash -c '$index; bin\$i/pg_ctl --pgdata=pg\$i --log=pg\$i.log --silent restart'"
SETTINGS="extension_control_path = '\$system:$HOME'"
names=(- n1 n2 n3 b1 b2 b3)
for i in 6 5 4 3 2 1; do
  other=$(((i - 1) / 3 * 3 + i % 3 + 1)) from=$((i % 6 + 1)) cell=$([ $i -gt 3 ] && echo b || echo main)
  # What only n1 has was no obstacle for the nodes of b.
  [ $i != 3 ] || sql 1 "SET synapse.ddl = 'alone'; COMMENT ON DATABASE wiki IS 'synapse: not replicated'"
  step soon ctl $from node remove "${names[i]}" --confirm --via "${names[other]}"
  step replace $i
  server $i "$NEW"
  token=$(step ctl $from node add "${names[i]}" --cell "$cell" --quiet)
  step daemon $i join --token "$token" --admin-dsn "$(admin $i)" --base-port "$(port $i)"
  restart_when_asked $i
  ready $i
  steps_at_most 5 "the upgrade of ${names[i]}"
  transfers_go_on
done
soon says '18.*18.*18.*18.*18.*18.' ctl 1 upgrade plan
cp transferred acknowledged_transfers
has_transfers acknowledged_transfers
sums_up
soon all_are_equal 4
soon ctl 1 cell verify
