"""Shows that giving a new type another OID harms nothing. Two servers run the same statements, and only one renumbers.

usage: oids.py SYNAPSED SERVER_BIN NEWEST_BIN

Both have the schema synapse, and of its event triggers only the one that renumbers. They run PostgreSQL's regression files that
make types or tables, and use the types of extensions. The one that renumbers is then checked, dumped, copied, uninstalled and upgraded.
"""

import difflib
import os
import re
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

from files import regression_files

SYNAPSED, SERVER, NEWEST = sys.argv[1], Path(sys.argv[2]), Path(sys.argv[3])
OWNER = "postgres" if os.geteuid() == 0 else None
FIRST = ["test_setup", "create_function_c", "create_misc", "create_operator", "create_table", "create_type"]
# They list the rows of the catalogue that break a rule, with their OIDs. The other files leave some.
SANITY = ["oidjoins", "type_sanity", "opr_sanity", "misc_sanity"]
# Their output has times, random numbers or statistics. And the last two crash a plain server of 18.4.
UNSTEADY = {"explain", "psql", "stats", "stats_ext", "tsearch", "hash_func", "random", "uuid", "horology", "sqljson", "hash_part"}
CONFIGURATION = """
    node = { name = "n1", data-dir = "n1" }
    postgres = { dsn = "user=synapse" }
    cluster = { name = "test", listen = "127.0.0.1:1" }
    api = { listen = "127.0.0.1:2", token-file = "token" }
"""
ONLY_RENUMBERING = """
    SET synapse.ddl = 'ignore';
    SELECT synapse.show_in_dumps();
    SELECT 'DROP EVENT TRIGGER ' || evtname FROM pg_event_trigger WHERE evtname <> 'zz_synapse_6' \\gexec
    DROP PUBLICATION synapse;
    CREATE OR REPLACE FUNCTION synapse.ddl_way() RETURNS text LANGUAGE sql RETURN current_setting('test.way');
    SELECT synapse.hide_from_dumps();
    INSERT INTO synapse.node (node, cluster, incarnation, ordinal, max_nodes, system_id, timeline, version)
    VALUES ('n1', 'test', 1, 0, 16, 0, 1, '');
"""
OWN_TYPES = """
    CREATE TYPE mood AS ENUM ('sad', 'glad'); CREATE TYPE day AS (moods mood[], number int);
    CREATE DOMAIN cents AS int CHECK (VALUE >= 0); CREATE TYPE span AS RANGE (subtype = float8);
    CREATE TABLE shelf (place int, moods mood[]); CREATE VIEW board AS SELECT place FROM shelf;
"""
# For each extension: types, a value of the row `n`, and a kind of index.
VALUES = {
    "plpgsql": [
        ("mood", "(enum_range(NULL::mood))[n % 2 + 1]", "btree"),
        ("day", "ROW('{glad}', n)", "btree"),
        ("shelf", "ROW(n, '{glad}')", "btree"),
        ("board", "ROW(n)", "btree"),
        ("cents", "n", "hash"),
        ("span", "span(n, n + 1)", "gist"),
        ("span_multirange", "span_multirange(span(0, 1), span(n, n + 2))", "gist"),
    ],
    "hstore": [("hstore", "hstore('a', n::text)", "gist")],
    "citext": [("citext", "'Name' || n", "btree")],
    "cube": [("cube", "cube(n, n + 1)", "gist")],
    "ltree": [("ltree", "'a.' || n", "gist")],
    "vector": [("vector(2)", "ARRAY[n, 1]", "hnsw (it vector_l2_ops)")],
    "postgis": [("geometry", "ST_Point(n, 1, 4326)", "gist"), ("geography", "ST_Point(n % 90, 1, 4326)", "gist")],
}
TYPES = "SELECT typname, t.oid, typarray FROM pg_type t WHERE typnamespace = 'public'::regnamespace AND typarray <> 0 ORDER BY 1"


