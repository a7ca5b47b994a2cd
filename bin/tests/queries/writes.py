"""Random statements that change one table. No row is matched twice, and no key is changed."""

from expressions import Column, Scope
from grammar import Grammar
from schema import INT, TABLES


def write(grammar: Grammar) -> tuple[str, str]:
    """The statement, and its table."""
    name = grammar.pick([*TABLES, "accounts", "orders", "events"])
    target = Scope([Column("w", column, kind) for column, kind in TABLES[name].columns.items()])
    grammar.depth = 1
    verb = grammar.pick((update, update, delete, insert, merge))
    text = verb(grammar, name, target)
    # MERGE has no RETURNING before PostgreSQL 17.
    if verb is not merge and grammar.maybe(0.8):
        text += f" RETURNING {grammar.pick(('w.*', 'w', str(grammar.pick(target.columns))))}"
    return text, name


def update(grammar: Grammar, name: str, target: Scope) -> str:
    if grammar.maybe(0.3):
        source, on, both = one_row_for_each(grammar, target)
        return f"UPDATE {name} w SET {assignment(grammar, name, both)} FROM {source} WHERE {on}"
    return f"UPDATE {name} w SET {assignment(grammar, name, target)}{grammar.where(target)}"


def delete(grammar: Grammar, name: str, target: Scope) -> str:
    if grammar.maybe(0.3):
        source = grammar.source([], shadowing=False)
        return f"DELETE FROM {name} w USING {source.text} WHERE {grammar.make.link(target.columns, source.columns)}"
    return f"DELETE FROM {name} w{grammar.where(target)}"


def insert(grammar: Grammar, name: str, _: Scope) -> str:
    select = grammar.query([], [INT, INT])
    rows = f"FROM ({select.text}) s (a, b)"
    number = "100 + row_number() OVER (ORDER BY a, b)"
    if name == "orders":
        return f"INSERT INTO orders AS w (k, id, g) SELECT a, {number}, b {rows} WHERE a BETWEEN 0 AND 23"
    if name == "events":
        if grammar.maybe(0.5):
            return f"INSERT INTO events AS w (id, k, n) SELECT id + 100, k, g FROM orders WHERE id > {grammar.make.constant(INT)}"
        return f"INSERT INTO events AS w (id, k, n) SELECT {number}, a, b {rows} WHERE a IS NOT NULL"
    key, value, other = {"accounts": ("k", "a + 15", "n"), "codes": ("code", "a::text", "n"), "settings": ("id", "a + 15", "k"),
                         "devices": ("u", "md5(a::text)::uuid", "k"), "regions": ("g", "a + 15", "rate")}[name]
    action = grammar.pick(("NOTHING", f"UPDATE SET {other} = excluded.{other}"))
    return (f"INSERT INTO {name} AS w ({key}, {other}) SELECT {value}, max(b) % 100 {rows} WHERE a IS NOT NULL GROUP BY a "
            f"ON CONFLICT ({key}) DO {action}")


def merge(grammar: Grammar, name: str, target: Scope) -> str:
    source, on, both = one_row_for_each(grammar, target)
    text = f"MERGE INTO {name} w USING {source} ON {on}"
    if grammar.maybe(0.4):
        text += f" WHEN MATCHED AND {grammar.make.condition(both, 0)} THEN DELETE"
    text += f" WHEN MATCHED THEN UPDATE SET {assignment(grammar, name, both)}"
    if name == "accounts":
        text += " WHEN NOT MATCHED AND s.k IS NOT NULL THEN INSERT (k, n) VALUES (s.k + 100, s.n)"
    return text


def one_row_for_each(grammar: Grammar, target: Scope) -> tuple[str, str, Scope]:
    """A source that is unique in the column by which it is joined, that condition, and the columns of both sides."""
    source = "accounts" if grammar.maybe(0.4) else "totals"
    if grammar.maybe(0.4):
        source = f"(SELECT k, count(*) AS n FROM ({grammar.query([], [INT]).text}) q (k) GROUP BY k)"
    integers = [column for column in target.columns if column.kind is INT]
    on = f"s.k = {grammar.pick([column for column in integers if column.name == 'k'] * 3 + integers)}"
    return f"{source} s", on, Scope([*target.columns, Column("s", "k", INT), Column("s", "n", INT)])


def assignment(grammar: Grammar, name: str, scope: Scope) -> str:
    table = TABLES[name]
    column = grammar.pick([column for column in table.columns if column not in (*table.primary, table.key)])
    return f"{column} = {grammar.make.value(scope, table.columns[column])}"
