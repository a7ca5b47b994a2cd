"""Runs PostgreSQL's regression files on one node of two, and lists each statement that does not come out equal on the other.

usage: run.py SYNAPSECTL MAJOR SERVER_BIN [FILE ...]

Each statement's fingerprint is checked by the peer, and all catalogues are compared every few statements. What is left must be
what rest.tsv says.
"""

import json
import re
import subprocess
import sys
import tempfile
import urllib.error
import urllib.request
from collections import Counter
from pathlib import Path

import psycopg
from files import regression_files

SYNAPSECTL, MAJOR, SERVER, *CHOSEN = sys.argv[1:]
FILES = """test_setup create_type create_table create_table_like create_index create_view create_schema create_function_sql
create_procedure create_aggregate create_operator create_cast constraints triggers inherit typed_table drop_if_exists select_into
enum domain sequence identity generated generated_stored generated_virtual fast_default matview rules foreign_key alter_table
indexing partition_info hash_part privileges rowsecurity truncate alter_generic foreign_data updatable_views partition_prune
partition_join""".split()
COMPARE_EVERY = 100
DDL = re.compile(r"(create|alter|drop|grant|revoke|comment|refresh) ")
# No event fires for these. The manual has them run on every node.
BY_HAND = re.compile(r"(create|alter|drop) (role|user(?! mapping)|group|tablespace) |reassign |set allow_in_place"
                     r"|(grant|revoke) (?!.* on (?!database|tablespace))")
# They need psql, or would take the node apart.
LEFT_OUT = re.compile(r"copy |.*(?<!: )(?<!\[ ): ['\"]|(update|delete from|insert into) (pg_catalog \. )?pg_|.* publication ")


def sources():
    kept = regression_files(MAJOR)
    return [path for name in CHOSEN or FILES if (path := kept / f"{name}.sql").exists()]


def without_psql(text):
    text = re.sub(r"(?ims)^\s*copy [^;]*from stdin[^;]*;.*?^\\\.$", "", text)
    text = re.sub(r"(?m)^\\c\b.*$", "RECONNECT;", text)
    text = re.sub(r"(?m)\\g(set|exec|x)?\b.*$", ";", text)
    return re.sub(r"(?m)^\s*\\.*$", "", text).replace("\\;", ";")


class Run:
    def __init__(self, nodes):
        self.nodes, self.rest, self.seen, self.count, self.file = nodes, [], set(), 0, None
        self.peer = self.connect(1)
        with self.connect(0) as origin:
            # The roles of these files give their tables all kinds of code.
            origin.execute("INSERT INTO synapse.trusted_owners VALUES (0)")

    def connect(self, node):
        return psycopg.connect(self.nodes[node]["dsn"], autocommit=True, prepare_threshold=None, options="-c statement_timeout=60s")

    def get(self, path):
        try:
            with open(self.nodes[1]["token_file"]) as file:
                headers = {"Authorization": f"Bearer {file.read().strip()}"}
            request = urllib.request.Request(self.nodes[1]["api"] + path, headers=headers)
            return json.load(urllib.request.urlopen(request))
        except urllib.error.HTTPError as error:
            return json.load(error)

    def note(self, outcome, what):
        self.rest.append(f"{self.file} {outcome}: {' '.join(what.split())}")
        print(f"  {self.rest[-1][:600]}", flush=True)

    def settle(self):
        """Does what an operator would do when the link holds: skips the transaction."""
        while not (answer := self.get("/v1/wait?timeout_ms=60000")).get("done"):
            status = self.get("/v1/status")
            error = status["peers"][0].get("error")
            if error and error.get("txn"):
                self.note("held", error["message"].split("; hint")[0])
                synapsectl("apply", "skip", "--from", "n1", "--txn", error["txn"], "--confirm", "--config", self.nodes[1]["config"])
            elif self.peer.execute("DELETE FROM synapse.ddl_jobs").rowcount:
                self.note("held", str(status["problems"]))
            elif "ddl_jobs" not in str(answer):
                raise SystemExit(f"the nodes do not settle: {answer} {status}")

    def compare(self):
        self.settle()
        for difference in self.get("/v1/schema/diff")["differences"]:
            if (name := f"{difference['object']} {difference['part']}") not in self.seen and not name.startswith("role "):
                self.seen.add(name)
                self.note("differs", f"{name}: {[variant['definition'] for variant in difference['variants']]}")

    def statement(self, session, text, shape):
        try:
            session.execute(text.encode())
        except psycopg.Error as error:
            if "function synapse." in (error.diag.context or "") or 'function "refuse' in (error.diag.context or ""):
                if "cannot apply an earlier" in str(error) and is_idle(session):
                    self.settle()
                    return self.statement(session, text, shape)
                self.count += 1
                self.note("refused", f"{error.diag.message_primary}: {text[:150]}")
            return
        if BY_HAND.match(" ".join(text.lower().split())):
            self.settle()
            try:
                self.peer.execute(text.encode())
            except psycopg.Error as error:
                print(f"  (by hand: {error.diag.message_primary})")
        elif DDL.match(shape):
            self.count += 1

    def run(self, path):
        self.file, compared, session = path.stem, self.count, self.connect(0)
        for text, shape in self.peer.execute("SELECT * FROM synapse.statements(%s)", [without_psql(path.read_text())]).fetchall():
            if shape == "reconnect":
                session.close()
                session = self.connect(0)
            elif not LEFT_OUT.match(shape):
                if shape.startswith(("begin", "start")):
                    self.settle()
                self.statement(session, text, shape)
            if self.count >= compared + COMPARE_EVERY and is_idle(session):
                compared = self.count
                self.compare()
        session.close()
        self.compare()
        print(f"{self.file}: {self.count} statements so far", flush=True)


def is_idle(session):
    return session.info.transaction_status == psycopg.pq.TransactionStatus.IDLE


def synapsectl(*arguments):
    subprocess.run([SYNAPSECTL, *arguments], check=True, stdout=subprocess.DEVNULL)


def judge(run):
    heading, *rows = (line.split("\t") for line in Path(__file__).with_name("rest.tsv").read_text().splitlines())
    found = Counter(next((row[-1] for row in rows if re.search(row[-2], line)), f"UNEXPLAINED: {line}") for line in run.rest)
    wanted = Counter({row[-1]: int(row[heading.index(MAJOR)]) for row in rows})
    for reason in found | wanted:
        print(f"{found[reason]:4} (expected {wanted[reason]})  {reason[:300]}")
    print(f"PostgreSQL {MAJOR}: {run.count - len(run.rest)} of {run.count} statements are equal")
    return not found - wanted if CHOSEN else found == wanted


def main():
    with tempfile.TemporaryDirectory(prefix="regress", dir="/tmp") as scratch:
        Path(scratch).chmod(0o755)
        place = Path(scratch) / "c"
        synapsectl("sandbox", "up", "--trust", "--writers", "many", "--dir", place, "--nodes", "2", "--pg-bin", SERVER, "--base-port", f"{int(MAJOR) + 70}00")
        try:
            run = Run(json.loads((place / "sandbox.json").read_text())["nodes"])
            for path in sources():
                run.run(path)
        finally:
            synapsectl("sandbox", "down", "--dir", place)
    sys.exit(0 if judge(run) else 1)


main()
