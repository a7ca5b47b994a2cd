"""Runs ORMs and applications on two cells and on a plain database, and compares what they answer.

usage: sharded.py SYNAPSECTL [NAME ...]

Each installs in one cell, and its tables get the kinds that `table shard` proposes. Then the second cell is added.

A suite of orms/ prints the number of its operations. For each empty line it runs the next one, and prints its scope, its name and
its answer. After the last it begins again with new tenants. For `migrate` it changes its schema.

It needs what run.py needs, and the ports 8600 to 8662.
"""

import json
import os
import re
import shutil
import sys
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from programs import APPLICATIONS, Database, Step, call, client, fetch, until

BASE_PORT = 8600
SUITES = {"activerecord": client("ruby", "../orms/active_record.rb"), "django_orm": client("python", "../orms/django_orm.py"),
          "sqlalchemy": client("python", "../orms/alchemy.py"), "typeorm_orm": client("node", "../orms/typeorm.js")}
PROGRAMS = APPLICATIONS | SUITES | {"pgboss": client("node", "boss.js")}
# The column of the tenant, and tables to shard with their keys.
KEYS = {**dict.fromkeys(SUITES, "org_id"), "gitea": "repo_id comment:issue_id", "rails": "post_id",
        "django": "user_id", "jdbc": "doc:id", "pgvector": "item:id", "pgboss": "job:id"}
ONE_CELL_MIN = 0.8
SEVERAL_CELLS = re.compile(r'^synapse_endpoint_statements_total\{route="(?!one_cell).* (\d+)$', re.MULTILINE)


class Cluster:
    """The cells main and b, with three nodes each. Only main takes part at first."""

    def __init__(self, synapsectl: str, folder: Path) -> None:
        self.synapsectl, self.folder = synapsectl, folder
        # Only this server has pgvector.
        self.servers = (Path(__file__).parents[3] / ".servers/vector/bin").resolve()

    def sandbox(self, command: str, *options: object) -> None:
        call(self.synapsectl, "sandbox", command, "--dir", self.folder, *options)

    def control(self, *command: str, node: str = "n1", codes: tuple[int, ...] = (0,)) -> str:
        return call(self.synapsectl, *command, "--config", self.folder / node / "synapse.toml", codes=codes)

    def sql(self, statement: str, port: int = BASE_PORT + 3, role: str = "postgres", database: str = "app") -> str:
        address = f"postgresql://{role}@127.0.0.1:{port}/{database}"
        return call(self.servers / "psql", "-XAtv", "ON_ERROR_STOP=1", address, input=statement)

    def shard(self, schema: str, key: str) -> None:
        if ":" in key:
            table, key = key.split(":")
            referred = f"SELECT DISTINCT confrelid FROM pg_constraint JOIN pg_partition_tree('{schema}.{table}') ON conrelid = relid"
            self.sql(f"BEGIN; SELECT synapse.reference_table(confrelid) FROM ({referred} WHERE contype = 'f') AS referred; "
                     f"SELECT synapse.shard_table('{schema}.{table}', '{key}'); COMMIT")
            return
        proposed = json.loads(self.control("table", "shard", "--by", key, "--output", "json", codes=(1, 5)))["tables"]
        calls = [f"shard_child('{it['table']}', '{it['follows']}')" if it.get("follows")
                 else f"shard_table('{it['table']}', '{it['shard_key']}')" if it.get("shard_key")
                 else f"reference_table('{it['table']}')" for it in proposed if it["table"].startswith(f"{schema}.")]
        print(f"{schema}: {len(calls)} tables", flush=True)
        self.sql("BEGIN; " + "".join(f"SELECT synapse.{it}; " for it in calls) + "COMMIT")

    def add_cell(self) -> None:
        # Another node may be the writer.
        until("n1 has the last change of the schema", lambda: self.control("wait"))
        schema = call(self.servers / "pg_dump", "--schema-only", f"postgresql://postgres@127.0.0.1:{BASE_PORT}/app")
        self.sql(f"SET synapse.ddl = cell; BEGIN;\n{schema}\nCOMMIT", BASE_PORT + 33, database="app?options=-csynapse.cell%3Db")
        until("cell b has the schema", lambda: self.control("wait", node="b1"))
        self.control("cell", "add", "b", "--confirm")

    def statements_of_several_cells(self) -> int:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"http://127.0.0.1:{BASE_PORT + 2}/metrics") as answer:
            return sum(map(int, SEVERAL_CELLS.findall(answer.read().decode())))


def install(running: ExitStack, names: list[str], home: Path, port: int, database: str) -> dict[str, Step]:
    steps = {}
    for name in names:
        folder = home / "run" / database / name
        folder.mkdir(parents=True)
        steps[name] = running.enter_context(PROGRAMS[name](Database(port, database, f"{name}_{database}"), home, folder))
    return steps


