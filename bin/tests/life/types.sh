# What the stories of types share. A server of 14 has types of each kind, and becomes a node.
PATH=$PATH:$OLDEST
server 1 "$OLDEST"
ask "$(admin 1 postgres)" "CREATE ROLE clerk LOGIN PASSWORD 'secret'"
ask "$(admin 1 postgres)" 'CREATE DATABASE app OWNER clerk'
sql 1 "CREATE EXTENSION hstore; GRANT ALL ON SCHEMA public TO clerk; SET ROLE clerk; CREATE TYPE mood AS ENUM ('sad', 'glad');
  CREATE TYPE day AS (moods mood[], number int); CREATE DOMAIN cents AS int CHECK (VALUE >= 0);
  CREATE TYPE span AS RANGE (subtype = float8); CREATE TABLE shelf (n int PRIMARY KEY, moods mood[]);
  CREATE VIEW board AS SELECT shelf FROM shelf; INSERT INTO shelf VALUES (1, '{glad}')"
daemon 1 adopt --admin-dsn "$(admin 1)" --base-port "$(port 1)" "${OPTIONS[@]}" --confirm
restart_when_asked 1
ready 1

oids() {
  sql "$1" "SELECT string_agg(concat_ws(' ', typname, t.oid, typarray), ', ' ORDER BY typname COLLATE \"C\") FROM pg_type t
    WHERE typnamespace = 'public'::regnamespace AND typarray <> 0"
}
have_the_same() { local i; for i in "${@:2}"; do soon is "$(oids "$1")" oids "$i"; done; }
