"""The queries of TPC-H and TPC-DS. DuckDB generates them and their rows, which stay outside of the tree."""

import json
import re
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from compare import Statement
from parameters import substitute
from servers import Servers
from session import Failed, Row
from tally import Tally

DUCKDB = "1.5.5"
SCRATCH = Path(tempfile.gettempdir()) / f"synapse-queries-{DUCKDB}"
# Any other table's key is its first column.
PRIMARY_KEYS = {
    "lineitem": "l_orderkey, l_linenumber", "partsupp": "ps_partkey, ps_suppkey",
    "store_sales": "ss_item_sk, ss_ticket_number", "store_returns": "sr_item_sk, sr_ticket_number",
    "catalog_sales": "cs_item_sk, cs_order_number", "catalog_returns": "cr_item_sk, cr_order_number",
    "web_sales": "ws_item_sk, ws_order_number", "web_returns": "wr_item_sk, wr_order_number",
    "inventory": "inv_item_sk, inv_date_sk, inv_warehouse_sk",
}
# For the correlated subqueries.
INDEXES = {"lineitem": ["l_partkey, l_suppkey"], "orders": ["o_custkey"], "store_sales": ["ss_customer_sk"],
           "web_sales": ["ws_bill_customer_sk", "ws_order_number"], "catalog_sales": ["cs_ship_customer_sk", "cs_order_number"],
           "item": ["i_category", "i_manufact"]}
# PostgreSQL expects one row from each year of their CTE, and joins these in loops that take many minutes.
WITHOUT_NESTED_LOOPS = {("tpcds", 4), ("tpcds", 11), ("tpcds", 74)}
# These dimensions hardly shrink with the scale, and would take most of the time to load. Only the rows that others refer to are kept.
TRIMMED = {"customer_demographics": ("cd_demo_sk", "cdemo_sk"), "time_dim": ("t_time_sk", "time_sk")}


@dataclass
class Layout:
    benchmark: str
    scale: float
    keys: dict[str, str]
    unsharded: tuple[str, ...] = ()


ORDERS = {"lineitem": "l_orderkey", "orders": "o_orderkey"}
FACTS = {table: key.split(",")[0] for table, key in PRIMARY_KEYS.items() if "_item_sk" in key}
LAYOUTS = {
    "tpch": Layout("tpch", 0.02, ORDERS),
    "tpch-mixed": Layout("tpch", 0.02, ORDERS | {"customer": "c_custkey", "part": "p_partkey", "partsupp": "ps_partkey"}, ("supplier",)),
    "tpcds": Layout("tpcds", 0.1, FACTS),
}


def run(servers: Servers, tally: Tally, only: str | None, scale: float | None) -> None:
    layout = LAYOUTS[tally.suite]
    folder = generate(layout.benchmark, scale or layout.scale)
    if not servers.holds(contents := f"{tally.suite} {folder}"):
        load(servers, layout, folder, contents)
    with servers.plain() as plain, servers.cluster() as cluster:
        for number, text in json.loads((folder / "queries.json").read_text()):
            if only in (None, str(number)):
                for session in (plain, cluster):
                    session.configure({"enable_nestloop": "off"} if (layout.benchmark, number) in WITHOUT_NESTED_LOOPS else {})
                statement = Statement(str(number), for_postgresql(substitute(layout.benchmark, number, text)))
                if (wanted := plain.ask(statement.text)).sqlstate:
                    raise Failed(f"the plain server fails query {number}: {wanted.message}")
                # The constants are chosen for the rows of the default scale alone.
                if (scale or layout.scale) == layout.scale and is_blank(wanted.rows):
                    raise Failed(f"query {number} selects nothing on the plain server, so a comparison would prove little")
                outcome, got = tally.check(plain, cluster, statement, wanted)
                print(f"{tally.suite} {number:2}: {outcome.value:12} {len(wanted.rows):5} rows, plain {wanted.seconds:7.3f} s, "
                      f"cluster {got.seconds:7.3f} s", flush=True)


