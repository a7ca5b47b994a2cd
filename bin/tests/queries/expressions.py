"""Random expressions of a given kind. None can fail on some row, because plans differ in which rows they look at."""

import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import TypeVar

from schema import (BOOL, BYTEWISE, CHAR, COMPARABLE, FLOAT, GERMAN, INT, INTS, JSONB, MOOD, NUMERIC, OPAQUE, PAIR, PARAMETERS, STAMP,
                    TEXT, TEXTS, Kind)
from session import Parameter

T = TypeVar("T")
# A form, and the kinds of its arguments.
FORMS: dict[Kind, list[tuple[str, tuple[Kind, ...]]]] = {
    INT: [("({} + {})", (INT, INT)), ("({} % 3)", (INT,)), ("({} / 2)", (INT,)), ("abs({} - 5)", (INT,)), ("length({})", (TEXT,)),
          ("cardinality({})", (TEXTS,)), ("({})[1]", (INTS,)), ("({}).x", (PAIR,)), ("octet_length({})", (CHAR,))],
    TEXT: [("({} || {})", (TEXT, TEXT)), ("upper({})", (TEXT,)), ("({})::text", (INT,)), ("({})::text", (MOOD,)), ("({}).y", (PAIR,)),
           ("({} ->> 'a')", (JSONB,)), ("({})::text", (OPAQUE,)), ("({})::text", (CHAR,))],
    GERMAN: [("lower({})", (GERMAN,)), ("({} || 'ß')", (GERMAN,))],
    BYTEWISE: [("upper({})", (BYTEWISE,))],
    NUMERIC: [("({} + {})", (NUMERIC, NUMERIC)), ("({} * {})", (NUMERIC, INT)), ("round({} / 3, 2)", (NUMERIC,))],
    FLOAT: [("({} + {})", (FLOAT, FLOAT)), ("({} * 2)", (FLOAT,))],
    STAMP: [("date_trunc('day', {})", (STAMP,)), ("({} + interval '1 month')", (STAMP,))],
    JSONB: [("to_jsonb({})", (INT,)), ("({} -> 'c')", (JSONB,))],
    INTS: [("ARRAY[({})::int, ({})::int]", (INT, INT))],
    BOOL: [("({} LIKE '%a%')", (TEXT,)), ("({} = ANY ({}))", (INT, INTS)), ("({} ? 'a')", (JSONB,)), ("({} IN (1, 3, 4, 9))", (INT,)),
           ("({} NOT IN (2, 5))", (INT,)), ("({} BETWEEN 2 AND 11)", (INT,)), ("({} IN (0.5, 3, 1.0))", (INT,)),
           ("(({}, {}) > (3, 'a'))", (INT, TEXT)), ("({} COLLATE german < 'b')", (TEXT,))],
}
ORDERED = (INT, TEXT, GERMAN, BYTEWISE, CHAR, NUMERIC, FLOAT, MOOD, STAMP, INTS)
DIRECTIONS = ("", "", "", " DESC", " NULLS FIRST", " DESC NULLS LAST")


@dataclass(frozen=True)
class Column:
    alias: str
    name: str
    kind: Kind

    def __str__(self) -> str:
        return f"{self.alias}.{self.name}"


@dataclass
class Scope:
    columns: list[Column]
    outer: list[Column] = field(default_factory=list)
    bare: bool = False
    """Whether a name that only one of the columns has may stand without its table."""

    def visible(self) -> list[Column]:
        aliases = {column.alias for column in self.columns}
        return self.columns + [column for column in self.outer if column.alias not in aliases]

    def comparable(self) -> list[Column]:
        return [column for column in self.columns if column.kind is not OPAQUE]


