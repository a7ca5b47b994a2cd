"""Runs real applications on a plain database and through an endpoint, and compares what they answer.

usage: run.py SYNAPSECTL [APPLICATION ...]

Each application installs by its own migrations, as an ordinary role with a schema of its own. Behind the endpoint it
keeps its process while the writer moves, is killed, and returns.

It needs Debian 12, micromamba, npm, Java, and the ports 8500 to 8532. Packages and logs go to $SYNAPSE_APPLICATIONS_DIR.
"""

import os
import shutil
import sys
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from programs import APPLICATIONS, Database, call, fetch, until

SERVER_PORT, ENDPOINT_PORT = 8500, 8503
STEPS = ["installed", "moved", "moved-again", "killed", "returned", "migrated"]


def sql(port: int, role: str, database: str, statement: str) -> None:
    call("psql", "-Xc", statement, f"postgresql://{role}@127.0.0.1:{port}/{database}")


def answers(names: list[str], home: Path, port: int, database: str, before: Callable[[str], object]) -> dict[str, str]:
    found = {}
    with ExitStack() as running:
        steps = {}
        for name in names:
            role, folder = f"{name}_{database}", home / "run" / database / name
            sql(port, "owner", database, f"CREATE USER {role} ROLE owner; CREATE SCHEMA AUTHORIZATION {role}; "
                                         f"GRANT CREATE ON DATABASE {database} TO {role}")
            folder.mkdir(parents=True)
            steps[name] = running.enter_context(APPLICATIONS[name](Database(port, database, role), home, folder))
        for step in STEPS:
            before(step)
            for name in names:
                answer = found[f"{name}, {step}"] = steps[name](step)
                print(f"{database:6}{name:14}{answer}", flush=True)
                if step not in answer:
                    sys.exit(f"{name} does not show its last write; see {home / 'run' / database / name}")
    return found


def main(synapsectl: str, names: list[str]) -> None:
    home = Path(os.environ.get("SYNAPSE_APPLICATIONS_DIR", "/var/tmp/synapse-applications"))
    fetch(home)
    shutil.rmtree(home / "run", ignore_errors=True)
    cluster = home / "cluster"

    def sandbox(command: str, *options: object) -> None:
        call(synapsectl, "sandbox", command, "--dir", cluster, *options)

    def control(*command: str) -> str:
        return call(synapsectl, *command, "--config", cluster / "n1/synapse.toml")

    def move(node: str) -> None:
        until(f"the writer moves to {node}", lambda: control("writer", "move", "--to", node))

    def disturb(step: str) -> None:
        if step == "killed":
            sandbox("kill", "--node", "n3")
        elif step == "returned":
            sandbox("start", "--node", "n3")
            move("n3")
        elif step.startswith("moved"):
            move("n1" if step == "moved" else "n3")

    # Only this server has pgvector.
    servers = (Path(__file__).parents[3] / ".servers/vector/bin").resolve()
    sandbox("up", "--trust", "--base-port", SERVER_PORT, "--pg-bin", servers, "--endpoint", 'failover-after = "5s"')
    try:
        move("n2")
        sql(ENDPOINT_PORT, "postgres", "app", "CREATE USER owner CREATEROLE; ALTER DATABASE app OWNER TO owner; CREATE EXTENSION vector")
        control("wait")
        sql(SERVER_PORT, "postgres", "app", "CREATE DATABASE plain OWNER owner")
        sql(SERVER_PORT, "postgres", "plain", "CREATE EXTENSION vector")
        got = answers(names, home, ENDPOINT_PORT, "app", disturb)
        control("verify")
        wanted = answers(names, home, SERVER_PORT, "plain", lambda _: None)
    finally:
        for log in cluster.glob("n*/*.log"):
            shutil.copy(log, home / f"{log.parent.name}.{log.name}")
        sandbox("down")
    differing = [f"{case}: {got[case]} instead of {answer}" for case, answer in wanted.items() if got[case] != answer]
    print(*differing, f"{len(names)} applications, {len(wanted)} answers, {len(differing)} differ", sep="\n")
    sys.exit(1 if differing else 0)


if __name__ == "__main__":
    if len(sys.argv) < 2 or set(sys.argv[2:]) - set(APPLICATIONS):
        sys.exit(f"{__doc__}\napplications: {' '.join(APPLICATIONS)}")
    main(sys.argv[1], sys.argv[2:] or list(APPLICATIONS))
