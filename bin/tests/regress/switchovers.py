"""Runs PostgreSQL's regression files through the endpoints of three nodes, and moves the writer after each file.

usage: switchovers.py SYNAPSECTL MAJOR SERVER_BIN [FILE ...]

psql talks to a tee, which sends each statement to a writer port, and then to one plain server unless the cluster has refused it.
Rows, dumps and settings of every node must equal that server's. The lists below say what may be refused, and what may differ.

It needs Debian 12, gcc, bin/tests/suites on PYTHONPATH, and the ports 21000 to 21031. The servers are in $SYNAPSE_TEST_DIR.
"""

import difflib
import json
import os
import re
import select
import shutil
import socket
import struct
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from collections import Counter
from collections.abc import Callable, Hashable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import psycopg
from fetch import call
from files import regression_files
from suites import DATABASE, Postgres

BASE_PORT, PLAIN_PORT, TEE_PORT = 21000, 21030, 21031
OWNER = "postgres" if os.geteuid() == 0 else None
# A statement or a link that takes longer counts as hanging.
PATIENCE_SECONDS = 120
# The manual promises about one.
SETTINGS_SECONDS = 15
# A dump with all rows takes seconds. After the other files it has none, and the tables that the file names are compared.
ALL_ROWS_EVERY = 25
LEFT_OUT = [
    *Postgres.LEFT_OUT,
    "psql_pipeline",  # The tee takes turns, and a pipeline does not.
    "txid", "xid",  # They ask for the cluster's transactions by their ids, which the plain server lacks.
    "encoding",  # Its C function stores invalid UTF-8, which no peer takes.
]
# The manual has these run on every node.
BY_HAND = re.compile(r"(?i)(create|alter|drop) tablespace |set allow_in_place|comment on tablespace ")

# What the cluster may refuse: a pattern of the message, and the reason. Any other error must be the plain server's too.
REFUSALS = {
    "is not trusted with code that the daemon runs": "code of a role that is not trusted",
    "it uses a temporary object": "a lasting object that uses a temporary one",
    "large objects cannot be written": "a large object",
    "a subscription cannot be created": "a subscription",
    "EXPLAIN ANALYZE cannot create a table": "EXPLAIN ANALYZE of CREATE TABLE AS",
    "a system catalogue cannot be written": "a write of a system catalogue",
    "a table cannot become a view": "a rule that turns a table into a view",
    "a function cannot set its role": "a function with SET role",
    "a table in pg_catalog": "a table in pg_catalog",
    "no other node could read the values": "a column of a type without text input",
    "would run again on the other nodes": "code that writes for replicated rows",
    "REINDEX cannot move an index": "REINDEX into a tablespace",
    "does not replicate the database": "another database",
    "each node has its own hash of an enum": "partitions by the hash of an enum",
    "is invalid, and the other nodes may lack it": "an index that a failed CONCURRENTLY has left",
    "some break a constraint that is NOT VALID": "a rewrite of rows that break a NOT VALID constraint",
    "a function changes the schema while CREATE TABLE AS runs": "a schema change within CREATE TABLE AS",
}
# Where a statement may end otherwise than on the plain server: a pattern of the statement and the two answers.
DIFFERENCES = {
    r"pg_temp_\d": "psql has put in the name of the cluster's schema",
    r"plain: (55000|42P10) cannot (update|delete from) table": "each table of a cluster has a replica identity",
    r"^SET plpgsql.extra_foo": "a pooled connection has loaded PL/pgSQL",
    r"^PREPARE TRANSACTION 'twophase_search'": "a pooled connection may have its temporary schema already, and need not create it",
}
# Columns that two servers compute differently. The nodes must still agree on them, and the plain server on all the rest.
UNSTEADY = {
    "the clock": {
        "base_tbl_hist": "ts", "guid1": "text_field", "guid2": "text_field", "tab_core_types": "time timestamp timetz timestamptz time_stamp",
        "timestamp_tbl": "d1", "timestamptz_tbl": "d1", "fast_default.t": "c1 c2 c3", "fast_default.has_volatile": "col3",
        "volatile_partbound_test2": "partkey"},
    "random numbers": {
        "atacc1": "b", "guid1": "guid_field", "mvtest_foo_data": "mv newdata newdata2 diff diff2",
        "mvtest_mv_foo": "mv newdata newdata2 diff diff2", "random_tbl": "random", "regress_tblspace_test_tbl": "num1 num2",
        "fast_default.has_volatile": "col4", "fast_default.t2": "c e"},
    "OIDs": dict.fromkeys(["reindex_index_status", "reindex_temp_before", "schema_to_reindex.reindex_before", "schema_to_reindex.reindex_after"],
                          "oid relfilenode reltoastrelid") | {"fast_default.m": "id"},
    "the names of TOAST tables have OIDs": {"dropped_objects": "object_name object_identity address_names"},
    "a server's statistics": {"prevstats": "seq_scan seq_tup_read idx_scan idx_tup_fetch heap_blks idx_blks snap_ts"},
}
OWN_SETTINGS = {
    "where the server is": "port data_directory config_file hba_file ident_file",
    "the plain server has no quorum to wait for": "synchronous_standby_names",
}
# Lines of a node's dump that docs/start/own-servers.md asks for.
DAEMONS_ROLE = re.compile(r"(CREATE|ALTER) ROLE synapse\b.*|GRANT .* TO synapse( WITH INHERIT TRUE)?( GRANTED BY postgres)?;")

