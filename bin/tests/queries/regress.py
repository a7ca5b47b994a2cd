"""PostgreSQL's regression SELECTs, on copies of their tables that are sharded over three cells.

A file first runs in a database of its own, which tells what each SELECT needs. Both sides then get these objects in the schema
`batch`, as many at once as have different names. Every table is sharded. A SELECT counts if it reads a table and succeeds on the
plain side in a read-only transaction.
"""

import io
import random
import re
import tarfile
import tempfile
import urllib.parse
import urllib.request
from pathlib import Path

import psycopg
from compare import TABLES_READ, Statement
from recording import Batch, Recording, Table
from servers import Servers
from session import Answer, Session
from tally import Tally
from tokens import statements

PGLAST = {15: "5.10", 16: "6.17", 17: "7.25", 18: "8.9"}
FILES = """select select_distinct select_distinct_on select_having select_implicit join aggregates groupingsets window union
subselect with limit case functional_deps predicate expressions tsrf boolean char varchar name text strings int2 int4 int8 oid
float4 float8 numeric money bit uuid enum date time timetz timestamp timestamptz interval horology inet macaddr macaddr8 pg_lsn
point lseg line path circle geometry rangetypes multirangetypes arrays rowtypes json jsonb sqljson sqljson_queryfuncs
sqljson_jsontable collate collate.icu.utf8 domain rangefuncs""".split()
# Some queries are there for their plans, and take very long without the indexes of their files.
PLAIN_TIMEOUT_S = 2
WISCONSIN = {"onek": 1000, "onek2": 1000, "tenk1": 10000, "tenk2": 10000}


def run(servers: Servers, tally: Tally, major: int, only: str | None) -> None:
    folder = sources(PGLAST[major])
    if not servers.holds("regress"):
        load(servers, folder)
    for name in [only.split(":")[0]] if only else FILES:
        if not (path := folder / f"{name}.sql").exists():
            continue
        servers.create_database("recording", "setup")
        with servers.plain("recording", PLAIN_TIMEOUT_S) as session:
            batches = Recording(session).play(name, script(path))
        before = tally.outcomes.total()
        for batch in batches:
            if only and ":" in only:
                batch.queries = [query for query in batch.queries if query.statement.name == only]
            if batch.queries:
                run_batch(servers, tally, batch)
        print(f"{name}: {tally.outcomes.total() - before} SELECTs", flush=True)


def run_batch(servers: Servers, tally: Tally, batch: Batch) -> None:
    with servers.plain(timeout_s=60) as plain, servers.cluster() as cluster:
        lacking = create(servers, plain, cluster, batch)
        for query in batch.queries:
            plain.configure(query.settings)
            if not (wanted := counted(plain, query.statement)):
                continue
            if lacking.intersection(query.needs):
                tally.notes["left out, because an object could not be copied"] += 1
                continue
            cluster.configure(query.settings)
            tally.check(plain, cluster, query.statement, wanted)


def counted(plain: Session, statement: Statement) -> Answer | None:
    plain.run(f"BEGIN READ ONLY; SET LOCAL statement_timeout = '{PLAIN_TIMEOUT_S}s'")
    answer = plain.ask(statement.text)
    counts = not answer.sqlstate and plain.run(TABLES_READ)
    plain.run("ROLLBACK")
    return answer if counts else None


def create(servers: Servers, plain: Session, cluster: Session, batch: Batch) -> set[str]:
    """Gives both sides the objects of a batch, and returns the names of those that the cluster lacks."""
    anew = "DROP SCHEMA IF EXISTS batch CASCADE; CREATE SCHEMA batch;"
    plain.run(anew)
    texts, tables = {}, {}
    for name, thing in batch.objects.items():
        if isinstance(thing, Table):
            if not plain.ask(thing.definition()).sqlstate:
                texts[name], tables[name] = thing.definition() + servers.distribute({thing.name: thing.key()}, []), thing
        else:
            texts[name] = "".join(f"{text}\n;" for text in thing if not plain.ask(text).sqlstate)
    lacking = set()
    if cluster.ask(anew + "".join(texts.values())).sqlstate:
        cluster.run(anew)
        for name, text in texts.items():
            if (answer := cluster.ask(text)).sqlstate:
                print(f"  the cluster does not take {name}: {answer.message}")
                lacking.add(name)
    for name, table in tables.items():
        try:
            if name not in lacking:
                table.fill(plain)
                table.fill(cluster)
                plain.run(f"ANALYZE {table.name}")
        except psycopg.Error as error:
            print(f"  the rows of {name} cannot be copied: {error.diag.message_primary}")
            lacking.add(name)
    return lacking


def load(servers: Servers, folder: Path) -> None:
    """The tables of test_setup.sql serve all files, and stand in the schema `public`."""
    servers.create_database("setup")
    with servers.plain("setup") as setup, servers.loading("regress") as (plain, cluster):
        recording = Recording(setup)
        recording.play("test_setup", script(folder / "test_setup.sql"))
        for name, count in WISCONSIN.items():
            setup.copy(name, [wisconsin(count)])
        tables = [recording.table(oid) for (oid,) in setup.run("SELECT relid FROM pg_stat_user_tables")]
        schema = "".join(table.definition() for table in tables)
        schema += "".join(f"{text};" for name in ("stoplight", "float8range", "textrange", "fipshash")
                          for text in recording.definitions.get(name, []))
        schema += "".join(f"CREATE INDEX ON {name} ({column});" for name in WISCONSIN for column in ("unique2", "hundred", "thousand"))
        plain.run(schema)
        cluster.run(schema + servers.distribute({table.name: table.key() for table in tables}, []))
        for table in tables:
            table.fill(plain)
            table.fill(cluster)


def wisconsin(count: int) -> bytes:
    """Rows like those of onek.data and tenk.data, which the sources of pglast lack."""
    def letters(number: int) -> str:
        return "".join(chr(ord("A") + number // 26**place % 26) for place in range(6))

    lines = []
    for second, first in enumerate(random.Random(0).sample(range(count), count)):
        remainders = [first % modulus for modulus in (2, 4, 10, 20, 100, 1000, 2000, 5000, 10000)]
        row = [first, second, *remainders, first % 100 * 2, first % 100 * 2 + 1, letters(first), letters(second),
               "AHOV"[second % 4] * 4 + "xx"]
        lines.append("\t".join(map(str, row)) + "\n")
    return "".join(lines).encode()


def script(path: Path) -> list[str]:
    """A file's statements without psql's commands. Data that follows a COPY is left out."""
    text = re.sub(r"(?ims)^\s*copy [^;]*from stdin[^;]*;.*?^\\\.$", "", path.read_text(errors="replace"))
    text = re.sub(r"(?m)\\g(set|exec|x|desc)?\b.*$", ";", text)
    return list(statements(re.sub(r"(?m)^\s*\\.*$", "", text).replace("\\;", ";")))


def sources(pglast: str) -> Path:
    """The same folder as that of ../regress/run.py."""
    kept = Path(tempfile.gettempdir()) / f"synapse-regress-{pglast}"
    if not kept.exists():
        index = "https://pypi.org/simple/pglast/"
        link = re.findall(rf'href="([^"#]*pglast-{pglast}.tar.gz)', urllib.request.urlopen(index).read().decode())[0]
        with tarfile.open(fileobj=io.BytesIO(urllib.request.urlopen(urllib.parse.urljoin(index, link)).read())) as archive:
            kept.mkdir()
            for member in archive:
                if "/postgres_regress/" in member.name and (contents := archive.extractfile(member)):
                    (kept / Path(member.name).name).write_bytes(contents.read())
    return kept
