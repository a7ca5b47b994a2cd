"""Plays a regression file in a database of its own, and records its SELECTs with the objects that they name."""

import re
from dataclasses import dataclass, field

from compare import Statement
from session import Row, Session
from tokens import names

ROWS_MAX = 10_000
# Each has its own lock, and one transaction creates them all.
OBJECTS_PER_BATCH = 60
QUERY = re.compile(r"(?i)[(\s]*(select|with|values|table)\b")
# Nothing else is played, so that no file reaches beyond its database.
PLAYED = re.compile(r"(?i)(insert|update|delete|merge|truncate|begin|commit|rollback|abort|end|savepoint|release|(re)?set search_path"
                    r"|(create|alter|drop)\s+(?!role|user|group|tablespace|database|system|subscription|event))")
DEFINES = re.compile(r"(?i)(create|alter|drop)\s+(?:or\s+replace\s+)?(type|domain|collation|function|aggregate|operator)\s+"
                     r'(?!class|family)(?:if\s+(?:not\s+)?exists\s+)?"?(\w+|[^\s(]+)')
SETS = re.compile(r"(?is)(?:re)?set\s+(?:session\s+)?(time\s*zone|datestyle|intervalstyle|extra_float_digits|bytea_output)\b"
                  r"\s*(?:to\b|=)?(.*)")
COLUMNS = """SELECT quote_ident(attname), format_type(atttypid, atttypmod)
                    || CASE WHEN attcollation <> typcollation THEN ' COLLATE ' || attcollation::regcollation ELSE '' END
             FROM pg_attribute JOIN pg_type t ON t.oid = atttypid
             WHERE attrelid = {} AND attnum > 0 AND NOT attisdropped ORDER BY attnum"""


@dataclass
class Table:
    """Its shard key is its first integer column without NULLs. It gets a column of row numbers unless that key is unique."""

    name: str
    columns: list[list[str]]
    rows: list[Row] = field(compare=False)

    def key(self) -> str:
        return self.numbers() if (place := self.key_place()) is None else self.columns[place][0].strip('"')

    def definition(self) -> str:
        columns, primary = [" ".join(column) for column in self.columns], [self.key()]
        if self.is_numbered():
            columns.append(f"{self.numbers()} integer")
            primary.append(self.numbers())
        quoted = ", ".join(f'"{name}"' for name in dict.fromkeys(primary))
        return f"CREATE TABLE {self.name} ({', '.join(columns)}, PRIMARY KEY ({quoted}));"

    def fill(self, session: Session) -> None:
        rows = [(*row, b"%d" % number) for number, row in enumerate(self.rows)] if self.is_numbered() else self.rows
        lines = (b",".join(b"" if value is None else b'"' + value.replace(b'"', b'""') + b'"' for value in row) + b"\n" for row in rows)
        if rows:
            session.copy(self.name, [b"".join(lines)], "csv")

    def key_place(self) -> int | None:
        return next((place for place, (_, kind) in enumerate(self.columns)
                     if kind in ("smallint", "integer", "bigint") and all(row[place] is not None for row in self.rows)), None)

    def is_numbered(self) -> bool:
        place = self.key_place()
        return place is None or len({row[place] for row in self.rows}) < len(self.rows)

    def numbers(self) -> str:
        """Each table has another name for them, which keeps them out of a NATURAL JOIN."""
        return re.sub(r"\W", "", self.name.lower()) + "_row"


@dataclass
class Query:
    statement: Statement
    needs: list[str]
    settings: dict[str, str]


Objects = dict[str, Table | list[str]]


@dataclass
class Batch:
    """Queries whose objects can exist together. Where a table's rows change between them, all get its largest contents."""

    objects: Objects = field(default_factory=dict)
    queries: list[Query] = field(default_factory=list)

    def takes(self, objects: Objects) -> bool:
        return (len(self.objects | objects) <= OBJECTS_PER_BATCH
                and all(self.objects.get(name, thing) == thing for name, thing in objects.items()))

    def add(self, query: Query, objects: Objects) -> None:
        self.queries.append(query)
        for name, thing in objects.items():
            known = self.objects.setdefault(name, thing)
            if isinstance(thing, Table) and isinstance(known, Table) and len(thing.rows) > len(known.rows):
                self.objects[name] = thing