# The lines of each object. Those of a table's rows are sorted, behind the names of its columns.
Contents = dict[str, list[str]]
ROWS, POSITION = "rows of ", "position of "
TABLES = """
    SELECT format('%%I.%%I', nspname, relname) FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
     WHERE relkind IN ('r', 'm') AND relispopulated AND relpersistence <> 't' AND c.oid >= 16384
       AND (c.oid >= %(first)s OR EXISTS (SELECT FROM pg_class p
                                           WHERE p.relname = ANY (%(words)s)
                                             AND p.oid IN (c.oid, pg_partition_root(c.oid), (SELECT min(inhparent) FROM pg_inherits
                                                                                              WHERE inhrelid = c.oid))))"""
UNLOGGED = """SELECT format('%I.%I', nspname, relname) FROM pg_class JOIN pg_namespace n ON n.oid = relnamespace
               WHERE relpersistence = 'u'"""
KEYLESS = """
    SELECT format('%I.%I', nspname, relname) FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
     WHERE relkind IN ('r', 'p') AND NOT EXISTS (
        SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary AND indimmediate
           AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND attnum = ANY (indkey) AND attgenerated <> ''))"""


class Stuck(Exception):
    """The cluster cannot go on."""


@dataclass
class Tally:
    file: str = ""
    statements: int = 0
    failing_on_both: int = 0
    switchovers: int = 0
    tables: int = 0
    dumps: int = 0
    refusals: Counter[str] = field(default_factory=Counter)
    faults: set[Hashable] = field(default_factory=set)

    def fault(self, what: str, key: Hashable = None) -> None:
        """A difference stays, so only the file that made it is named."""
        if (key or what) not in self.faults:
            self.faults.add(key or what)
            print(f"  FAULT in {self.file}: {what}", flush=True)


@dataclass
class Answer:
    """What a server has said until it was ready again."""

    status: bytes = b""
    error: dict[str, str] = field(default_factory=dict)

    def __str__(self) -> str:
        return f"{self.error['C']} {self.error['M']}" if self.error else "success"

    def is_the_clusters_own(self) -> bool:
        """The endpoint's errors name no routine of the server."""
        raised = self.error.get("R") == "exec_stmt_raise" and re.match(r"PL/pgSQL function (synapse\.|\"refuse)", self.error.get("W", ""))
        return bool(self.error and ("R" not in self.error or raised))


