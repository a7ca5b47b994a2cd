"""Eight sessions of psycopg, each with libpq's pipeline mode and prepared statements, share a small pool."""

import sys
from concurrent.futures import ThreadPoolExecutor

import psycopg


def work(n):
    with psycopg.connect(sys.argv[1], prepare_threshold=0, autocommit=n % 2 == 0) as session:
        session.prepared_max = 2
        session.execute("SELECT set_config(%s, %s, false)", ["app.n", str(n)])
        session.commit()
        insert = "INSERT INTO t VALUES (%s, current_setting('app.n')::int)"
        for first in range(n * 10_000, n * 10_000 + 500, 100):
            with session.pipeline(), session.transaction():
                session.cursor().executemany(insert, [[key] for key in range(first, first + 100)])
            try:
                with session.pipeline(), session.transaction():
                    session.cursor().executemany(insert, [[-1 - first], [first], [-2 - first]])
            except psycopg.errors.UniqueViolation:
                continue
            raise AssertionError("a duplicate was taken")
        with session.transaction(), session.cursor("own", binary=True) as rows:
            return len(rows.execute("SELECT id FROM t WHERE v = %s", [n]).fetchall())


print(set(ThreadPoolExecutor(8).map(work, range(8))))
