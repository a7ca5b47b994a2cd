# What happens at night to the cluster of grow.sh.

# A node is down.
stop 3
ask "$(endpoint 1)" "SET ROLE shop; CREATE TABLE payment_2 PARTITION OF payment FOR VALUES FROM ('2026-02-01') TO ('2026-03-01')"
ask "$(endpoint 1)" "INSERT INTO payment (day, ticket) VALUES ('2026-02-02', -1)"
ask "$(endpoint 1)" 'REFRESH MATERIALIZED VIEW total'
ask "$(endpoint 1)" 'ALTER TABLE price ADD COLUMN IF NOT EXISTS cents int'
says 'n3 does not answer, and may have rows of*price' ask "$(endpoint 1)" 'ALTER TABLE price ALTER cents SET NOT NULL'
sed -i 's/^\[endpoint\]$/&\npriority = 0/' n3.toml
daemon 3
ready 3
soon is -1 sql 3 'SELECT ticket FROM payment_2'
says 'priority' ctl 1 writer move --to n3

# Somebody forgets a WHERE, and a good change follows.
soon says 'can be restored' ctl 1 backup status
now() { sql 1 'SELECT clock_timestamp()'; }
prices() { sql "$1" 'SELECT string_agg(price::text, $$ $$ ORDER BY id) FROM price'; }
good=$(prices 1) before=$(now)
ask "$(endpoint 1)" "UPDATE price SET cents = 0, note = '{}' WHERE id > 1; DELETE FROM price WHERE id = 2"
noticed=$(now)
ask "$(endpoint 1)" 'UPDATE price SET cents = 99 WHERE id = 3'
back=(table restore price --at "$before" --dsn "$(endpoint 2)" --scratch "$HOME" --pg-bin "$OLD")
soon says '9 old rows*7 would be updated, 1 would be inserted, and 1 that differ stay*--confirm' ctl 2 "${back[@]}" --where 'id > 1' --changed-until "$noticed" --with-deleted
is 9 sql 1 'SELECT count(*) FROM price'
ctl 2 "${back[@]}" --where true --overwrite --confirm
soon is "$good" prices 3
says '"rows":9,"stage":"done","table":"price"' ctl 3 audit list --what api.audit.restore
[ -z "$(find . -maxdepth 1 -name 'synapse-*')" ]
