"""Shards public schemas as `table shard` proposes, over two cells. No definition may change, and no key be left to each cell.

usage: schemas.py SYNAPSECTL [NAME ...]

The schemas are those of Debian's packages. It needs the ports 8600 to 8612.
"""

import sys
import tempfile
from pathlib import Path

from programs import call
from sharded import BASE_PORT, Cluster

# The package, its file below /usr/share, and the column of the tenant.
SCHEMAS = {
    "powerdns": ("pdns-backend-pgsql", "pdns-backend-pgsql/schema/schema.pgsql.sql", "domain_id"),
    "roundcube": ("roundcube-core", "roundcube/SQL/postgres.initial.sql", "user_id"),
    "ttrss": ("tt-rss", "tt-rss/schema/ttrss_schema_pgsql.sql", "owner_uid"),
    "ejabberd": ("ejabberd", "ejabberd/sql/pg.new.sql", "server_host"),
    "icinga": ("icinga2-ido-pgsql", "icinga2-ido-pgsql/schema/pgsql.sql", "instance_id"),
    "bacula": ("bacula-director-pgsql", "dbconfig-common/data/bacula-director-pgsql/install/pgsql", "clientid"),
}
KINDS = "SELECT count(*), count(*) FILTER (WHERE per_cell) FROM synapse.table_kinds WHERE kind = 'sharded'"


def definitions(cluster: Cluster) -> list[str]:
    dump = call(cluster.servers / "pg_dump", "--schema-only", f"postgresql://postgres@127.0.0.1:{BASE_PORT}/app")
    # Each dump has another key for psql. A default like nextval('name'::text) now depends on its sequence, which changes the order.
    return sorted(part.strip() for part in dump.split("\n\n") if not part.strip().startswith("\\"))


def passes(synapsectl: str, name: str, folder: Path) -> bool:
    package, file, key = SCHEMAS[name]
    call("apt-get", "download", package, cwd=folder)
    call("dpkg", "--extract", next(folder.glob(f"{package}_*.deb")), folder / name)
    lines = (folder / name / "usr/share" / file).read_text().splitlines()
    # One transaction is much faster.
    script = "\n".join(line for line in lines if line.strip().lower() not in ("begin;", "commit;"))
    cluster = Cluster(synapsectl, folder / "cells")
    cluster.sandbox("up", "--trust", "--base-port", BASE_PORT, "--cells", 2, "--nodes", 1, "--pg-bin", cluster.servers)
    try:
        cluster.sql(f"CREATE ROLE synapse_trusted; CREATE USER {name} IN ROLE synapse_trusted; CREATE SCHEMA AUTHORIZATION {name}")
        cluster.sql(f"BEGIN;\n{script}\n;COMMIT", role=name)
        before = definitions(cluster)
        cluster.shard(name, key)
        cluster.control("shard", "move", "0-31", "--to", "b", "--confirm")
        cluster.control("cell", "verify")
        sharded, per_cell = map(int, cluster.sql(KINDS).split("|"))
        is_same = definitions(cluster) == before
    finally:
        cluster.sandbox("down")
    print(f"{name}: {sharded} sharded, {per_cell} with keys of each cell, {'the same' if is_same else 'OTHER'} definitions", flush=True)
    return sharded > 0 and per_cell == 0 and is_same


if __name__ == "__main__":
    if len(sys.argv) < 2 or set(sys.argv[2:]) - set(SCHEMAS):
        sys.exit(__doc__)
    with tempfile.TemporaryDirectory() as scratch:
        Path(scratch).chmod(0o755)
        outcomes = [passes(sys.argv[1], name, Path(scratch)) for name in sys.argv[2:] or SCHEMAS]
    sys.exit(0 if all(outcomes) else 1)