class Wire:
    """One end of a connection in PostgreSQL's protocol."""

    def __init__(self, connection: socket.socket) -> None:
        connection.settimeout(PATIENCE_SECONDS)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.connection, self.unread = connection, bytearray()
        self.send, self.close, self.fileno = connection.sendall, connection.close, connection.fileno

    def message(self, length_at: int = 1) -> bytes:
        while len(self.unread) < length_at + 4 or len(self.unread) < (end := length_at + struct.unpack_from("!I", self.unread, length_at)[0]):
            if not (more := self.connection.recv(1 << 16)):
                raise ConnectionError("the connection has ended")
            self.unread += more
        message = bytes(self.unread[:end])
        del self.unread[:end]
        return message

    def through(self, last: bytes) -> list[bytes]:
        """The messages up to one of these types."""
        messages = [self.message()]
        while messages[-1][:1] not in last:
            messages.append(self.message())
        return messages

    def ask(self, request: bytes, hear: Callable[[bytes], object], copy_data: Callable[[], bytes]) -> Answer:
        answer = Answer()
        while not answer.status:
            self.send(request)
            messages = self.through(b"ZG")
            hear(b"".join(messages))
            for message in messages:
                if message[:1] == b"E":
                    answer.error = {part[0]: part[1:] for part in message[5:].decode(errors="replace").split("\0") if part}
            if messages[-1][:1] == b"G":
                request = copy_data()
            else:
                answer.status = messages[-1][5:]
        return answer


def framed(kind: bytes, text: str) -> bytes:
    return kind + struct.pack("!I", len(text.encode()) + 5) + text.encode() + b"\0"


class Session:
    """A connection of psql, with its two to the cluster and to the plain server."""

    def __init__(self, client: socket.socket, port: int) -> None:
        self.client = Wire(client)
        self.cluster, self.plain = (Wire(socket.create_connection(("127.0.0.1", it))) for it in (port, PLAIN_PORT))
        self.copied: list[bytes] = []
        self.fileno = client.fileno
        startup = self.client.message(length_at=0)
        self.status = self.on_cluster(startup).status
        self.on_plain(startup)

    def on_cluster(self, request: bytes) -> Answer:
        def copy_data() -> bytes:
            self.copied.append(b"".join(self.client.through(b"cf")))
            return self.copied[-1]

        self.copied = []
        answer = self.cluster.ask(request, self.client.send, copy_data)
        self.status = answer.status
        return answer

    def on_plain(self, request: bytes) -> Answer:
        return self.plain.ask(request, len, lambda: self.copied.pop(0) if self.copied else framed(b"f", "the cluster took no data"))

    def fail_on_plain(self) -> None:
        """Leaves its transaction as a refusal has left the cluster's."""
        self.on_plain(framed(b"Q", "ROLLBACK" if self.status == b"I" else "SELECT 1 / 0"))

    def close(self) -> None:
        for wire in (self.client, self.cluster, self.plain):
            wire.close()


class Server:
    """A server's own port."""

    def __init__(self, name: str, port: int, programs: Path, running: ExitStack) -> None:
        self.name, self.programs, self.dsn = name, programs, f"host=127.0.0.1 port={port} user=postgres"
        self.session = running.enter_context(closing(self.connect()))

    def connect(self) -> Any:
        return psycopg.connect(self.dsn, dbname=DATABASE, autocommit=True, prepare_threshold=None,
                               options=f"-c statement_timeout={PATIENCE_SECONDS}s")

    def column(self, query: str, parameters: dict[str, object] | None = None) -> list[Any]:
        return [row[0] for row in self.session.execute(query, parameters)]

    def rows(self, tables: list[str]) -> Contents:
        contents = {}
        for table in tables:
            try:
                with self.session.cursor().copy(f"COPY (SELECT * FROM ONLY {table}) TO STDOUT") as copy:
                    lines = sorted(b"".join(copy).decode(errors="backslashreplace").split("\n")[:-1])
                names = [it.name for it in self.session.execute(f"SELECT * FROM ONLY {table} LIMIT 0").description or []]
                contents[ROWS + table] = [", ".join(names), *lines]
            except psycopg.Error as error:
                contents[ROWS + table] = [str(error.diag.message_primary)]
        return contents

    def settings(self) -> Contents:
        own = " ".join(OWN_SETTINGS.values()).split()
        with self.connect() as fresh:
            return {f"setting {name}": [value] for name, value in fresh.execute("SELECT name, setting FROM pg_settings") if name not in own}

    def dump(self, *options: str) -> Contents:
        done = subprocess.run([self.programs / "pg_dumpall", "--dbname", self.dsn, f"--lock-wait-timeout={PATIENCE_SECONDS}s", *options],
                              capture_output=True, check=False)
        if done.returncode:
            raise Stuck(f"pg_dumpall fails on {self.name}: {done.stderr.decode(errors='replace')}")
        return parsed(iter(done.stdout.decode(errors="backslashreplace").split("\n")))


