"""Random queries, whose results are determined as multisets, or as lists where they are ordered."""

import random
from dataclasses import dataclass

from expressions import DIRECTIONS, Column, Expressions, Scope
from schema import BOOL, INT, INTS, OPAQUE, TABLES, TEXTS, VIEWS, Kind

JOINS = ("JOIN", "JOIN", "JOIN", "LEFT JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN")
SET_OPERATIONS = ("UNION", "UNION ALL", "UNION ALL", "INTERSECT", "INTERSECT ALL", "EXCEPT", "EXCEPT ALL")
# These keep a statement quick: how deep its queries nest, and how many it has.
DEPTH_MAX, QUERIES_MAX = 3, 5


@dataclass
class Select:
    text: str
    kinds: list[Kind]
    ordered: bool = False


@dataclass
class Source:
    text: str
    columns: list[Column]
    table: str | None = None


class Grammar:
    def __init__(self, chance: random.Random) -> None:
        self.chance, self.make = chance, Expressions(chance, self.subquery)
        self.maybe, self.pick = self.make.maybe, self.make.pick
        self.relations = {name: table.columns for name, table in TABLES.items()} | {name: view[0] for name, view in VIEWS.items()}
        self.ctes: list[str] = []
        self.depth = self.queries = self.aliases = 0

    def may_nest(self) -> bool:
        return self.depth < DEPTH_MAX and self.queries < QUERIES_MAX

    def alias(self) -> str:
        self.aliases += 1
        return f"t{self.aliases}"

    def statement(self) -> str:
        ctes = [self.cte() for _ in range(self.pick((0, 0, 0, 0, 0, 0, 1, 1, 2)))]
        recursive = "RECURSIVE " * any(cte.startswith("walk") for cte in ctes)
        return f"WITH {recursive}{', '.join(ctes)} " * bool(ctes) + self.query([], None).text

    def cte(self) -> str:
        if self.maybe(0.2) and not self.ctes:
            name, kinds = "walk", [INT, INT]
            start, step = self.pick(("accounts", "events", "settings")), self.pick(("accounts", "events"))
            body = (f"(SELECT k::int, 0 FROM {start} WHERE k < {self.make.constant(INT)} {self.pick(('UNION', 'UNION ALL'))} "
                    f"SELECT s.n, w.c1 + 1 FROM walk w JOIN {step} s ON s.k = w.c0 WHERE w.c1 < 2)")
        else:
            # It may hide a table, but not in WITH RECURSIVE, where it would refer to itself.
            name = self.pick(list(TABLES)) if self.maybe(0.2) and not self.ctes else f"w{len(self.ctes)}"
            select = self.query([], self.some_kinds())
            kinds, body = select.kinds, f"{self.pick(('', '', 'MATERIALIZED ', 'NOT MATERIALIZED '))}({select.text})"
        self.ctes.append(name)
        self.relations[name] = {f"c{i}": kind for i, kind in enumerate(kinds)}
        return f"{name} ({', '.join(self.relations[name])}) AS {body}"

    def some_kinds(self) -> list[Kind]:
        kinds = [kind for kind in self.pick(list(TABLES.values())).columns.values() if kind is not OPAQUE]
        return [INT, *self.chance.sample(kinds, self.pick((1, 2)))]

    def query(self, outer: list[Column], kinds: list[Kind] | None) -> Select:
        """Without `kinds` it is the statement itself, and may return anything."""
        self.depth, self.queries = self.depth + 1, self.queries + 1
        if self.maybe(0.1):
            kinds = kinds or self.some_kinds()
            select = Select(f"({self.select(outer, kinds).text}) {self.pick(SET_OPERATIONS)} ({self.select(outer, kinds).text})", kinds)
        else:
            select = self.select(outer, kinds)
        if OPAQUE not in select.kinds and not select.ordered and self.maybe(0.5 if self.depth == 1 else 0.15):
            places = self.chance.sample(range(1, len(select.kinds) + 1), len(select.kinds))
            select.text += f" ORDER BY {', '.join(f'{place}{self.pick(DIRECTIONS)}' for place in places)}{self.limit()}"
        self.depth -= 1
        return select

    def limit(self) -> str:
        count = self.pick((1, 2, 5, 10, 30))
        return self.pick(("", "", f" LIMIT {count}", f" LIMIT {count}", f" LIMIT {count} OFFSET 2", " OFFSET 1",
                          f" FETCH FIRST {count} ROWS WITH TIES"))

    def select(self, outer: list[Column], kinds: list[Kind] | None) -> Select:
        source = self.sources(outer)
        scope = Scope(source.columns, outer, bare=True)
        rest, roll = f" FROM {source.text}{self.where(scope)}", self.chance.random()
        if roll < 0.3:
            return self.grouped(scope, source, rest, kinds)
        if kinds is None and roll < 0.42:
            alias = self.pick(scope.columns).alias
            whole = self.pick(("*", "*", f"{alias}.*", alias, f"row_to_json({alias})", f"to_jsonb({alias}.*), {alias} IS NULL"))
            order = f" ORDER BY {self.make.total_order(scope)}{self.limit()}" * self.maybe(0.4)
            return Select(f"SELECT {whole}{rest}{order}", [OPAQUE])
        free = kinds is None
        kinds = kinds or [self.pick(scope.columns).kind for _ in range(self.chance.randint(1, 4))]
        values = [self.make.value(scope, kind) for kind in kinds]
        if roll > 0.86:
            window, kind = self.make.window(scope)
            if free:
                values, kinds = [*values, window], [*kinds, kind]
            elif kind in kinds:
                values[kinds.index(kind)] = window
        listed = self.listed(values)
        if 0.42 < roll < 0.48:
            on = self.pick(scope.comparable())
            return Select(f"SELECT DISTINCT ON ({on}) {listed}{rest} ORDER BY {on}, {self.make.total_order(scope)}", kinds, ordered=True)
        if 0.48 < roll < 0.56:
            return Select(f"SELECT {listed}{rest} ORDER BY {self.make.total_order(scope)}{self.limit()}", kinds, ordered=True)
        return Select(f"SELECT {'DISTINCT ' * (OPAQUE not in kinds and self.maybe(0.12))}{listed}{rest}", kinds)

    def listed(self, values: list[str]) -> str:
        return ", ".join(value + f" AS r{i}" * self.maybe(0.4) for i, value in enumerate(values))

    def where(self, scope: Scope) -> str:
        conditions = [self.make.condition(scope)] if self.maybe(0.55) else []
        if (outer := scope.visible()[len(scope.columns):]) and self.maybe(0.75):
            conditions.append(self.make.link(scope.columns, outer))
        if (keys := [column for column in scope.columns if column.name == "k"]) and self.maybe(0.1):
            values = [self.make.constant(INT) for _ in range(self.pick((1, 1, 3)))]
            conditions.append(f"{self.pick(keys)} " + (f"IN ({', '.join(values)})" if values[1:] else f"= {values[0]}"))
        return f" WHERE {' AND '.join(conditions)}" * bool(conditions)

    def grouped(self, scope: Scope, source: Source, rest: str, kinds: list[Kind] | None) -> Select:
        having = f" HAVING {self.make.aggregate(scope, INT)} {self.pick(('>', '>', '<>'))} 1" if self.maybe(0.25) else ""
        if kinds is None and source.table and self.maybe(0.2):
            alias, table = scope.columns[0].alias, TABLES[source.table]
            dependent = self.pick((f"{alias}.*", f"{alias}.{self.pick(list(table.columns))}"))
            primary = ", ".join(f"{alias}.{name}" for name in table.primary)
            return Select(f"SELECT {dependent}, {self.make.aggregate(scope, INT)}{rest} GROUP BY {primary}", [OPAQUE])
        free = kinds is None
        kinds = kinds or [self.pick((self.make.kind(scope), self.make.kind(scope), INT, OPAQUE)) for _ in range(self.chance.randint(1, 4))]
        own, sets = Scope(scope.columns), self.maybe(0.15)
        values, groups = [], []
        for place, kind in enumerate(kinds):
            if any(column.kind is kind for column in scope.comparable()) and self.maybe(0.3 if place else 0.7):
                value = self.make.column(own, kind) if sets else self.make.value(own, kind, 1)
                values.append(f"{value} AS r{place}")
                groups.append(value if sets else self.pick((value, value, str(place + 1), f"r{place}")))
            else:
                values.append(self.make.aggregate(scope, kind))
        if self.maybe(0.2):
            groups.append(str(self.pick(scope.comparable())))
        by = ", ".join(groups)
        if sets and groups:
            by = self.pick((f"ROLLUP ({by})", f"CUBE ({by})", f"GROUPING SETS (({by}), ({groups[0]}), ())"))
            if free:
                values, kinds = [*values, f"grouping({groups[0]})"], [*kinds, INT]
        if free and self.maybe(0.1):
            values, kinds = [*values, "rank() OVER (ORDER BY count(*) DESC)"], [*kinds, INT]
        return Select(f"SELECT {', '.join(values)}{rest}{f' GROUP BY {by}' * bool(groups)}{having}", kinds)

    def sources(self, outer: list[Column]) -> Source:
        left = self.source(outer, shadowing=True)
        for _ in range(self.pick((0, 0, 1, 1, 1, 2) if self.depth == 1 else (0, 0, 0, 1))):
            left = self.join(left, outer)
        return left

    def join(self, left: Source, outer: list[Column]) -> Source:
        if self.maybe(0.1) and self.may_nest():
            right = self.derived(Scope(left.columns, outer).visible())
            return Source(f"{left.text} {self.pick(('JOIN', 'LEFT JOIN'))} LATERAL {right.text} ON true", left.columns + right.columns,
                          left.table)
        right, join, roll = self.source(outer, shadowing=False), self.pick(JOINS), self.chance.random()
        columns, left_names = left.columns + right.columns, [column.name for column in left.columns]
        common = [column for column in right.columns if column.name in left_names]
        usable = [column.name for column in common if left_names.count(column.name) == 1 and column.kind is not OPAQUE
                  and column.kind is left.columns[left_names.index(column.name)].kind]
        if usable and roll < 0.2:
            text = f"{left.text} {join} {right.text} USING ({self.pick(usable[:1] + usable)})" + f" AS {self.alias()}" * self.maybe(0.2)
        elif usable and roll < 0.3 and len(usable) == len(common):
            text = f"{left.text} NATURAL {join} {right.text}"
        elif roll > 0.97 and self.depth == 1:
            text = f"{left.text} CROSS JOIN {right.text}"
        else:
            more = f" AND {self.make.condition(Scope(columns), 1)}" if self.maybe(0.25) else ""
            text = f"{left.text} {join} {right.text} ON {self.make.link(left.columns, right.columns)}{more}"
            if self.maybe(0.1) and " USING " not in text and "NATURAL" not in text:
                alias = self.alias()
                columns = [Column(alias, f"j{i}", column.kind) for i, column in enumerate(columns)]
                return Source(f"({text}) AS {alias} ({', '.join(column.name for column in columns)})", columns)
        return Source(text, columns, left.table)

    def source(self, outer: list[Column], shadowing: bool) -> Source:
        if self.maybe(0.15) and self.may_nest():
            return self.derived(outer)
        if self.maybe(0.03):
            alias = self.alias()
            rows = self.pick(("generate_series(0, 5)", "(VALUES (1), (3), (3), (NULL))", "unnest(ARRAY[2, 7, NULL])"))
            return Source(f"{rows} {alias} (k)", [Column(alias, "k", INT)])
        name = self.pick(self.ctes if self.ctes and self.maybe(0.5) else [*self.relations, "accounts", "orders", "orders", "events"])
        alias = self.alias()
        if shadowing and self.maybe(0.2):
            alias = self.pick([name, *(column.alias for column in outer[:1])])
        columns = [Column(alias, column, kind) for column, kind in self.relations[name].items()]
        return Source(name if alias == name else f"{name} {alias}", columns, name if name in TABLES and name not in self.ctes else None)

    def derived(self, outer: list[Column]) -> Source:
        select, alias = self.query(outer, self.some_kinds()), self.alias()
        columns = [Column(alias, f"c{i}" if i else "k", kind) for i, kind in enumerate(select.kinds)]
        return Source(f"({select.text}) {alias} ({', '.join(column.name for column in columns)})", columns)

    def subquery(self, scope: Scope, kind: Kind) -> str | None:
        if not self.may_nest():
            return None
        outer = scope.visible() if self.maybe(0.65) else []
        if kind is BOOL and self.maybe(0.4):
            return f"({self.pick(('', '', 'NOT '))}EXISTS ({self.query(outer, [INT]).text}))"
        if kind is BOOL:
            compared = self.pick((INT, self.make.kind(scope)))
            operator = self.pick(("IN", "IN", "IN", "NOT IN", "= ANY", "< ANY", ">= ALL"))
            if compared not in (INTS, TEXTS):
                return f"({self.make.column(scope, compared)} {operator} ({self.query(outer, [compared]).text}))"
        if kind is INTS:
            return f"ARRAY(SELECT x::int FROM ({self.query(outer, [INT]).text}) s (x) ORDER BY 1)"
        if self.maybe(0.4):
            return f"(SELECT x FROM ({self.query(outer, [kind]).text}) s (x) ORDER BY x{self.pick(DIRECTIONS)} LIMIT 1)"
        self.depth, self.queries = self.depth + 1, self.queries + 1
        source = self.sources(outer)
        inner = Scope(source.columns, outer, bare=True)
        text = f"(SELECT {self.make.aggregate(inner, kind)} FROM {source.text}{self.where(inner)})"
        self.depth -= 1
        return text