def play(cluster: Cluster, steps: dict[str, Step]) -> tuple[list[tuple[str, str, str]], dict[str, list[bool]]]:
    """Returns each name with its input and its answer, and whether the operations of one tenant have run in one cell."""
    said, in_one_cell = [], {name: list[bool]() for name in steps if name in SUITES}

    def say(name: str, line: str) -> str:
        said.append((name, line, steps[name](line)))
        return said[-1][2]

    def applications(step: str) -> None:
        for name in steps.keys() - SUITES:
            print(f"{name:14}{say(name, step)}", flush=True)

    def one_round(note: Callable[[str, bool], object] = lambda *_: None) -> None:
        for name in in_one_cell:
            while True:
                before = cluster.statements_of_several_cells()
                scope, operation, _ = json.loads(say(name, ""))
                if scope == "tenant":
                    note(name, cluster.statements_of_several_cells() == before)
                if re.search("(delete|destroy)_?tenant", operation, re.IGNORECASE):
                    break

    def moves() -> None:
        cluster.control("shard", "rebalance", "--confirm")
        for shards, cell in [("0-31", "b"), ("224-255", "main"), ("0-31", "main"), ("224-255", "b")]:
            cluster.control("shard", "move", shards, "--to", cell, "--confirm")

    applications("installed")
    one_round()
    for name in steps:
        for key in KEYS[name].split():
            cluster.shard(f"{name}_app", key)
    if "jdbc" in steps:
        # Each of its rows is a tenant, and it counts those behind an id.
        cluster.sql("COMMENT ON SEQUENCE jdbc_app.doc_id_seq IS 'synapse: exact order'")
    print("adding cell b", flush=True)
    cluster.add_cell()
    print("moving shards", flush=True)
    with ThreadPoolExecutor() as threads:
        moving, count = threads.submit(moves), 0
        while not moving.done():
            applications(f"moving{(count := count + 1)}")
            one_round()
        moving.result()
    for _ in range(2):
        one_round(lambda name, is_one: in_one_cell[name].append(is_one))
    cluster.control("writer", "move", "--to", "b3", node="b1")
    cluster.sandbox("kill", "--node", "b3")
    applications("killed")
    one_round()
    cluster.sandbox("start", "--node", "b3")
    until("b3 is back", lambda: cluster.control("wait", node="b3"))
    applications("migrated")
    for name in in_one_cell:
        say(name, "migrate")
    cluster.control("cell", "verify")
    return said, in_one_cell


def passes(synapsectl: str, names: list[str]) -> bool:
    home = Path(os.environ.get("SYNAPSE_APPLICATIONS_DIR", "/var/tmp/synapse-applications"))
    fetch(home)
    shutil.rmtree(home / "run", ignore_errors=True)
    cluster = Cluster(synapsectl, home / "cells")
    cluster.sandbox("up", "--trust", "--base-port", BASE_PORT, "--cells", 2, "--pg-bin", cluster.servers, "--endpoint", 'failover-after = "10s"')
    try:
        cluster.sql("CREATE USER owner; CREATE ROLE synapse_trusted; ALTER DATABASE app OWNER TO owner")
        roles = [(f"{name}_{database}", database) for name in names for database in ("app", "plain")]
        cluster.sql("".join(f"CREATE USER {role} IN ROLE owner, synapse_trusted;" for role, _ in roles))
        cluster.control("cell", "remove", "b", "--confirm")
        until("n1 has the roles", lambda: cluster.sql("CREATE DATABASE plain OWNER owner", BASE_PORT))
        for database, port in [("app", BASE_PORT + 3), ("plain", BASE_PORT)]:
            schemas = "".join(f"CREATE SCHEMA AUTHORIZATION {role};" for role, its in roles if its == database)
            cluster.sql(f"CREATE EXTENSION vector; {schemas}", port, database=database)
        with ExitStack() as running:
            said, in_one_cell = play(cluster, install(running, names, home, BASE_PORT + 3, "app"))
        with ExitStack() as running:
            plain = install(running, names, home, BASE_PORT, "plain")
            wanted = [plain[name](line) for name, line, _ in said]
    finally:
        for log in cluster.folder.glob("*/*.log"):
            shutil.copy(log, home / f"{log.parent.name}.{log.name}")
        cluster.sandbox("down")
    wrong = [f"{name}: {got} instead of {right}" for (name, _, got), right in zip(said, wanted, strict=True)
             if got != right or '"error: ' in got]
    print(*wrong, f"{len(names)} programs, {len(said)} answers, {len(wrong)} differ or are errors", sep="\n")
    for name, found in in_one_cell.items():
        print(f"{name}: {sum(found)} of {len(found)} operations of one tenant have run in one cell")
    return not wrong and all(sum(it) >= ONE_CELL_MIN * len(it) for it in in_one_cell.values())


if __name__ == "__main__":
    if len(sys.argv) < 2 or set(sys.argv[2:]) - set(KEYS):
        sys.exit(f"{__doc__}\nnames: {' '.join(KEYS)}")
    # Gitea has tables with the names of the suites' tables, and other shard keys. Statements with such a name ask all cells.
    groups = [[name for name in sys.argv[2:] or KEYS if (name in SUITES) == are_suites] for are_suites in (True, False)]
    outcomes = [passes(sys.argv[1], names) for names in groups if names]
    sys.exit(0 if all(outcomes) else 1)
