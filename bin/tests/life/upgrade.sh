# Each node gets a server of the version in $NEW.
SETTINGS="extension_control_path = '\$system:$HOME'"
for i in 3 2 1; do
  other=$((i % 3 + 1))
  step ctl $other node remove n$i --confirm
  step replace $i
  server $i "$NEW"
  join $i $other
  steps_at_most 5 "the upgrade of n$i"
  is_whole $i
  # The versions differ in what such a partition inherits.
  ask "$(endpoint $other)" "CREATE TABLE visit_$i (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY) PARTITION BY HASH (id);
    CREATE TABLE all_$i PARTITION OF visit_$i FOR VALUES WITH (MODULUS 1, REMAINDER 0); INSERT INTO visit_$i DEFAULT VALUES"
  soon is 1 sql $i "SELECT count(*) FROM visit_$i"
  writes_go_on
done
all_are_equal 1
is 0 sql 1 'SELECT count(*) - count(DISTINCT id) FROM payment'
OLD=$NEW