class Expressions:
    def __init__(self, chance: random.Random, subquery: Callable[[Scope, Kind], str | None]) -> None:
        self.chance, self.subquery = chance, subquery
        self.parameters: list[Parameter] = []
        self.with_parameters = self.maybe(0.25)

    def maybe(self, share: float) -> bool:
        return self.chance.random() < share

    def pick(self, choices: Sequence[T]) -> T:
        return self.chance.choice(choices)

    def kind(self, scope: Scope) -> Kind:
        return self.pick([column.kind for column in scope.comparable()] or [INT])

    def constant(self, kind: Kind) -> str:
        value = self.pick(kind.values)
        if self.with_parameters and kind in PARAMETERS:
            (oid, binary_form), binary = PARAMETERS[kind], self.maybe(0.5)
            sent = None if self.maybe(0.03) else binary_form(value) if binary else value.encode()
            self.parameters.append(Parameter(oid, sent, binary))
            return f"${len(self.parameters)}"
        return f"({value} + 0)" if kind is INT and self.maybe(0.1) else kind.constant(value)

    def column(self, scope: Scope, kind: Kind) -> str:
        fitting = [column for column in (scope.visible() if self.maybe(0.15) else scope.columns) if column.kind is kind]
        if not fitting:
            return self.constant(kind)
        column = self.pick(fitting)
        if scope.bare and [other for other in scope.columns if other.name == column.name] == [column] and self.maybe(0.4):
            return column.name
        return str(column)

    def value(self, scope: Scope, kind: Kind, depth: int = 2) -> str:
        if depth == 0 or kind is OPAQUE or self.maybe(0.6):
            return self.column(scope, kind)
        if self.maybe(0.15) and (subquery := self.subquery(scope, kind)):
            return subquery
        if kind in FORMS and self.maybe(0.7):
            return self.form(scope, kind, depth)
        first, second = self.value(scope, kind, depth - 1), self.value(scope, kind, depth - 1)
        if self.maybe(0.4):
            return f"CASE WHEN {self.condition(scope, 0)} THEN {first} ELSE {second} END"
        return f"{self.pick(('coalesce', 'coalesce', 'greatest', 'least'))}({first}, {second})"

    def form(self, scope: Scope, kind: Kind, depth: int) -> str:
        present = {column.kind for column in scope.columns}
        form, arguments = self.pick([form for form in FORMS[kind] if form[1][0] in present] or FORMS[kind])
        return form.format(*(self.value(scope, argument, depth - 1) for argument in arguments))

    def condition(self, scope: Scope, depth: int = 2) -> str:
        kind, roll = self.kind(scope), self.chance.random()
        if depth and roll < 0.2:
            return f"({self.condition(scope, depth - 1)} {self.pick(('AND', 'OR', 'OR'))} {self.condition(scope, depth - 1)})"
        if depth and roll < 0.27:
            return self.pick(("(NOT {})", "({} IS NOT TRUE)", "({} IS NOT NULL)")).format(self.condition(scope, depth - 1))
        if depth and roll < 0.5 and (subquery := self.subquery(scope, BOOL)):
            return subquery
        if roll < 0.6:
            return self.form(scope, BOOL, 1)
        if roll < 0.7:
            return f"({self.value(scope, kind, depth)} IS {self.pick(('', 'NOT ', 'NOT '))}NULL)"
        operator = self.pick(("=", "<>", "<", "<=", ">", ">=", "IS DISTINCT FROM"))
        return f"({self.value(scope, kind, depth)} {operator} {self.constant(kind)})"

    def link(self, left: list[Column], right: list[Column]) -> str:
        """An equality of two columns, most often of two that are named like shard keys."""
        pairs = [(a, b) for a in left for b in right if a.kind is b.kind and a.kind in COMPARABLE]
        keys = [(a, b) for a, b in pairs if a.name == b.name and a.name in ("k", "code", "u", "g")]
        if not pairs:
            return "true"
        return "{} = {}".format(*self.pick(keys if keys and self.maybe(0.7) else pairs))

    def aggregate(self, scope: Scope, kind: Kind) -> str:
        """An aggregate of the scope's own columns. With only outer ones it would belong to the outer query."""
        scope = Scope(scope.columns, bare=scope.bare)
        other = self.kind(scope) if kind is OPAQUE else kind
        argument, distinct = self.value(scope, other, 1), "DISTINCT " * self.maybe(0.25)
        ordered = f"{distinct}{argument} ORDER BY {argument}{self.pick(DIRECTIONS)}"
        if kind is OPAQUE:
            calls = [f"{self.pick(('json_agg', 'jsonb_agg') if other in (INTS, TEXTS) else ('array_agg', 'json_agg'))}({ordered})"]
            calls += [f"{self.pick(('avg', 'avg', 'sum'))}({distinct}{argument})"] * 6 * (other in (INT, NUMERIC, FLOAT))
            calls += [f"{self.pick(('stddev', 'var_pop'))}({argument})"] * (other in (INT, NUMERIC))
        else:
            calls = [f"{self.pick(('min', 'max'))}({argument})"] * 3 * (kind in ORDERED)
            calls += [f"sum({distinct}{argument})"] * 4 * (kind in (INT, NUMERIC, FLOAT))
            calls += [f"string_agg({distinct}{argument}, ',' ORDER BY {argument})"] * (kind in (TEXT, GERMAN, BYTEWISE))
            calls += [f"bool_{self.pick(('and', 'or'))}({argument})"] * 4 * (kind is BOOL)
            if kind is INT:
                calls += ["count(*)"] * 3 + [f"count({distinct}{self.column(scope, self.kind(scope))})"] * 3
            calls.append(f"percentile_disc(0.5) WITHIN GROUP (ORDER BY {argument})")
        call = self.pick(calls) + (f" FILTER (WHERE {self.condition(scope, 0)})" if self.maybe(0.15) else "")
        # The sum of bigints is a numeric, which would divide otherwise.
        return f"({call})::bigint" if kind is INT and call.startswith("sum") else call

    def window(self, scope: Scope) -> tuple[str, Kind]:
        columns, kind = scope.comparable(), self.kind(scope)
        partition = f"PARTITION BY {self.pick(columns[:1] + columns)} " * self.maybe(0.7)
        if self.maybe(0.6):
            call = self.pick(("rank()", "dense_rank()", "count(*)", f"max({self.column(scope, INT)})"))
            return f"{call} OVER ({partition}ORDER BY {self.pick(columns)}{self.pick(DIRECTIONS)})", INT
        total = self.total_order(scope)
        if self.maybe(0.4):
            return f"row_number() OVER ({partition}ORDER BY {total})", INT
        if self.maybe(0.5):
            return f"sum({self.column(scope, NUMERIC)}) OVER ({partition}ORDER BY {total} ROWS 2 PRECEDING)", NUMERIC
        return f"{self.pick(('lag', 'lead', 'first_value'))}({self.column(scope, kind)}) OVER ({partition}ORDER BY {total})", kind

    def total_order(self, scope: Scope) -> str:
        """Rows that tie are the same, because a column without an order depends on its table's primary key."""
        columns = scope.comparable()
        return ", ".join(f"{column}{self.pick(DIRECTIONS)}" for column in self.chance.sample(columns, len(columns)))
