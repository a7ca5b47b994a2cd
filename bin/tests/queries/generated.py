"""Statements of a seeded grammar. Each depends only on the seed and its number, so it can be run alone."""

import random
import threading
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from dataclasses import replace

import schema
from compare import Outcome, Statement, perform
from grammar import Grammar
from servers import Servers
from session import Answer, Failed, Session
from tally import Tally
from writes import write

CLIENTS = 3
INVALID = "invalid on the plain server"
WRITES_SHARE = 0.1
VALID_MIN = 0.9
PLAIN_TIMEOUT_S = 2
# Rolled back writes leave dead rows, which slow every scan.
VACUUM_EVERY = 2000


def run(servers: Servers, tally: Tally, seed: int, numbers: Sequence[int]) -> None:
    if not servers.holds("generated"):
        load(servers)
    # Two writes would wait for each other's rows.
    writing, is_over, open_numbers = threading.Lock(), threading.Event(), iter(numbers)

    def client() -> None:
        try:
            with servers.plain(timeout_s=PLAIN_TIMEOUT_S) as plain, servers.cluster() as cluster:
                while not is_over.is_set() and (number := next(open_numbers, None)) is not None:
                    statement = generate(seed, number)
                    with writing if statement.writes else nullcontext():
                        compare(plain, cluster, statement, tally)
                    if (number + 1) % VACUUM_EVERY == 0:
                        plain.ask(f"VACUUM {', '.join(schema.TABLES)}")
                        print(f"generated: {number + 1} statements so far", flush=True)
        finally:
            is_over.set()

    with servers.moving(seed) if tally.moves else nullcontext(), ThreadPoolExecutor(CLIENTS) as pool:
        for done in [pool.submit(client) for _ in range(CLIENTS)]:
            done.result()
    invalid = tally.notes[INVALID]
    if tally.moves:
        tally.notes["moves"] = servers.moves
        if not servers.moves:
            raise Failed("no shard has moved")
    if len(numbers) >= 100 and invalid > (1 - VALID_MIN) * len(numbers):
        raise Failed(f"{invalid} of {len(numbers)} statements are invalid on the plain server")


def compare(plain: Session, cluster: Session, statement: Statement, tally: Tally) -> None:
    if not (wanted := perform(plain, statement)).sqlstate:
        outcome, got = tally.check(plain, cluster, statement, wanted)
        if outcome in (Outcome.EQUAL, Outcome.UNDETERMINED) and not statement.writes:
            check_again(plain, cluster, statement, tally, (wanted, got))
        return
    tally.notes[INVALID] += 1
    if tally.verbose:
        print(f"INVALID {statement.name}: {wanted.message}\n  {statement.text}")


def check_again(plain: Session, cluster: Session, statement: Statement, tally: Tally, answers: tuple[Answer, Answer]) -> None:
    """The second run can be a short query. It is judged only if it differs from the first, which was right."""
    (wanted, first), again = answers, perform(cluster, statement)
    if replace(again, seconds=first.seconds) != first:
        tally.notes["judged a second time"] += 1
        tally.check(plain, cluster, statement, wanted, again)


def generate(seed: int, number: int) -> Statement:
    grammar = Grammar(random.Random(f"{seed}/{number}"))
    text, table = write(grammar) if grammar.maybe(WRITES_SHARE) else (grammar.statement(), None)
    return Statement(str(number), text, tuple(grammar.make.parameters), table)


def load(servers: Servers) -> None:
    with servers.loading("generated") as (plain, cluster):
        definitions = schema.definitions(bool(plain.run("SELECT 1 FROM pg_collation WHERE collprovider = 'i'")))
        keys = {name: table.key for name, table in schema.TABLES.items() if table.key}
        plain.run(definitions)
        cluster.run(definitions + servers.distribute(keys, schema.REFERENCES))
        for insert in schema.inserts():
            plain.run(insert)
            cluster.run(insert)
