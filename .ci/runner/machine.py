"""Runs tests on this machine, and keeps what the failed ones leave."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

import report
from choice import Test, is_target
from report import Result

NEXTEST = ["cargo", "nextest"]
JUNIT = Path("target/nextest", os.environ.get("NEXTEST_PROFILE", "default"), "junit.xml")


class Machine:
    def __init__(self) -> None:
        metadata = json.loads(subprocess.check_output(["cargo", "metadata", "--no-deps", "--format-version=1"]))
        self.target = Path(metadata["target_directory"])
        self.failures = self.target / "tmp/failures"

    def tests(self) -> list[Test]:
        """Builds them."""
        listed = subprocess.run([*NEXTEST, "list", "--workspace", "--message-format=oneline"], stdout=subprocess.PIPE, text=True)
        if listed.returncode != 0:
            raise SystemExit("the tests do not build")
        return listed.stdout.splitlines()

    def run(self, tests: Sequence[Test], *, stops_at_failure: bool) -> list[Result]:
        """The results of those that have run. One target of make, or tests of cargo."""
        if is_target(tests[0]):
            [test], began = tests, time.monotonic()
            code = subprocess.call([*test.split(), "--no-print-directory"])
            return [Result(test, time.monotonic() - began, f"exit code {code}" if code else None)]
        JUNIT.unlink(missing_ok=True)
        for test in tests:
            self.put_aside(test)
        filters = ["-Ebinary_id(={}) & test(={})".format(*test.split()) for test in tests]
        stop = "--fail-fast" if stops_at_failure else "--no-fail-fast"
        code = subprocess.call([*NEXTEST, "run", "--workspace", "--cargo-quiet", stop, *filters])
        results = report.parse(JUNIT.read_text()) if JUNIT.exists() else []
        if not results or (code != 0 and not any(result.failure for result in results)):
            raise SystemExit(f"cargo-nextest has ended with {code}, and names no test that has failed")
        for result in results:
            self.clean_up(result)
        return results

    def folder(self, test: Test) -> Path:
        """`Logs` in wal/testing has the same."""
        return self.failures / test.split()[1]

    def logs(self, test: Test) -> list[str]:
        return [log.read_text(errors="replace") for log in self.folder(test).rglob("*log") if log.is_file()]

    def put_aside(self, test: Test) -> None:
        """The logs of an earlier failure stay, and do not count for this run."""
        folder = self.folder(test)
        if (folder / "output.txt").exists():
            folder.rename(tempfile.mkdtemp(prefix=f"{folder.name}.", dir=self.failures))

    def clean_up(self, result: Result) -> None:
        folder = self.folder(result.test)
        if not result.failure:
            if folder.is_dir() and not any(folder.iterdir()):
                folder.rmdir()
            return
        folder.mkdir(parents=True, exist_ok=True)
        (folder / "output.txt").write_text(result.output)
        # A test that was killed has left its servers running.
        for link in folder.glob("*.running"):
            scratch = link.resolve()
            for log in (log for depth in ("*log", "*/*log", "*/*/*log") for log in scratch.glob(depth) if log.is_file()):
                copy = link.with_suffix("") / log.relative_to(scratch)
                copy.parent.mkdir(parents=True, exist_ok=True)
                shutil.copyfile(log, copy)
            if (scratch / "c").is_dir():
                subprocess.call([self.target / "debug/synapsectl", "sandbox", "down", "--dir", scratch / "c"])
            # A server stops within a minute when its data directory is gone.
            shutil.rmtree(scratch, ignore_errors=True)
            link.unlink()


def paths_changed_since(commit: str) -> list[str] | None:
    """With those that are not committed. None if this clone lacks the commit."""
    differing = subprocess.run(["git", "diff", "-z", "--name-only", "--no-renames", commit, "--"], capture_output=True, text=True)
    if differing.returncode != 0:
        return None
    untracked = subprocess.check_output(["git", "ls-files", "-z", "--others", "--exclude-standard"], text=True)
    return (differing.stdout + untracked).split("\0")[:-1]


def head() -> str:
    return subprocess.check_output(["git", "rev-parse", "HEAD"], text=True).strip()
