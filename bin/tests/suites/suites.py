"""The suites: how each is fetched and run, and which of its tests are left out."""

import json
import os
import re
import shutil
from pathlib import Path
from typing import NamedTuple
from xml.etree import ElementTree

from fetch import call, debian_packages, debian_source, patch, pypi

SERVER = Path("/usr/lib/postgresql/15/bin")
DATABASE = "regression"
TEST_SECONDS = 15


class Result(NamedTuple):
    outcome: str
    output: str


class Suite:
    """`fetch(home)` fills an empty directory. `run(home, env)` yields each test's name and result."""

    setup = "CREATE EXTENSION hstore; CREATE EXTENSION ltree; CREATE EXTENSION citext"
    compares_output = False


def alone(*command, skipped=None, **options):
    """Runs a test in a process of its own, so that a hang or a crash costs no other test."""
    done = call("timeout", "--verbose", "--kill-after=2", TEST_SECONDS, *command, check=False, **options)
    outcome = "failed" if done.returncode else "skipped" if skipped and skipped in done.stdout else "passed"
    return Result(outcome, done.stdout)


def pytest(home, env, left_out, *arguments):
    report = home / "report.xml"
    report.unlink(missing_ok=True)
    call("timeout", 600, home / "venv/bin/pytest", *arguments or ["tests"], f"--timeout={TEST_SECONDS}", "--tb=native", f"--junitxml={report}",
         "-k", f"not ({' or '.join(left_out)})", cwd=home, env=env, check=False)
    for case in ElementTree.parse(report).iterfind(".//testcase[@classname]") if report.exists() else ():
        failures = [part.text or "" for part in case if part.tag in ("failure", "error")]
        outcome = "failed" if failures else "passed" if case.find("skipped") is None else "skipped"
        yield f"{case.get('classname').removeprefix('tests.')}.{case.get('name')}", Result(outcome, "\n".join(failures))


class Postgres(Suite):
    """A test is a file. SynapseDB's publication and event triggers change some outputs even directly, so outputs are compared."""

    compares_output = True
    setup = "; ".join(f"ALTER DATABASE {DATABASE} SET lc_{kind} = 'C'" for kind in ("messages", "monetary", "numeric", "time"))
    FILES = "source/src/test/regress"
    # A schema change takes about 25 ms. alter_table has 1,200 of them, and all files together 14,000.
    FILE_SECONDS, RUN_SECONDS = 120, 1800
    LEFT_OUT = [
        "subscription",  # It has the server dial the machine's default socket.
        "prepared_xacts",  # It changes the schema while a prepared transaction has the DDL lock, and so waits for itself.
    ]

    def fetch(self, home):
        debian_source(home, "bookworm", "postgresql-15")
        debian_packages(home, "bookworm", "postgresql-server-dev-15")
        for source in (self.FILES + "/regress.c", "source/contrib/spi/autoinc.c", "source/contrib/spi/refint.c"):
            call("gcc", "-shared", "-fPIC", "-D_GNU_SOURCE", "-DREFINT_VERBOSE", "-Iroot/usr/include/postgresql/15/server",
                 source, "-o", f"{Path(source).stem}.so", cwd=home)

    def run(self, home, env):
        files, results = home / self.FILES, home / "results"
        shutil.rmtree(results, ignore_errors=True)
        results.mkdir()
        if os.geteuid() == 0:
            shutil.chown(results, "postgres")  # The server writes here with COPY.
        scheduled = " ".join(re.findall(r"^test: (.*)", (files / "parallel_schedule").read_text(), re.M)).split()
        done = call("timeout", self.RUN_SECONDS, SERVER.parent / "lib/pgxs/src/test/regress/pg_regress", "--use-existing",
                    f"--dbname={DATABASE}", f"--bindir={SERVER}", f"--inputdir={files}", f"--dlpath={home}",
                    f"--launcher=timeout {self.FILE_SECONDS}", *(test for test in scheduled if test not in self.LEFT_OUT),
                    cwd=home, env=env, check=False)
        for test, word in re.findall(r"^test (\S+) +\.\.\. (\w+)", done.stdout, re.M):
            yield test, Result("passed" if word == "ok" else "failed", (results / f"{test}.out").read_text(errors="replace"))


