"""Runs other projects' test suites directly and through the endpoint, and lists each test that does not come out equal.

usage: run.py SYNAPSECTL [SUITE ...]

Each suite runs on three fresh clusters: directly, with session pooling and with transaction pooling. A test that differs from the
direct run must have its reason in differences.tsv. The suites are fetched into $SYNAPSE_SUITES_DIR, or else a temporary directory.
Its reports/ has the logs and the output of each test that differs.

It needs Debian 12 with PostgreSQL 15, gcc, Go 1.25 or later, npm and cargo, and the ports 8400 to 8404.
"""

import difflib
import os
import shutil
import sys
import tempfile
from contextlib import contextmanager
from fnmatch import fnmatchcase
from pathlib import Path

from fetch import call
from suites import DATABASE, SERVER, SUITES, Result

DIRECT_PORT, ENDPOINT_PORT = 8400, 8403
ABSENT = Result("absent", "")


def fetched(suite, home):
    if not (home / "fetched").exists():
        shutil.rmtree(home, ignore_errors=True)
        home.mkdir()
        suite.fetch(home)
        (home / "fetched").touch()
    return home


@contextmanager
def cluster(synapsectl, work, mode, reports):
    sandbox = work / "cluster"
    pool = "session" if mode == "direct" else mode
    call(synapsectl, "sandbox", "up", "--trust", "--dir", sandbox, "--nodes", 1, "--base-port", DIRECT_PORT, "--database", DATABASE,
         "--pg-bin", SERVER, "--endpoint", f'pool = "{pool}", pool-size = 60, failover-after = "1m"')
    try:
        yield
    finally:
        for log in sandbox.glob("n1/*.log"):
            shutil.copy(log, reports / f"{mode}.{log.name}")
        call(synapsectl, "sandbox", "down", "--dir", sandbox)


def environment(port):
    """The caller's own settings could lead a test to another server."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith(("PG", "PSYCOPG", "SCRAM_TEST"))}
    return kept | {"PGHOST": "127.0.0.1", "PGPORT": str(port), "PGUSER": "postgres", "PGDATABASE": DATABASE}


def listed(name, mode):
    rows = [line.split("\t") for line in Path(__file__).with_name("differences.tsv").read_text().splitlines()[1:]]
    return [glob for suite, modes, glob, _reason in rows if suite == name and modes in (mode, "both")]


def differences(suite, direct, results):
    for test in sorted(direct | results):
        before, after = direct.get(test, ABSENT), results.get(test, ABSENT)
        if before.outcome != after.outcome or (suite.compares_output and before.output != after.output):
            lines = difflib.unified_diff(before.output.splitlines(), after.output.splitlines(), lineterm="")
            yield test, "\n".join([f"=== {test}: {before.outcome}, then {after.outcome}", *lines, ""])


def judge(name, mode, direct, results, reports):
    """Prints the figures of a run, and returns what is wrong with it."""
    differing = dict(differences(SUITES[name], direct, results))
    failed = (f"=== {test}\n{result.output}\n" for test, result in results.items() if result.outcome == "failed")
    (reports / f"{mode}.txt").write_text("".join(failed if mode == "direct" else differing.values()))
    ran = sum(result.outcome != "skipped" for result in results.values())
    passing = sum(result.outcome == "passed" for result in direct.values())
    print(f"{name:15} {mode:12} {ran:5} run {passing:5} pass directly {len(differing):4} differ", flush=True)
    globs = listed(name, mode)
    problems = [f"not listed: {test}" for test in differing if not any(fnmatchcase(test, glob) for glob in globs)]
    if not ran or not passing:
        problems.append("no test ran, or none passed directly")
    if b"panicked" in (reports / f"{mode}.synapsed.log").read_bytes():
        problems.append("synapsed panicked")
    return problems


def check(synapsectl, work, name):
    suite, reports, results, problems = SUITES[name], work / "reports" / name, {}, []
    home = fetched(suite, work / name)
    reports.mkdir(parents=True, exist_ok=True)
    for mode in ("direct", "session", "transaction"):
        with cluster(synapsectl, work, mode, reports):
            call(SERVER / "psql", "-Xc", suite.setup, env=environment(DIRECT_PORT))
            results[mode] = dict(suite.run(home, environment(DIRECT_PORT if mode == "direct" else ENDPOINT_PORT)))
        for problem in judge(name, mode, results["direct"], results[mode], reports):
            print(f"  {problem}", flush=True)
            problems.append(problem)
    return not problems


def main(synapsectl=None, *names):
    if not synapsectl or set(names) - set(SUITES):
        sys.exit(f"{__doc__}\nsuites: {' '.join(SUITES)}")
    if not (work := os.environ.get("SYNAPSE_SUITES_DIR")):
        work = tempfile.mkdtemp(prefix="synapse-suites-")
        os.chmod(work, 0o755)  # Under root, the server runs as another user.
    work = Path(work).resolve()
    work.mkdir(parents=True, exist_ok=True)
    good = [check(synapsectl, work, name) for name in names or SUITES]
    print(f"reports: {work / 'reports'}")
    sys.exit(0 if all(good) else 1)


if __name__ == "__main__":
    main(*sys.argv[1:])