def call(*command: str | Path, given: str = "") -> str:
    done = subprocess.run(
        command, input=given, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, errors="replace", user=OWNER, check=False
    )
    if done.returncode:
        sys.exit(f"{command[0]} has failed:\n{done.stdout[-3000:]}")
    return done.stdout


def require_equal(what: str, expected: str, found: str) -> None:
    if expected != found:
        difference = difflib.unified_diff(expected.splitlines(), found.splitlines(), "plain", "renumbered", lineterm="")
        sys.exit("\n".join([f"{what} differs:", *list(difference)[:200]]))


class Server:
    def __init__(self, programs: Path, name: str) -> None:
        self.programs, self.data, self.socket = programs, Path.cwd() / name, Path.cwd() / f"{name}.socket"
        call("mkdir", self.socket)

    def create(self) -> "Server":
        call(self.programs / "initdb", "--username=postgres", "--locale=C", "--encoding=UTF8", "--data-checksums", "-N", self.data)
        return self

    def start(self, running: ExitStack, way: str = "ignore") -> "Server":
        options = f"-c listen_addresses= -k {self.socket} -c fsync=off -c autovacuum=off -c wal_level=logical -c test.way={way}"
        # The regression files make one.
        options += " -c allow_in_place_tablespaces=on"
        call(self.programs / "pg_ctl", "-D", self.data, "-l", f"{self.data}.log", "-o", options, "start")
        running.callback(call, self.programs / "pg_ctl", "-D", self.data, "stop")
        return self

    def tool(self, program: str, *arguments: str | Path, given: str = "") -> str:
        return call(self.programs / program, "--host", self.socket, "--username=postgres", *arguments, given=given)

    def sql(self, database: str, text: str) -> str:
        return self.tool("psql", "-XqAt", "--set=ON_ERROR_STOP=1", database, given=text)

    def dump(self, database: str, *options: str) -> str:
        return re.sub(r"(?m)^\\(un)?restrict .*$", "", self.tool("pg_dump", *options, database))


def without_oids(output: str) -> str:
    """Some names have OIDs in them, and a message lists dependent objects in the order of theirs."""
    # Chance decides which process meets an error. Rows of pg_class come in the order of their last update.
    output = output.replace("CONTEXT:  parallel worker\n", "")
    output = re.sub(r"\b(pg_temp_|pg_toast_|RI_ConstraintTrigger_._)\d+", r"\1", output.replace("DETAIL:  ", ""))
    return re.sub(r"(?m)(^(drop cascades to|owner of|privileges for|.* depends on|NOTICE:  DROP:| \d{5}) .*\n)+", lambda it: "".join(sorted(it[0].splitlines(True))), output)


def regress(servers: list[Server], major: str) -> int:
    kept = regression_files(major)
    texts = {path.stem: path.read_text(errors="replace") for path in kept.glob("*.sql")}
    making = [name for name, text in sorted(texts.items()) if re.search(r"(?i)create (type|domain|table|view) ", text)]
    names = [name for name in dict.fromkeys(FIRST + making) if name not in {*UNSTEADY, *SANITY}]
    said = ["".join(it.tool("psql", "-Xaq", "regression", given=texts[name]) for name in names) for it in servers]
    require_equal("the output of the regression files", *map(without_oids, said))
    for name in SANITY:
        broken = (re.sub(r"\d{5,}", "", it.tool("psql", "-XAt", "regression", given=texts[name])) for it in servers)
        require_equal(name, *("\n".join(sorted(it.splitlines())) for it in broken))
    return len(names + SANITY)