def parsed(lines: Iterator[str]) -> Contents:
    """A dump by object, because the order of objects and rows depends on OIDs and on pages."""
    contents: Contents = {}
    # The tablespace and the access method, which a dump sets once for all objects that follow.
    defaults: dict[str, str] = {}
    name, database = "", ""
    for line in lines:
        if found := re.fullmatch(r'-- Database "(.*)" dump', line):
            name, database = line, "" if found[1] == DATABASE else f" in {found[1]}"
        elif found := re.match(r"-- (?:Data for )?Name: (.*); Type: (.*); Schema: (.*); Owner", line):
            name = f"{found[2]} {found[3]}.{found[1]}{database}"
            if found[2] in ("TABLE", "MATERIALIZED VIEW", "INDEX", "CONSTRAINT"):
                contents.setdefault(name, []).extend(defaults.values())
        elif name.startswith("TABLE DATA") and (found := re.fullmatch(r"COPY (.*?) (?:\((.*)\))? FROM stdin;", line)):
            contents[ROWS + found[1] + database] = [found[2] or "", *sorted(iter(lines.__next__, "\\."))]
        elif found := re.fullmatch(r"SELECT pg_catalog.setval\('(.*)', (-?\d+), (true|false)\);", line):
            contents[POSITION + found[1] + database] = [found[2], found[3]]
        elif line.startswith("CREATE TABLESPACE"):
            # One that is in the data directory has its OID for a location.
            contents[line.split(" OWNER ")[0]] = [re.sub(r"'pg_tblspc/\d+'", "''", line)]
        elif line.startswith("SET default_table"):
            defaults[line.split()[1]] = line
        elif line and not re.match(r"--|\\(un)?restrict ", line) and not DAEMONS_ROLE.fullmatch(line):
            contents.setdefault(name or " ".join(line.split()[:3]), []).append(line)
    return contents


def steady(name: str, lines: list[str], keyless: set[str]) -> list[str]:
    """Leaves out what a node and a plain server need not share."""
    if name.startswith(ROWS) and lines:
        # An event trigger on sql_drop also sees this internal trigger, and docs/reference/ddl.md says so.
        lines = [it for it in lines if "synapse_admit" not in it]
        unsteady = " ".join(it.get(name.removeprefix(ROWS).removeprefix("public."), "") for it in UNSTEADY.values()).split()
        if unsteady:
            kept = [column.strip('"') not in unsteady for column in lines[0].split(", ")]
            return [lines[0], *sorted("\t".join(value for value, keep in zip(row.split("\t"), kept, strict=False) if keep) for row in lines[1:])]
        return lines
    # Logical replication needs it, and docs/develop/drivers.md says so.
    lines = [it for it in lines if not ((found := re.fullmatch(r"ALTER TABLE ONLY (.*) REPLICA IDENTITY FULL;", it)) and found[1] in keyless)]
    # Each server draws a salt.
    return [re.sub(r"PASSWORD 'SCRAM-SHA-256\$(\d+):[^']*'", r"PASSWORD 'SCRAM-SHA-256$\1'", it) for it in lines]


