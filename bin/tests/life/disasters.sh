# The cells of second.sh get through a bad DELETE, the loss of one, and the loss of all.
has_point 1 2 3 4 5 6
transfers_go_on

# Rows are deleted in both cells, and move before somebody notices.
old="ticket <= $(tail -n 1 transferred)" before=$(sql 1 'SELECT clock_timestamp()')
prices=$(bank 'SELECT sum(cents) FROM price')
bank "DELETE FROM entry WHERE $old; DELETE FROM price WHERE id > 5; UPDATE entry SET delta = 0 WHERE $old"
soon ctl 1 shard move 0-15,240-255 --to b --confirm
back=(--at "$before" --scratch "$HOME" --pg-bin "$OLD" --dsn "$(endpoint 5)")
step ctl 5 table restore entry "${back[@]}" --where "$old" --confirm
step ctl 2 table restore price "${back[@]}" --where true --confirm
steps_at_most 2 'a bad DELETE in two tables'
is "$prices" bank 'SELECT sum(cents) FROM price'
sums_up

# All machines of b are lost, and its archives lack the last transfers.
until_archived 4 5 6
stop_archiving 4 5 6
transfers_go_on
lose 4 5 6
soon says 'b1, b2, b3 would be removed*--confirm' ctl 1 cell restore b
step ctl 1 cell restore b --confirm --quiet >token
restoring 4 --token "$(cat token)"
step says 'cell*b comes back alone*LOST*HALF*cell main has it, and b does not*add --confirm' synapsed --config n4.toml "${arguments[@]}"
synapsed --config n4.toml --output json "${arguments[@]}" >plan.json
[ ! -e pg4 ]
step daemon 4 "${arguments[@]}" --confirm
ready 4
steps_at_most 3 'the loss of a cell'
soon bank 'SELECT count(*) FROM entry'
has_transfers archived
take_back_halves
sums_up
transfers_go_on
soon ctl 1 cell verify

# Then all machines are lost, in the middle of transfers.
has_point 4
until_archived 1 2 3 4
grep -Fxf <(bank 'SELECT ticket FROM entry') archived >kept
lose 1 2 3 4
restoring 4 --cell b
says 'restores cell b*main*b  *b1-*add --confirm' synapsed --config n4.toml "${arguments[@]}"
step daemon 4 "${arguments[@]}" --confirm
soon has_said 4 'waits until these cells are restored too: main'
restoring 1
step daemon 1 "${arguments[@]}" --confirm
ready 1 4
steps_at_most 2 'the loss of all nodes'
sums_up
has_transfers kept
transfers_go_on 20
sums_up
soon ctl 1 cell verify