class Psycopg2(Suite):
    LEFT_OUT = ["test_replication", "PasswordLeakTestCase"]  # They need other servers.

    def fetch(self, home):
        pypi(home, "psycopg2", "psycopg2-binary", "2.9.13")
        (home / "source/tests").rename(home / "tests")

    def run(self, home, env):
        # FAST skips the tests that are marked as slow. `test_suite` is no test: it collects them for unittest.
        return pytest(home, env | {"PSYCOPG2_TESTDB": DATABASE, "PSYCOPG2_TEST_FAST": "1"}, [*self.LEFT_OUT, "test_suite"])


class Psycopg3(Suite):
    """Its source distribution has no tests, so SQLAlchemy's drive it. Each statement is prepared, and `executemany` is a pipeline."""

    setup = Suite.setup + "; CREATE EXTENSION btree_gist; CREATE SCHEMA test_schema; CREATE SCHEMA test_schema_2"
    FILES = ["dialect/test_suite.py", "dialect/postgresql/test_query.py", "dialect/postgresql/test_on_conflict.py",
             "engine/test_transaction.py"]
    LEFT_OUT = ["ComponentReflectionTest"]  # They are slow, and read the catalogue only.

    def fetch(self, home):
        pypi(home, "sqlalchemy", "sqlalchemy", "2.0.44", "psycopg[binary]==3.3.*")
        for name in "test", "lib", "setup.cfg", "pyproject.toml":
            (home / "source" / name).rename(home / name)
        with (home / "test/conftest.py").open("a") as plugin:
            plugin.write("import psycopg\npsycopg.Connection.connect.__kwdefaults__['prepare_threshold'] = 0\n")

    def run(self, home, env):
        address = "--dburi=postgresql+psycopg://{PGUSER}@{PGHOST}:{PGPORT}/{PGDATABASE}".format_map(env)
        return pytest(home, env, self.LEFT_OUT, address, *(f"test/{name}" for name in self.FILES))


class Asyncpg(Suite):
    setup = ""
    LEFT_OUT = [
        "test__sourcecode", "test_record",  # They say nothing about the protocol.
        "test_adversity", "test_connect.py", "HotStandby",  # They start servers of their own, or dial other addresses.
    ]

    def fetch(self, home):
        pypi(home, "asyncpg", "asyncpg", "0.30.0")
        (home / "source/tests").rename(home / "tests")
        for path in home.glob("tests/test_*.py"):
            path.write_text(path.read_text().replace("database='postgres'", f"database='{DATABASE}'"))

    def run(self, home, env):
        return pytest(home, env | {"PGINSTALLATION": str(SERVER)}, self.LEFT_OUT)


class Pgx(Suite):
    """A test is a top-level function with its subtests."""

    setup = Suite.setup + "; CREATE DOMAIN uint64 AS numeric(20, 0)"
    SOURCE = "root/usr/share/gocode/src/github.com/jackc/pgx/v5"
    PACKAGES = {"pgx": ".", "pgconn": "pgconn", "pgtype": "pgtype", "pgxpool": "pgxpool", "stdlib": "stdlib"}
    DEBIAN = """github-jackc-pgx-v5 github-jackc-pgpassfile github-jackc-pgservicefile github-jackc-puddle-v2 golang-x-sync
    golang-x-text github-stretchr-testify github-davecgh-go-spew github-pmezard-go-difflib gopkg-yaml.v3""".split()
    LEFT_OUT = re.compile(
        "Stress|Fuzz|NotifyWhileBusy"  # They are slow.
        "|OAuth|ConnectionRefused|WithFallback|ResolveFailure|TraceConnect"  # They dial other addresses.
    )

    def fetch(self, home):
        debian_packages(home, "forky", *(f"golang-{name}-dev" for name in self.DEBIAN))
        env = os.environ | {"GO111MODULE": "off", "GOPATH": str(home / "root/usr/share/gocode"), "CGO_ENABLED": "0"}
        for name, folder in self.PACKAGES.items():
            call("go", "test", "-c", "-vet=off", "-o", home / name, cwd=home / self.SOURCE / folder, env=env)

    def run(self, home, env):
        address = "host={PGHOST} port={PGPORT} user={PGUSER} dbname={PGDATABASE}".format_map(env)
        env = env | {f"PGX_TEST_{name}": address for name in ("DATABASE", "TCP_CONN_STRING", "PGBOUNCER_CONN_STRING")}
        for name, folder in self.PACKAGES.items():
            for test in call(home / name, "-test.list=^Test", env=env).stdout.split():
                if not self.LEFT_OUT.search(test):
                    yield f"{name}.{test}", alone(home / name, "-test.v", f"-test.run=^{test}$", "-test.skip=/^Stress",
                                                  skipped=f"--- SKIP: {test} ", cwd=home / self.SOURCE / folder, env=env)


