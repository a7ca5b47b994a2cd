"""Fetches and starts the applications. Each gives a function that writes a step's name, and tells what it reads then."""

import base64
import json
import os
import select
import shutil
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import Any, NamedTuple

CLIENTS = Path(__file__).with_name("clients")
TIMEOUT_S = 600
MATRIX_PORT, GITEA_PORT = 8531, 8532
PYTHON = ["matrix-synapse==1.163.2", "psycopg2-binary==2.9.13", "procrastinate==3.10.0", "pgvector==0.5.1",
          "psycopg[binary]==3.3.11", "django==5.2.20", "sqlalchemy==2.1.11"]
Step = Callable[[str], str]


class Database(NamedTuple):
    port: int
    name: str
    role: str


Application = Callable[[Database, Path, Path], AbstractContextManager[Step]]


def call(*command: object, codes: tuple[int, ...] = (0,), **options: Any) -> str:
    words = [str(word) for word in command]
    done = subprocess.run(words, capture_output=True, text=True, check=False, **{"input": "", **options})
    if done.returncode not in codes or done.returncode and not done.stdout:
        raise OSError(f"failed: {' '.join(words)}\n{done.stdout}{done.stderr}")
    return str(done.stdout)


def until(what: str, attempt: Callable[[], object], process: subprocess.Popen[str] | None = None) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        try:
            attempt()
            return
        except OSError as error:
            if time.monotonic() > deadline or (process and process.poll() is not None):
                sys.exit(f"waited in vain until {what}: {error}")
            time.sleep(0.5)


def fetch(home: Path) -> None:
    mark, recipe = home / "fetched", Path(__file__).read_text()
    if mark.exists() and mark.read_text() == recipe:
        return
    call(sys.executable, "-m", "venv", home / "python")
    call(home / "python/bin/pip", "install", "--no-compile", *PYTHON)
    call("npm", "install", "--prefix", home, "typeorm@1.1.4", "pg@8.23.1", "pg-boss@10.3.3")
    call("micromamba", "create", "-y", "-p", home / "gitea", "-c", "conda-forge", "gitea=1.25.5")
    call("apt-get", "install", "-y", "--no-install-recommends", "ruby-activerecord", "ruby-pg", "libpostgresql-jdbc-java")
    mark.write_text(recipe)


@contextmanager
def started(folder: Path, command: list[Any], **options: Any) -> Iterator[subprocess.Popen[str]]:
    with (folder / "log").open("w") as log:
        process = subprocess.Popen(command, cwd=folder, stdin=subprocess.PIPE, stderr=log, text=True, **{"stdout": log, **options})
        try:
            yield process
        finally:
            process.kill()
            process.wait()


def client(*command: str) -> Application:
    """A program of clients/. It prints a line when it has installed, and one for each line that it reads."""

    @contextmanager
    def start(database: Database, home: Path, folder: Path) -> Iterator[Step]:
        environment = {"PATH": f"{home}/python/bin:{os.environ['PATH']}", "NODE_PATH": f"{home}/node_modules", "PGHOST": "127.0.0.1",
                       "PGPORT": str(database.port), "PGDATABASE": database.name, "PGUSER": database.role, "PYTHONUNBUFFERED": "1"}
        with started(folder, [*command[:-1], CLIENTS / command[-1]], env=environment, stdout=subprocess.PIPE) as process:

            def read() -> str:
                assert process.stdout
                line = process.stdout.readline() if select.select([process.stdout], [], [], TIMEOUT_S)[0] else ""
                return line.strip() or sys.exit(f"{command[-1]} does not answer:\n{(folder / 'log').read_text()[-3000:]}")

            def step(name: str) -> str:
                print(name, file=process.stdin, flush=True)
                return read()

            read()
            yield step

    return start


def http(port: int, method: str, path: str, authorization: str = "", body: object = None) -> Any:
    headers = {"Content-Type": "application/json"} | ({"Authorization": authorization} if authorization else {})
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", data, headers, method=method)
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=TIMEOUT_S) as answer:
        return json.load(answer)