def is_blank(rows: list[Row]) -> bool:
    """Aggregates over no rows still give a row, of NULLs and zeros."""
    return all(value is None or re.fullmatch(rb"0(\.0+)?", value) for row in rows for value in row)


def for_postgresql(text: str) -> str:
    """PostgreSQL takes an output column's name in ORDER BY only by itself, and not in an expression."""
    if grouping := re.search(r"(?i)(grouping\(\w+\)\s*\+\s*grouping\(\w+\)) AS lochierarchy", text):
        text = re.sub(r"(?i)WHEN lochierarchy = 0", f"WHEN {grouping[1]} = 0", text)
    return text


def load(servers: Servers, layout: Layout, folder: Path, contents: str) -> None:
    tables: dict[str, list[str]] = json.loads((folder / "tables.json").read_text())
    schema = ""
    for table, columns in tables.items():
        schema += f"CREATE TABLE {table} ({', '.join(columns)}, PRIMARY KEY ({PRIMARY_KEYS.get(table, columns[0].split()[0])}));"
        schema += "".join(f"CREATE INDEX ON {table} ({index});" for index in INDEXES.get(table, []))
    references = [table for table in tables if table not in layout.keys and table not in layout.unsharded]
    with servers.loading(contents) as (plain, cluster):
        plain.run(schema)
        cluster.run(schema + servers.distribute(layout.keys, references))
        for table in tables:
            for session in (plain, cluster):
                with (folder / f"{table}.csv").open("rb") as rows:
                    session.copy(table, iter(partial(rows.read, 1 << 16), b""), "csv")


def generate(benchmark: str, scale: float) -> Path:
    folder, packages = SCRATCH / f"{benchmark}-{scale}", SCRATCH / "python"
    if (folder / "queries.json").exists():
        return folder
    if not packages.exists():
        wheels = [f"{name}=={DUCKDB}" for name in ("duckdb", "duckdb-extension-tpch", "duckdb-extension-tpcds")]
        subprocess.run([sys.executable, "-m", "pip", "install", "--quiet", "--target", packages, *wheels], check=True)
    sys.path.append(str(packages))
    import duckdb

    folder.mkdir(exist_ok=True)
    duck = duckdb.connect(config={"threads": 1, "autoinstall_known_extensions": False})
    duck.execute(f"LOAD '{next(packages.rglob(f'{benchmark}.duckdb_extension'))}'")
    duck.execute(f"CALL {'dbgen' if benchmark == 'tpch' else 'dsdgen'}(sf = {scale})")
    if benchmark == "tpcds":
        for table, (key, suffix) in TRIMMED.items():
            users = duck.execute(f"SELECT table_name, column_name FROM duckdb_columns() WHERE column_name LIKE '%{suffix}' "
                                 f"AND table_name <> '{table}'").fetchall()
            used = " UNION ".join(f"SELECT {column} FROM {user} WHERE {column} IS NOT NULL" for user, column in users)
            duck.execute(f"DELETE FROM {table} WHERE {key} NOT IN ({used})")
        duck.execute("DELETE FROM date_dim WHERE d_year NOT BETWEEN 1997 AND 2004")
        # Queries 16, 94 and 95 look for orders shipped from two warehouses, and small scales have only one.
        for table, prefix in (("catalog_sales", "cs"), ("web_sales", "ws")):
            duck.execute(f"UPDATE {table} SET {prefix}_warehouse_sk = 2 WHERE {prefix}_item_sk % 20 = 0")
    tables = {}
    for (table,) in duck.execute("SHOW TABLES").fetchall():
        tables[table] = [f"{name} {kind}" for name, kind, *_ in duck.execute(f"DESCRIBE {table}").fetchall()]
        duck.execute(f"COPY {table} TO '{folder / table}.csv' (HEADER false)")
    (folder / "tables.json").write_text(json.dumps(tables))
    (folder / "queries.json").write_text(json.dumps(duck.execute(f"FROM {benchmark}_queries()").fetchall()))
    return folder
