# The cluster of loss.sh goes back to the middle of night.sh, when another node was the writer.
lose 1 2
says 'archive*/n1-*add --confirm' synapsed --config n1.toml "${restore[@]}" --target-time "$noticed"
daemon 1 "${restore[@]}" --target-time "$noticed" --confirm
ready 1
is '9|0|' sql 1 "SELECT count(*), max(cents), to_regclass('migrated') FROM price"
writes_go_on

# A new server lacks the files of an extension.
control=$(find root -name units.control)
mv "$control" hidden
server 2 "$OLD"
daemon 2 join --token "$(ctl 1 node add n2 --quiet)" --admin-dsn "$(admin 2)" --base-port "$(port 2)"
restart_when_asked 2
soon says 'PROBLEM*CREATE EXTENSION*units' ctl 2 status
mv hidden "$control"
ready 2
is 9 sql 2 'SELECT count(*) FROM price'

sed "s|^store = .*|$(grep '^store = ' n1.toml)|" n2.toml >misfit.toml
says 'the archive of another server' synapsed --config misfit.toml --check
