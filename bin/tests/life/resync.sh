# The first node of an import is copied again. It may have lost rows that its subscription had confirmed.
managed 9
as_owner 9 'CREATE TABLE sale (id int PRIMARY KEY); INSERT INTO sale VALUES (1), (2)'
for i in 1 2; do server $i "$NEW"; done
importing 1 9
daemon 1 "${adopt[@]}" --confirm
restart_when_asked 1
ready 1
join 2 1
soon ctl 1 writer move --to n2
incarnation() { sql 1 'SELECT incarnation FROM synapse.node'; }
is_another() { [ "$(incarnation)" != "$1" ]; }
before=$(incarnation)
ctl 1 node join --from n2 --replace-local --confirm
soon is_another "$before"
ready 1
soon ctl 1 writer move --to n1

# So the switch compares them, whatever it is told.
sql 1 'DELETE FROM sale WHERE id = 2'
soon says 'nothing was switched*public.sale differs' import switch --confirm --no-verify
sql 1 'INSERT INTO sale VALUES (2)'
as_owner 9 'INSERT INTO sale VALUES (3)'
says 'equal: 1 table with 3 rows*the cluster takes the writes' import switch --confirm --no-verify
soon is 3 ask "$(endpoint 2)" 'SELECT count(*) FROM sale'
