# The cluster of grow.sh becomes two cells of three nodes, with the transfers of bank.sh.
open_bank
for i in 4 5 6; do server $i "$OLD"; done
mapfile -t tokens < <(step ctl 1 node add b1 b2 b3 --cell b --quiet)
for i in 4 5 6; do step daemon $i join --token "${tokens[i - 4]}" --admin-dsn "$(admin $i)" --base-port "$(port $i)"; done
for i in 4 5 6; do restart_when_asked $i; done
ready 4 5 6
step soon ctl 1 cell add b --confirm
steps_at_most 10 'two cells'
anywhere 1 2 3 4 5 6 >address
soon ctl 1 shard rebalance --confirm
