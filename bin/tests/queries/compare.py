"""Judges the cluster's answer to one statement by the plain server's.

SQL leaves some answers open. Where the two sides differ, the plain server is asked for *witnesses*: its answers with the ties of
the outermost ORDER BY broken in both directions, and with the rows of its tables in other physical orders and plans. The cluster must
agree with all that the witnesses agree on.
"""

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from enum import Enum

from session import Answer, Parameter, Row, Session
from tokens import clauses, names

SHUFFLES = 12
# These tell where or when a server has stored something, so no two databases agree on them.
PHYSICAL = {"ctid", "xmin", "xmax", "cmin", "cmax", "tableoid", "tablesample"}
TABLES_READ = """SELECT DISTINCT c.oid::regclass FROM pg_locks l JOIN pg_class c ON c.oid = l.relation
                 WHERE l.pid = pg_backend_pid() AND c.relkind = 'r' AND c.oid >= 16384"""


class Outcome(Enum):
    EQUAL = "equal"
    UNDETERMINED = "undetermined"
    REFUSED = "refused"
    WRONG = "wrong"


@dataclass
class Statement:
    name: str
    text: str
    parameters: tuple[Parameter, ...] = ()
    writes: str | None = None
    """The table that it changes."""


Verdict = tuple[Outcome, str]


def perform(session: Session, statement: Statement) -> Answer:
    """A write is rolled back. Its answer also has the table's rows after it, each marked as such."""
    if not statement.writes:
        return session.ask(statement.text, statement.parameters)
    session.run("BEGIN")
    answer = session.ask(statement.text, statement.parameters)
    if not answer.sqlstate:
        after = session.ask(f"SELECT * FROM {statement.writes}")
        answer.rows += [(b"afterwards", *row) for row in after.rows]
        answer.sqlstate, answer.message = after.sqlstate, after.message
    session.run("ROLLBACK")
    return answer


def judge(plain: Session, statement: Statement, wanted: Answer, got: Answer) -> Verdict:
    if got.sqlstate == "0A000":
        return Outcome.REFUSED, got.message
    if got.sqlstate:
        return Outcome.WRONG, f"{got.sqlstate} {got.message}"
    if got.columns != wanted.columns:
        return Outcome.WRONG, f"the columns are {got.columns}, and not {wanted.columns}"
    same_rows = Counter(got.rows) == Counter(wanted.rows)
    if same_rows and got.tag != wanted.tag:
        return Outcome.WRONG, f"the tag is {got.tag}, and not {wanted.tag}"
    if same_rows and (got.rows == wanted.rows or statement.writes or not clauses(statement.text).ordered):
        return Outcome.EQUAL, ""
    if statement.writes:
        return Outcome.WRONG, difference(wanted.rows, got.rows)
    if PHYSICAL.intersection(names(statement.text)):
        return Outcome.UNDETERMINED, ""
    seen, ordered = [wanted.rows], clauses(statement.text).ordered
    for more in witnesses(plain, statement, len(wanted.columns)):
        seen += [answer.rows for answer in more if not answer.sqlstate]
        if fits(got.rows, seen, ordered):
            if same_rows:
                return Outcome.EQUAL, ""
            if within_unlimited(plain, statement, got.rows):
                return Outcome.UNDETERMINED, ""
    return Outcome.WRONG, difference(wanted.rows, got.rows)


def fits(rows: list[Row], seen: list[list[Row]], ordered: bool) -> bool:
    """Whether `rows` has each property that all witnesses share: the count, the values of the steady columns, and their order."""
    if len({len(witness) for witness in seen}) > 1:
        return True
    if len(rows) != len(seen[0]):
        return False
    steady = [i for i in range(len(rows[0])) if agree([[(row[i],) for row in witness] for witness in seen])]
    if not agree(seen) and len(steady) == len(rows[0]):
        # Each column is steady, and only their pairing is open.
        return all(agree([[(row[i],) for row in side] for side in (rows, seen[0])]) for i in steady)
    mine, *theirs = ([tuple(row[i] for i in steady) for row in side] for side in (rows, *seen))
    if not agree(theirs):
        return all(agree([[(row[i],) for row in side] for side in (rows, seen[0])]) for i in steady)
    if not ordered:
        return agree([mine, theirs[0]])
    # A group of ties ends wherever all witnesses have returned the same rows so far.
    start, sums = 0, [0] * len(theirs)
    for end in range(1, len(rows) + 1):
        sums = [total + hash(repr(witness[end - 1])) for total, witness in zip(sums, theirs, strict=True)]
        if len(set(sums)) == 1:
            if not agree([mine[start:end], theirs[0][start:end]]):
                return False
            start = end
    return True