@contextmanager
def matrix(database: Database, home: Path, folder: Path) -> Iterator[Step]:
    """A user's cursor is a position in a sequence, so a message with a lower one would never be shown."""
    (folder / "config.yaml").write_text(json.dumps({
        "server_name": "test", "report_stats": False, "signing_key_path": "key", "macaroon_secret_key": "test",
        "trusted_key_servers": [], "federation_domain_whitelist": [],
        "enable_registration": True, "enable_registration_without_verification": True,
        "listeners": [{"port": MATRIX_PORT, "bind_addresses": ["127.0.0.1"], "type": "http", "resources": [{"names": ["client"]}]}],
        "database": {"name": "psycopg2", "allow_unsafe_locale": True,
                     "args": {"host": "127.0.0.1", "port": database.port, "dbname": database.name, "user": database.role}}}))

    def api(method: str, path: str, user: str = "", body: object = None) -> Any:
        return http(MATRIX_PORT, method, f"/_matrix/client/v3/{path}", user and f"Bearer {user}", body)

    with started(folder, [home / "python/bin/synapse_homeserver", "-c", "config.yaml"]) as process:
        until(f"Matrix answers, see {folder}", lambda: api("GET", "login"), process)
        ann, bob = (api("POST", "register", body={"username": name, "password": "test", "auth": {"type": "m.login.dummy"}})["access_token"]
                    for name in ("ann", "bob"))
        room = api("POST", "createRoom", ann, {"preset": "public_chat"})["room_id"]
        api("POST", f"join/{room}", bob, {})
        cursors = [api("GET", "sync", bob)["next_batch"]]

        def step(name: str) -> str:
            api("PUT", f"rooms/{room}/send/m.room.message/{name}", ann, {"msgtype": "m.text", "body": name})
            news = api("GET", f"sync?since={cursors[-1]}", bob)
            cursors.append(news["next_batch"])
            rooms = news.get("rooms", {}).get("join", {}).values()
            return " ".join(event["content"].get("body", "") for joined in rooms for event in joined["timeline"]["events"])

        yield step
        if "back-to-back background update failures" in (folder / "log").read_text():
            sys.exit(f"Matrix has given up its background updates; see {folder}")


@contextmanager
def gitea(database: Database, home: Path, folder: Path) -> Iterator[Step]:
    (folder / "app.ini").write_text(
        f"[server]\nHTTP_ADDR = 127.0.0.1\nHTTP_PORT = {GITEA_PORT}\nDISABLE_SSH = true\nOFFLINE_MODE = true\n"
        f"[database]\nDB_TYPE = postgres\nHOST = 127.0.0.1:{database.port}\nNAME = {database.name}\nUSER = {database.role}\n"
        f"SCHEMA = {database.role}\n[security]\nINSTALL_LOCK = true\n[cron.update_checker]\nENABLED = false\n")
    options: dict[str, Any] = {"env": {"PATH": f"{home}/gitea/bin:/usr/bin:/bin", "HOME": str(folder)}}
    # It refuses to run as root.
    if os.geteuid() == 0:
        options["user"] = "nobody"
        for path in (folder, folder / "app.ini"):
            shutil.chown(path, "nobody")
    command = [home / "gitea/bin/gitea", "--work-path", folder, "--config", folder / "app.ini"]
    call(*command, "migrate", **options)
    call(*command, "admin", "user", "create", "--username=ann", "--password=a-long-password", "--email=ann@example.org", **options)

    def api(method: str, path: str, body: object = None) -> Any:
        return http(GITEA_PORT, method, f"/api/v1/{path}", "Basic " + base64.b64encode(b"ann:a-long-password").decode(), body)

    def step(name: str) -> str:
        if name == "migrated":
            # Its migrations from this one on can be repeated.
            call("psql", "-h", "127.0.0.1", "-p", database.port, database.name, database.role, "-c", "UPDATE version SET version = 314")
            call(*command, "migrate", **options)
        api("POST", "user/repos", {"name": name})
        label = api("POST", f"repos/ann/{name}/labels", {"name": name, "color": "#00aabb"})
        api("POST", f"repos/ann/{name}/issues", {"title": "labelled", "labels": [label["id"]]})
        api("PATCH", f"repos/ann/{name}/issues/1", {"state": "closed"})
        number = api("POST", "repos/ann/installed/issues", {"title": name})["number"]
        api("POST", f"repos/ann/installed/issues/{number}/comments", {"body": name})
        repositories = api("GET", "repos/search?sort=id&order=asc&limit=50")["data"]
        closed = api("GET", "repos/issues/search?state=closed&limit=50")
        return " ".join([f"#{number}", *(f"{it['name']}/{it['open_issues_count']}" for it in repositories),
                         *sorted(it["labels"][-1]["name"] for it in closed),
                         *sorted(it["body"] for it in api("GET", "repos/ann/installed/issues/comments?limit=50"))])

    with started(folder, [*command, "web"], **options) as process:
        until(f"Gitea answers, see {folder}", lambda: api("GET", "version"), process)
        yield step


APPLICATIONS: dict[str, Application] = {
    "matrix": matrix,
    "gitea": gitea,
    "typeorm": client("node", "migrations.js"),
    "procrastinate": client("python", "jobs.py"),
    "rails": client("ruby", "posts.rb"),
    "jdbc": client("java", "-cp", "/usr/share/java/postgresql.jar", "Documents.java"),
    "pgvector": client("python", "neighbours.py"),
    "django": client("python", "users.py"),
}