def fill(server: Server, extensions: list[str]) -> str:
    """Returns the queries that read it all, by the indexes too."""
    reads = "SET enable_seqscan = off;"
    server.sql("app", OWN_TYPES + "".join(f"CREATE EXTENSION IF NOT EXISTS {name};" for name in extensions))
    for number, (kind, value, index) in enumerate(it for name in extensions for it in VALUES[name]):
        table, index = f"table_{number}", index if "(" in index else f"{index} (it)"
        server.sql("app", f"""CREATE TABLE {table} (n int PRIMARY KEY, it {kind}, many {kind}[]); CREATE INDEX ON {table} USING {index};
            INSERT INTO {table} SELECT n, it, ARRAY[it, NULL] FROM generate_series(1, 500) n, CAST({value} AS {kind}) it; ANALYZE {table}""")
        reads += f"SELECT * FROM {table} ORDER BY n; SELECT count(*) FROM {table} a JOIN {table} b ON a.it = b.many[1];"
    return reads


def main() -> None:
    Path("node.toml").write_text(CONFIGURATION)
    script = subprocess.run([SYNAPSED, "--config=node.toml", "--admin-script"], stdout=subprocess.PIPE, text=True, check=True).stdout
    with ExitStack() as running:
        plain = Server(SERVER, "plain").create().start(running)
        ours = Server(SERVER, "renumbered").create().start(running, "replicate")
        major = ours.sql("postgres", "SHOW server_version_num")[:2]
        for server in plain, ours:
            for database in "regression", "app":
                server.sql("postgres", f"CREATE DATABASE {database}")
                server.sql(database, script + ONLY_RENUMBERING)
        files = regress([plain, ours], major)
        drawn = int(ours.sql("regression", "SELECT (last_value - 2 ^ 30)::int / 32 FROM synapse.last_oid"))
        kept = ours.sql("regression", "SELECT type_name FROM synapse.common_types() WHERE least(own, of_array) < 1073741824").split()
        require_equal("the dump of regression", *(it.dump("regression", "--schema-only") for it in (plain, ours)))

        extensions = [it for it in VALUES if it in ours.sql("app", "SELECT name FROM pg_available_extensions").split()]
        reads = [fill(it, extensions) for it in (plain, ours)][0]
        expected, types = plain.sql("app", reads), ours.sql("app", TYPES)
        require_equal("a type's OID", "", "".join(it for it in types.split() if min(map(int, it.split("|")[1:])) < 2**30))
        require_equal("a query", expected, ours.sql("app", reads))
        require_equal("a dump", plain.dump("app"), ours.dump("app"))
        plain.sql("postgres", "CREATE DATABASE restored")
        plain.sql("restored", ours.dump("app"))
        require_equal("a restored dump", expected, plain.sql("restored", reads))
        ours.tool("pg_amcheck", "--install-missing", "--heapallindexed", "--parent-check", "--database=app", "--database=regression")

        copy = Server(SERVER, "copy")
        ours.tool("pg_basebackup", "--checkpoint=fast", "--no-sync", "--pgdata", copy.data)
        with ExitStack() as copying:
            require_equal("a base backup", expected + types, copy.start(copying).sql("app", reads + TYPES))
            copy.sql("postgres", "DROP DATABASE regression; DROP TABLESPACE IF EXISTS regress_tblspace")
            copy.sql("app", "SELECT synapse.show_in_dumps(); DROP SCHEMA synapse CASCADE")
            require_equal("an uninstalled node", expected + types, copy.sql("app", reads + TYPES))
        # The newest server may lack an extension.
        newer = Server(SERVER if {"vector", "postgis"} & set(extensions) else NEWEST, "upgraded").create()
        call(newer.programs / "pg_upgrade", "-U", "postgres", "-N", "-b", SERVER, "-d", copy.data, "-D", newer.data)
        require_equal("an upgraded server", expected + types, newer.start(running).sql("app", reads + TYPES))
    print(f"PostgreSQL {major}: {files} regression files with {drawn} types are equal, and so are {', '.join(extensions[1:])}")
    print(f"  types that have kept their OIDs: {', '.join(kept) or 'none'}")


with tempfile.TemporaryDirectory(prefix="oids", dir="/tmp") as scratch:
    os.chmod(scratch, 0o777)
    os.chdir(scratch)
    main()