def difference(expected: list[str], found: list[str]) -> str:
    if len(expected) + len(found) > 400:
        lacking, extra = Counter(expected) - Counter(found), Counter(found) - Counter(expected)
        lines = [f"-{it}" for it in list(lacking)[:3]] + [f"+{it}" for it in list(extra)[:3]]
    else:
        lines = [it for it in list(difflib.unified_diff(expected, found, lineterm="", n=0))[2:] if not it.startswith("@@")]
        lines = [it for it in lines if it[0] == "-"][:4] + [it for it in lines if it[0] == "+"][:4]
    return "".join(f"\n      {line[:300]}" for line in [f"{len(expected)} and {len(found)} lines, from: {(expected or found)[0]}", *lines])


class Run:
    """A cluster and a plain server, both new."""

    def __init__(self, synapsectl: Path, programs: Path, place: Path, tally: Tally, running: ExitStack) -> None:
        self.synapsectl, self.programs, self.place, self.tally = synapsectl, programs, place, tally
        running.callback(call, synapsectl, "sandbox", "down", "--dir", place / "cluster", check=False)
        call(synapsectl, "sandbox", "up", "--trust", "--dir", place / "cluster", "--base-port", BASE_PORT, "--database", DATABASE,
             "--pg-bin", programs)
        self.records = json.loads((place / "cluster/sandbox.json").read_text())["nodes"]
        self.nodes = [Server(it["name"], it["postgres_port"], programs, running) for it in self.records]
        self.writer = self.nodes[0]
        self.start_plain(running)
        self.plain = Server("the plain server", PLAIN_PORT, programs, running)
        self.listener = running.enter_context(socket.create_server(("127.0.0.1", TEE_PORT)))
        self.first_oid, self.has_written = 0, False

    def start_plain(self, running: ExitStack) -> None:
        """It has the settings that the sandbox gives its servers."""
        data = self.place / "plain"
        locale = self.writer.column("SELECT datcollate FROM pg_database WHERE datname = current_database()")[0]
        as_owner = {"user": OWNER, "cwd": self.place}
        call(self.programs / "initdb", "--username=postgres", f"--locale={locale}", "--encoding=UTF8", "--data-checksums", "-N", data, **as_owner)
        with (data / "postgresql.conf").open("a") as file:
            file.write(f"{Path(self.records[0]['data_dir'], 'sandbox.conf').read_text()}\nport = {PLAIN_PORT}\nsynchronous_standby_names = ''\n")
        call(self.programs / "pg_ctl", "-D", data, "-l", data / "log", "start", **as_owner)
        running.callback(call, self.programs / "pg_ctl", "-D", data, "-m", "immediate", "stop", check=False, **as_owner)
        call(self.programs / "createdb", "-h", "127.0.0.1", "-p", PLAIN_PORT, "-U", "postgres", DATABASE)

    def get(self, record: dict[str, str], path: str) -> Any:
        headers = {"Authorization": f"Bearer {Path(record['token_file']).read_text().strip()}"}
        try:
            return json.load(urllib.request.urlopen(urllib.request.Request(record["api"] + path, headers=headers), timeout=PATIENCE_SECONDS))
        except urllib.error.HTTPError as error:
            return json.load(error)

    def settle(self) -> None:
        """Waits until all nodes have everything. A stopped link is a fault, and its transaction is skipped to find further ones."""
        deadline = time.monotonic() + PATIENCE_SECONDS
        while not (answer := self.get(self.records[self.nodes.index(self.writer)], "/v1/wait?timeout_ms=2000")).get("done"):
            statuses = [self.get(record, "/v1/status") for record in self.records]
            for record, status in zip(self.records, statuses, strict=True):
                for peer in status["peers"]:
                    if (error := peer.get("error")) and error.get("txn"):
                        self.tally.fault(f"a link stops: {' '.join(error['message'].split('; hint')[0].split())[:700]}")
                        call(self.synapsectl, "apply", "skip", "--from", peer["node"], "--txn", error["txn"], "--confirm",
                             "--config", record["config"], check=False)
            if time.monotonic() > deadline:
                raise Stuck(f"the nodes do not settle: {answer} {[it['problems'] for it in statuses]}")

    def psql(self, script: Path, home: Path) -> None:
        """Runs a file as pg_regress does. In three rounds of the writer it meets each endpoint."""
        port = self.records[self.tally.switchovers // 3 % 3]["postgres_port"] + 3
        environment = {name: value for name, value in os.environ.items() if not name.startswith("PG")} | {
            "PG_ABS_SRCDIR": str(home / Postgres.FILES), "PG_ABS_BUILDDIR": str(self.place), "PG_LIBDIR": str(home), "PG_DLSUFFIX": ".so",
            "PGTZ": "America/Los_Angeles", "PGDATESTYLE": "Postgres, MDY", "PGOPTIONS": "-c intervalstyle=postgres_verbose"}
        dsn = f"host=127.0.0.1 port={TEE_PORT} user=postgres dbname={DATABASE} sslmode=disable gssencmode=disable"
        sessions: list[Session] = []
        with ExitStack() as running:
            psql = running.enter_context(subprocess.Popen([self.programs / "psql", "-Xq", "-f", script, dsn], env=environment, cwd=self.place,
                                                          stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
            running.callback(psql.kill)
            running.callback(os.close, ended := os.pidfd_open(psql.pid))
            # With \c, psql opens its next connection before it closes the last.
            others: list[Any] = [self.listener, ended]
            while (ready := select.select([*sessions, *others], [], [])[0][0]) != ended:
                if not isinstance(ready, Session):
                    sessions.append(running.enter_context(closing(Session(self.listener.accept()[0], port))))
                elif (request := ready.client.through(b"QSFX"))[-1][:1] == b"X":
                    sessions.remove(ready)
                    ready.close()
                else:
                    self.statement(ready, b"".join(request))
            if psql.wait():
                raise Stuck(f"psql has ended with {psql.returncode}")

    def statement(self, session: Session, request: bytes) -> None:
        text = " ".join(re.sub(r"(?m)^\s*--.*", "", request[5:-1].decode(errors="replace")).split())
        # The files drop most of their tables.
        if session.status == b"I" and self.has_written and re.match(r"(?i)drop (table|schema|owned|materialized)|truncate ", text):
            self.compare_rows(text, with_new=bool(re.search(r"(?i)\b(cascade|owned)\b", text)))
        self.has_written |= not re.match(r"(?i)drop ", text)
        self.tally.statements += 1
        if is_by_hand := session.status == b"I" and BY_HAND.match(text):
            self.settle()
        if is_by_hand and re.match(r"(?i)create ", text):
            return self.on_own_ports(session, request, text)
        try:
            answer = session.on_cluster(request)
        except OSError as error:
            raise Stuck(f"{error}: {text[:300]}") from error
        if answer.is_the_clusters_own():
            session.fail_on_plain()
            if reason := next((why for pattern, why in REFUSALS.items() if re.search(pattern, answer.error["M"])), None):
                self.tally.refusals[reason] += 1
            else:
                self.tally.fault(f"refused with {answer}: {text[:300]}")
                if session.status == b"I":
                    self.settle()
            return
        expected = session.on_plain(request)
        if (answer.error.get("C"), answer.status) != (expected.error.get("C"), expected.status):
            fault = f"{text[:300]}\n      cluster: {answer} {answer.error.get('W', '')[:300]}\n      plain: {expected}"
            if not any(re.search(pattern, fault) for pattern in DIFFERENCES):
                self.tally.fault(fault)
            if not answer.error and text.startswith("PREPARE TRANSACTION "):
                self.writer.session.execute(text.replace("PREPARE TRANSACTION", "ROLLBACK PREPARED"))
        elif answer.error:
            self.tally.failing_on_both += 1
        elif is_by_hand:
            # A new owner changes the grants, and the daemons write those too.
            self.settle()
            for node in self.nodes:
                if node is not self.writer:
                    node.session.execute(text)

    def on_own_ports(self, session: Session, request: bytes, text: str) -> None:
        """An endpoint refuses to create a tablespace."""
        if not session.on_plain(request).error:
            for node in self.nodes:
                node.session.execute("SET allow_in_place_tablespaces = on")
                node.session.execute(text)
        session.on_cluster(framed(b"Q", ""))

    def compare(self, read: Callable[[Server], Contents]) -> dict[Hashable, str]:
        """The writer against the plain server, and the other nodes against the writer. A fault keeps its key when the writer moves."""
        keyless, unlogged = set(self.plain.column(KEYLESS)), {ROWS + it for it in self.plain.column(UNLOGGED)}
        servers = [self.plain, self.writer, *(it for it in self.nodes if it is not self.writer)]
        with ThreadPoolExecutor() as threads:
            contents = list(threads.map(read, servers))
        faults: dict[Hashable, str] = {}
        for name in sorted({name for it in contents for name in it}):
            expected, written, *others = variants = [it.get(name, []) for it in contents]
            pairs = [(steady(name, expected, keyless), steady(name, written, keyless))]
            # Only the writer has the positions of sequences, and the rows of unlogged tables.
            if not name.startswith(POSITION):
                pairs += [(written[:1] if name in unlogged else written, found) for found in others]
            elif self.is_ahead(name.removeprefix(POSITION), expected, written):
                continue
            for server, (wanted, found) in zip(servers[1:], pairs, strict=False):
                if wanted != found:
                    model = self.plain if server is self.writer else self.writer
                    faults.setdefault((name, frozenset(map(tuple, variants))),
                                      f"{name} differs between {model.name} (-) and {server.name} (+): {difference(wanted, found)}")
        return faults

    def is_ahead(self, sequence: str, expected: list[str], found: list[str]) -> bool:
        """A switchover leaves a gap, and must give no number twice."""
        if not expected or not found:
            return False
        step, cycles = self.plain.session.execute("SELECT seqincrement, seqcycle FROM pg_sequence WHERE seqrelid = %s::regclass", [sequence]).fetchone()
        next_expected, next_found = (int(value) + step * (is_called == "true") for value, is_called in (expected, found))
        return cycles or (next_found - next_expected) * step >= 0

    def compare_rows(self, text: str, with_new: bool) -> None:
        """Those of the tables that the text names, with their children, and perhaps of all that this file has made."""
        words = list(set(re.findall(r"\w+", f"{text} {text.lower()}")))
        if tables := self.plain.column(TABLES, {"first": self.first_oid if with_new else 2**32 - 1, "words": words}):
            self.settle()
            self.tally.tables += len(tables)
            for key, fault in self.compare(lambda server: server.rows(tables)).items():
                self.tally.fault(fault, key)
        self.has_written &= not with_new

    def compare_all(self, *dump_options: str) -> None:
        self.settle()
        self.tally.dumps += 1
        deadline = time.monotonic() + SETTINGS_SECONDS
        while set(faults := self.compare(Server.settings)) - self.tally.faults and time.monotonic() < deadline:
            time.sleep(0.1)
        for key, fault in (faults | self.compare(lambda server: server.dump(*dump_options))).items():
            self.tally.fault(fault, key)

    def move_writer(self) -> None:
        target = self.nodes[(self.nodes.index(self.writer) + 1) % len(self.nodes)]
        move = [self.synapsectl, "--config", self.records[0]["config"], "writer", "move", "--to", target.name, "--timeout", "20s"]
        self.settle()
        if (done := call(*move, check=False)).returncode:
            ways_out = re.findall(r"run(?: there)?: (COMMENT ON .*? IS '.*?')", done.stdout)
            # One with filters stays on its server, and the dumps would differ.
            ways_out = [re.sub(r"COMMENT ON (PUBLICATION .*) IS .*", r"DROP \1", it) for it in ways_out]
            ways_out += ["SELECT lo_unlink(oid) FROM pg_largeobject_metadata"] * ("lo_unlink" in done.stdout)
            for way_out in ways_out:
                print(f"  the switchover needs: {way_out}", flush=True)
                for server in (self.writer, self.plain):
                    server.session.execute(way_out)
            if not ways_out or (done := call(*move, check=False)).returncode:
                raise Stuck(f"the writer does not move: {done.stdout}")
        self.writer = target
        self.tally.switchovers += 1

    def file(self, path: Path, home: Path) -> None:
        self.first_oid = self.plain.column("SELECT max(oid)::bigint + 1 FROM pg_class")[0]
        self.psql(path, home)
        # The files leave the server's settings alone, so each writer changes one.
        (script := self.place / "setting.sql").write_text(
            f"ALTER SYSTEM SET log_temp_files = '{self.tally.switchovers + 1}GB'; SELECT pg_reload_conf();")
        self.psql(script, home)
        self.move_writer()
        self.compare_rows(path.read_text(errors="replace"), with_new=True)
        self.compare_all(*["--schema-only"] * (self.tally.switchovers % ALL_ROWS_EVERY != 0))


def fetched() -> Path:
    """Debian's source of PostgreSQL 15 has the order of the files, their data and their C functions."""
    home = Path(tempfile.gettempdir()) / "synapse-regress-debian"
    if not (home / "fetched").exists():
        shutil.rmtree(home, ignore_errors=True)
        home.mkdir()
        Postgres().fetch(home)
        (home / "fetched").touch()
    return home


def scheduled(home: Path, major: str, chosen: list[str]) -> list[Path]:
    """Other versions have their own files, with the data of 15. Their servers refuse its C functions."""
    folder = home / Postgres.FILES / "sql" if major == "15" else regression_files(major)
    order = " ".join(re.findall(r"(?m)^test: (.*)", (home / Postgres.FILES / "parallel_schedule").read_text())).split()
    paths = {path.stem: path for path in sorted(folder.glob("*.sql")) if path.stem not in LEFT_OUT}
    if unknown := set(chosen) - set(paths):
        sys.exit(f"no such file, or left out: {' '.join(sorted(unknown))}")
    return [paths[name] for name in dict.fromkeys(["test_setup", *(chosen or [*order, *paths])]) if name in paths]


def main(synapsectl: str, major: str, programs: str, *chosen: str) -> None:
    home, tally = fetched(), Tally()
    setup, *left = files = scheduled(home, major, list(chosen))
    while True:
        with ExitStack() as running:
            place = Path(running.enter_context(tempfile.TemporaryDirectory(prefix="switchovers", dir=os.environ.get("SYNAPSE_TEST_DIR", "/tmp"))))
            (place / "results").mkdir()
            if OWNER:
                shutil.chown(place, OWNER)
                shutil.chown(place / "results", OWNER)
            run = Run(Path(synapsectl).resolve(), Path(programs).resolve(), place, tally, running)
            path = setup
            try:
                for path in [setup, *left]:
                    tally.file, began = path.stem, time.monotonic()
                    left = [it for it in left if it != path]
                    run.file(path, home)
                    print(f"{path.stem}: {time.monotonic() - began:.0f} s, {tally.statements} statements so far", flush=True)
                run.compare_all()
                break
            except (Stuck, psycopg.Error) as error:
                tally.fault(f"the cluster is given up: {error}")
                if path == setup or not left:
                    break
    for reason, count in tally.refusals.most_common():
        print(f"{count:6} refused: {reason}")
    print(f"PostgreSQL {major}: {len(files) - len(left)} files, {tally.statements} statements ({tally.failing_on_both} fail on both, "
          f"{tally.refusals.total()} refused), {tally.switchovers} switchovers, {tally.dumps} comparisons of dumps and settings, "
          f"{tally.tables} of a table's rows, {len(tally.faults)} faults")
    sys.exit(1 if tally.faults else 0)


if __name__ == "__main__":
    if len(sys.argv) < 4:
        sys.exit(__doc__)
    main(*sys.argv[1:])
