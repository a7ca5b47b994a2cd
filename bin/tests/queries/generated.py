"""Statements of a seeded grammar. Each depends only on the seed and its number, so it can be run alone."""

import random
from collections.abc import Sequence
from contextlib import nullcontext

import schema
from compare import Statement, perform
from grammar import Grammar
from servers import Servers
from session import Failed
from tally import Tally
from writes import write

WRITES_SHARE = 0.1
VALID_MIN = 0.9
PLAIN_TIMEOUT_S = 2
# Rolled back writes leave dead rows, which slow every scan.
VACUUM_EVERY = 2000


def run(servers: Servers, tally: Tally, seed: int, numbers: Sequence[int]) -> None:
    if not servers.holds("generated"):
        load(servers)
    invalid = 0
    with servers.plain(timeout_s=PLAIN_TIMEOUT_S) as plain, servers.cluster() as cluster, \
            servers.moving(seed) if tally.moves else nullcontext():
        for done, number in enumerate(numbers, 1):
            statement = generate(seed, number)
            if (wanted := perform(plain, statement)).sqlstate:
                invalid += 1
                tally.notes["invalid on the plain server"] += 1
                if tally.verbose:
                    print(f"INVALID {number}: {wanted.message}\n  {statement.text}")
            else:
                tally.check(plain, cluster, statement, wanted)
            if done % VACUUM_EVERY == 0:
                plain.ask(f"VACUUM {', '.join(schema.TABLES)}")
                print(f"generated: {done} statements so far", flush=True)
    if tally.moves:
        tally.notes["moves"] = servers.moves
        if not servers.moves:
            raise Failed("no shard has moved")
    if len(numbers) >= 100 and invalid > (1 - VALID_MIN) * len(numbers):
        raise Failed(f"{invalid} of {len(numbers)} statements are invalid on the plain server")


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
