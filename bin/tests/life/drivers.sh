# Each driver keeps what it has looked up in its process, and meets every node on new connections.
ask "$(endpoint 1)" "CREATE EXTENSION citext; CREATE TYPE size AS ENUM ('s', 'l');
  CREATE TABLE item (id int PRIMARY KEY, tags hstore DEFAULT 'a=>1', mood mood DEFAULT 'glad', sizes size[] DEFAULT '{s,l}',
                     price cents DEFAULT 7, mails citext[] DEFAULT '{A@b}');
  INSERT INTO item SELECT generate_series(1, 20)"
ctl 1 table shard item --by id --confirm
server 2 "$NEW"
join 2 1

export WRITER READER
WRITER=$(port 2 3) READER=$(port 2 4)
drivers=(django sqlalchemy postgres.js node-postgres jdbc)
for driver in "${drivers[@]}"; do
  case $driver in
    jdbc) java -cp "${JDBC_JAR:-/usr/share/java/postgresql.jar}" Jdbc.java ;;
    *postgres*) NODE_PATH=$SERVERS/node/node_modules node clients.js "$driver" ;;
    *) PYTHONPATH=$SERVERS/python python3 orms.py "$driver" ;;
  esac < <(: >"$driver.asked"; exec tail --pid=$$ -n +1 -F "$driver.asked" 2>/dev/null) >"$driver.log" 2>&1 &
done
round=0
has_answered() { [ "$(wc -l <"$1.log")" -ge $round ]; }
are_right() {
  local driver
  round=$((round + 1))
  soon ask "$(endpoint 2)" 'UPDATE item SET price = 7'
  soon ask "$(endpoint 2 4)" 'SELECT count(*) FROM item'
  for driver in "${drivers[@]}"; do
    soon test -e "$driver.asked"
    echo >>"$driver.asked"
    soon has_answered "$driver"
    is right sort -u "$driver.log"
  done
}
are_right

server 3 "$NEW"
join 3 1
have_the_same 1 2 3
are_right

ctl 1 wait
lose 1
are_right
ctl 2 node remove n1 --confirm
soon ctl 2 writer move --to n3
are_right

server 4 "$NEW"
daemon 4 join --token "$(ctl 2 node add b1 --cell b --quiet)" --admin-dsn "$(admin 4)" --base-port "$(port 4)"
restart_when_asked 4
ready 4
soon ctl 2 cell add b --confirm
soon ctl 2 shard rebalance --confirm
soon is t sql 4 'SELECT count(*) > 0 FROM item'
are_right

# A new type has its OID in each cell, also if the transaction uses it at once.
ask "$(endpoint 2)" "BEGIN; CREATE TYPE shade AS ENUM ('red'); ALTER TYPE shade ADD VALUE 'blue'; CREATE EXTENSION ltree;
  CREATE TYPE period AS RANGE (subtype = time); ALTER TABLE item ADD shade shade DEFAULT 'blue', ADD path ltree; COMMIT"
have_the_same 3 2 4
is 'BEGIN CREATE TYPE COMMIT' eval "psql \"\$(endpoint 2)\" --no-psqlrc --command='BEGIN; CREATE TYPE tint AS ENUM (); COMMIT' | xargs"
# The constructors of a range have no query.
ask "$(endpoint 2)" 'BEGIN; CREATE TABLE part (id int PRIMARY KEY REFERENCES item); INSERT INTO part VALUES (1); COMMIT'
is '20|blue' ask "$(endpoint 4)" 'SELECT count(*), max(shade) FROM item'
are_right