class Recording:
    def __init__(self, session: Session) -> None:
        self.session = session
        self.shared = {oid for (oid,) in session.run("SELECT oid FROM pg_class")}
        self.definitions: dict[str, list[str]] = {}
        self.relations: dict[str, list[str]] | None = None
        self.tables: dict[str, Table] = {}
        self.settings: dict[str, str] = {}

    def play(self, file: str, script: list[str]) -> list[Batch]:
        batches: list[Batch] = []
        for number, text in enumerate(script, 1):
            if QUERY.match(text):
                self.record(Statement(f"{file}:{number}", text), batches)
            elif setting := SETS.match(text):
                name, value = "".join(setting[1].lower().split()), setting[2].strip() or "DEFAULT"
                if not self.session.ask(f"SET {name} TO {value}").sqlstate:
                    self.settings = self.settings | {name: value}
                    self.session.run(f"RESET {name}")
            elif PLAYED.match(text) and not self.session.ask(text).sqlstate:
                self.relations, self.tables = None, {}
                if defines := DEFINES.match(text):
                    self.define(defines[1].lower(), defines[2].lower(), defines[3].lower(), text)
        return batches

    def define(self, verb: str, kind: str, name: str, text: str) -> None:
        overloads = kind in ("function", "aggregate", "operator")
        if verb == "drop" or (verb == "create" and not overloads):
            self.definitions[name] = []
        if verb != "drop":
            self.definitions[name] = [*self.definitions.get(name, []), text]

    def record(self, statement: Statement, batches: list[Batch]) -> None:
        if self.session.connection.info.transaction_status.name == "INERROR":
            return
        objects: Objects = {}
        self.collect(statement.text, objects, set())
        relations = self.visible()
        texts = [statement.text, *(text for thing in objects.values() if isinstance(thing, list) for text in thing)]
        if not any(name in relations for text in texts for name in names(text)):
            return
        batch = next((batch for batch in batches if batch.takes(objects)), None)
        if not batch:
            batches.append(batch := Batch())
        batch.add(Query(statement, list(objects), self.settings), objects)

    def collect(self, text: str, objects: Objects, visited: set[str]) -> None:
        """Adds each object that `text` may name, after those that it needs itself."""
        for name in names(text):
            if name in visited:
                continue
            visited.add(name)
            oid, kind = self.visible().get(name, ("", ""))
            if kind in ("r", "p", "m") and oid not in self.shared:
                table = self.table(oid)
                self.collect(" ".join(column_type for _, column_type in table.columns), objects, visited)
                objects[name] = table
            elif texts := ([self.view(oid)] if kind == "v" else self.definitions.get(name)):
                self.collect(" ".join(texts), objects, visited)
                objects[name] = texts

    def visible(self) -> dict[str, list[str]]:
        if self.relations is None:
            found = self.session.run("SELECT lower(relname), oid, relkind FROM pg_class "
                                     "WHERE oid >= 16384 AND relkind IN ('r', 'p', 'm', 'v') AND pg_table_is_visible(oid)")
            self.relations = {name: rest for name, *rest in found}
        return self.relations

    def table(self, oid: str) -> Table:
        if oid not in self.tables:
            [[name]] = self.session.run(f"SELECT {oid}::regclass")
            rows = self.session.ask(f"SELECT * FROM {name} LIMIT {ROWS_MAX}").rows
            self.tables[oid] = Table(name, self.session.run(COLUMNS.format(oid)), rows)
        return self.tables[oid]

    def view(self, oid: str) -> str:
        return self.session.run(f"SELECT format('CREATE VIEW %s AS %s', {oid}::regclass, pg_get_viewdef({oid}::oid))")[0][0]