class NodePostgres(Suite):
    """A test is a file, which stops at its first failure."""

    LEFT_OUT = re.compile(
        "connection-timeout|network-partition|configuration|2079|2627|3174"  # They use a mock server or none.
        "|ssl|tls|scram|native|2085"  # They need TLS, passwords or the native binding.
    )
    CASES_LEFT_OUT = "invalid (port|host|connection)"  # They dial other addresses.

    def fetch(self, home):
        debian_source(home, "forky", "node-postgres")
        (home / "source/packages/pg").rename(home / "pg")
        version = json.loads((home / "pg/package.json").read_text())["version"]
        call("npm", "install", "--prefix", home, "--ignore-scripts", "--no-audit", f"pg@{version}", "async@2.6.4", "bluebird@3.7.2",
             "co@4.6.0", "pg-copy-streams@0.3.0")
        patch(home / "pg/test/suite.js", "if (!test.action)", f"if (!test.action || /{self.CASES_LEFT_OUT}/.test(test.name))")

    def run(self, home, env):
        call("timeout", TEST_SECONDS, "node", home / "pg/script/create-test-tables.js", env=env)
        tests = home / "pg/test/integration"
        for test in sorted(str(path.relative_to(tests)) for path in tests.rglob("*-tests.js")):
            if not self.LEFT_OUT.search(test):
                yield test, alone("node", tests / test, cwd=home / "pg", env=env | {"PGTESTNOSSL": "1"})


class TokioPostgres(Suite):
    setup = Suite.setup + "; CREATE USER pass_user"
    LEFT_OUT = re.compile(
        "^parse::"  # They use no server.
        "|_password_"  # The sandbox trusts every role.
        "|unix_socket|multiple_hosts"  # They dial other addresses.
    )

    def fetch(self, home):
        call("cargo", "init", "--lib", "--vcs=none", "--name=suite", cwd=home)
        call("cargo", "add", "tokio-postgres@=0.7.18", "postgres-types", "bytes", "futures-channel", "futures-util",
             "pin-project-lite", "tokio", "--features=tokio/full,futures-util/sink,futures-channel/sink", cwd=home)
        call("cargo", "vendor", cwd=home)

    def build(self, home, port):
        """The tests have their port and database in the source."""
        tests = shutil.copytree(home / "vendor/tokio-postgres/tests", home / "tests", dirs_exist_ok=True)
        for path in (tests / "test/main.rs", tests / "test/runtime.rs"):
            patch(path, "5433", port)
            patch(path, "dbname=postgres", f"dbname={DATABASE}")
        patch(tests / "test/runtime.rs", "user=postgres", f"user=postgres dbname={DATABASE}")
        patch(tests / "test/main.rs", "s.parse::<Config>()", f'format!("{{s}} dbname={DATABASE}").parse::<Config>()')
        patch(tests / "test/main.rs", '#[cfg(feature = "runtime")]', "")
        built = call("cargo", "test", "--no-run", "--test=test", "--target-dir=target", "--message-format=json", cwd=home)
        return re.search(r'"executable":"([^"]+)"', built.stdout)[1]

    def run(self, home, env):
        program = self.build(home, env["PGPORT"])
        for test in re.findall(r"^(\S+): test$", call(program, "--list").stdout, re.M):
            if not self.LEFT_OUT.search(test):
                yield test, alone(program, "--exact", test, skipped=" 1 ignored", env=env)


SUITES = {"postgres": Postgres(), "psycopg2": Psycopg2(), "psycopg3": Psycopg3(), "asyncpg": Asyncpg(), "pgx": Pgx(),
          "node-postgres": NodePostgres(), "tokio-postgres": TokioPostgres()}