def agree(sides: list[list[Row]]) -> bool:
    first = Counter(sides[0])
    return all(Counter(side) == first for side in sides[1:])


def within_unlimited(plain: Session, statement: Statement, rows: list[Row]) -> bool:
    """Whichever rows a LIMIT picks, they are rows of the query without it, provided that those are determined."""
    parts = clauses(statement.text)
    if not parts.limit:
        return True
    whole = Statement(statement.name, parts.body, statement.parameters)
    unlimited = perform(plain, whole)
    if unlimited.sqlstate or not Counter(rows) - Counter(unlimited.rows):
        return True
    others = (answer for more in witnesses(plain, whole, len(unlimited.columns)) for answer in more if not answer.sqlstate)
    return any(not agree([unlimited.rows, other.rows]) for other in others)


def witnesses(plain: Session, statement: Statement, width: int) -> Iterator[list[Answer]]:
    parts = clauses(statement.text)
    if parts.ordered or parts.limit:
        def sorted_by(keys: list[str], limit: str) -> Answer:
            return plain.ask(f"{parts.body}\n{',' if parts.ordered else 'ORDER BY'} {', '.join(keys)} {limit}", statement.parameters)

        sortable = [i for i in range(1, width + 1) if not sorted_by([str(i)], "LIMIT 0").sqlstate]
        yield [sorted_by([f"{i} {direction}" for i in sortable], parts.limit) for direction in ("ASC", "DESC")]
    for turn in range(SHUFFLES):
        yield [shuffled(plain, statement, turn)]


def shuffled(plain: Session, statement: Statement, turn: int) -> Answer:
    plain.run("BEGIN")
    try:
        if (answer := plain.ask(statement.text, statement.parameters)).sqlstate:
            return answer
        # Foreign keys must not act. An index or a hash table would bring the rows back into their old order.
        plain.run(f"SET LOCAL session_replication_role = replica; SELECT setseed({turn / SHUFFLES})")
        if turn % 3:
            plain.run("SET LOCAL enable_indexscan = off; SET LOCAL enable_indexonlyscan = off")
        if turn % 2:
            plain.run("SET LOCAL enable_hashagg = off")
        for (table,) in plain.run(TABLES_READ):
            plain.run(f"WITH gone AS (DELETE FROM {table} RETURNING *) INSERT INTO {table} "
                      f"SELECT * FROM gone ORDER BY {'random()' if turn else 'row_number() OVER () DESC'}")
            # Estimates decide which side of an INTERSECT gives the value, where equal ones are written differently.
            plain.run(f"UPDATE pg_class SET reltuples = 1 + 100 * random() WHERE oid = '{table}'::regclass AND reltuples < 100")
        return plain.ask(statement.text, statement.parameters)
    finally:
        plain.run("ROLLBACK")


def difference(wanted: list[Row], got: list[Row]) -> str:
    missing, extra = Counter(wanted) - Counter(got), Counter(got) - Counter(wanted)
    if not missing and not extra:
        at = next(i for i, row in enumerate(wanted) if row != got[i])
        return f"the order differs at row {at + 1}\n  - {show(wanted[at])}\n  + {show(got[at])}"
    lines = [f"  {sign} {show(row)}" for sign, rows in (("-", missing), ("+", extra)) for row in list(rows.elements())[:3]]
    return "\n".join([f"{len(got)} rows for {len(wanted)}: {missing.total()} missing (-), {extra.total()} extra (+)", *lines])


def show(row: Row) -> str:
    return " | ".join("NULL" if value is None else value.decode(errors="replace") for value in row)[:300]
