"""A sandbox of three cells, and a plain server to compare it with."""

import json
import os
import random
import shutil
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from session import Session

CELLS = {"main": range(0, 86), "b": range(86, 171), "c": range(171, 256)}
CLUSTER_TIMEOUT_S = 300
SHARDS_PER_MOVE = 32
PLAIN_PORT_OFFSET = 90


class Servers:
    def __init__(self, synapsectl: str, server_bin: Path, place: Path, control: bool) -> None:
        """With `control` there is no cluster. Another plain database stands in for it, which tests the comparison itself."""
        self.synapsectl, self.server_bin, self.place, self.control = synapsectl, server_bin, place, control
        self.port, self.moves = 0, 0
        self.mark = place / ("loaded-control" if control else "loaded")

    def up(self, port: int) -> None:
        """Starts the cluster, unless an earlier run has left it."""
        record, spread = self.place / "sandbox.json", self.place / "spread"
        self.port = json.loads(record.read_text())["base_port"] if record.exists() else port
        if self.control:
            return
        if not record.exists():
            self.run("sandbox", "up", "--trust", "--dir", str(self.place), "--cells", "3", "--nodes", "1", "--pg-bin", str(self.server_bin),
                     "--base-port", str(port))
        if not spread.exists():
            for cell in ("b", "c"):
                self.run(*self.move(CELLS[cell], cell))
            spread.touch()

    def down(self) -> None:
        if (self.place / "sandbox.json").exists():
            self.run("sandbox", "down", "--dir", str(self.place))

    @contextmanager
    def plain_server(self) -> Iterator[None]:
        """It is a server of its own, because a node would have to decode the WAL of another database too."""
        data, user = self.place / "plain", "postgres" if os.geteuid() == 0 else None

        def program(name: str, *arguments: str) -> int:
            command = [str(self.server_bin / name), "-D", str(data), *arguments]
            return subprocess.run(command, user=user, cwd="/", stdout=subprocess.DEVNULL).returncode

        if not data.exists():
            data.mkdir(parents=True)
            if user:
                shutil.chown(data, user)
            program("initdb", "-U", "postgres", "-A", "trust", "-E", "UTF8", "--locale=C.UTF-8", "--no-sync")
        settings = f"-p {self.port + PLAIN_PORT_OFFSET} -h 127.0.0.1 -k '' -c fsync=off -c max_parallel_workers_per_gather=0"
        if program("pg_ctl", "status") and program("pg_ctl", "start", "-l", str(data / "log"), "-o", settings):
            raise RuntimeError(f"the plain server does not start: see {data}/log")
        try:
            yield
        finally:
            program("pg_ctl", "stop")

    def plain(self, database: str = "plain", timeout_s: int = 300) -> Session:
        address = dsn(self.port + PLAIN_PORT_OFFSET, database)
        return Session(address, address, timeout_s)

    def cluster(self) -> Session:
        if self.control:
            return self.plain("control")
        return Session(dsn(self.port + 3, "app"), dsn(self.port, "app"), CLUSTER_TIMEOUT_S)

    def create_database(self, name: str, template: str = "template0") -> None:
        with self.plain("postgres") as session:
            session.run(f"DROP DATABASE IF EXISTS {name} WITH (FORCE)")
            session.run(f"CREATE DATABASE {name} TEMPLATE {template}")

    def holds(self, contents: str) -> bool:
        return self.mark.exists() and self.mark.read_text() == contents

    @contextmanager
    def loading(self, contents: str) -> Iterator[tuple[Session, Session]]:
        """Empties both sides for the caller to fill. A load that fails leaves no mark, so the next run repeats it."""
        for mark in self.place.glob("loaded*"):
            mark.unlink()
        self.create_database("plain")
        if self.control:
            self.create_database("control")
        with self.plain() as plain, self.cluster() as cluster:
            cluster.run("DROP SCHEMA IF EXISTS batch, public CASCADE; CREATE SCHEMA public")
            yield plain, cluster
            plain.run("ANALYZE")
            cluster.run("ANALYZE")
        self.mark.write_text(contents)

    def distribute(self, keys: dict[str, str], references: list[str]) -> str:
        """The statements that give new tables their kinds."""
        calls = [f"SELECT synapse.reference_table({literal(table)});" for table in references]
        calls += [f"SELECT synapse.shard_table({literal(table)}, {literal(key)});" for table, key in keys.items()]
        return "" if self.control else "".join(calls)

    @contextmanager
    def moving(self, seed: int) -> Iterator[None]:
        """Moves shards without a pause. Each range goes back home afterwards, so no cell is ever empty."""
        stop, chance = threading.Event(), random.Random(seed)

        def move_until_stopped() -> None:
            while not stop.is_set():
                home, away = chance.sample(list(CELLS), 2)
                first = chance.choice(CELLS[home][:-SHARDS_PER_MOVE])
                for cell in (away, home):
                    try:
                        self.run(*self.move(range(first, first + SHARDS_PER_MOVE), cell))
                        self.moves += 1
                    except RuntimeError as error:
                        print(error, flush=True)
                        stop.wait(1)

        thread = threading.Thread(target=move_until_stopped)
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join()

    def move(self, shards: range, cell: str) -> list[str]:
        return ["shard", "move", f"{shards[0]}-{shards[-1]}", "--to", cell, "--confirm", "--config", f"{self.place}/n1/synapse.toml"]

    def run(self, *arguments: str) -> None:
        done = subprocess.run([self.synapsectl, *arguments], capture_output=True, text=True)
        if done.returncode:
            raise RuntimeError(f"synapsectl {' '.join(arguments)} failed: {done.stdout[-500:]}{done.stderr[-500:]}")


def dsn(port: int, database: str) -> str:
    return f"host=127.0.0.1 port={port} user=postgres dbname={database}"


def literal(text: str) -> str:
    return "'" + text.replace("'", "''") + "'"
