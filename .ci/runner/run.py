"""What a failure leads to."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Protocol

from choice import Test
from report import Result


class Host(Protocol):
    def run(self, tests: Sequence[Test], *, stops_at_failure: bool) -> list[Result]: ...

    def logs(self, test: Test) -> list[str]: ...

    def folder(self, test: Test) -> Path: ...


class Run:
    """The results of one command."""

    def __init__(self, host: Host) -> None:
        self.host = host
        self.passed: dict[Test, float] = {}
        self.failed: list[Test] = []
        # They ran out of time, and passed alone.
        self.repeated: list[Test] = []

    def once(self, tests: Sequence[Test]) -> None:
        """Runs all of them, and repeats none."""
        for result in self.host.run(tests, stops_at_failure=False):
            self.count(result)

    def until_wrong(self, tests: Sequence[Test]) -> None:
        """Stops at the first wrong result. A test that only ran out of time runs once more, alone."""
        while not self.failed and (waiting := [test for test in tests if test not in self.passed]):
            late = []
            for result in self.host.run(waiting, stops_at_failure=True):
                if result.failure and result.only_ran_out_of_time(self.host.logs(result.test)):
                    late.append(result.test)
                else:
                    self.count(result)
            for test in late:
                if self.failed:
                    self.failed.append(test)
                    continue
                print(f"ran out of time, and runs once more alone: {test}", flush=True)
                self.once([test])
                self.repeated += [test] if test in self.passed else []

    def count(self, result: Result) -> None:
        if result.failure:
            self.failed.append(result.test)
        else:
            self.passed[result.test] = result.seconds

    def summary(self) -> str:
        def logs(test: Test) -> str:
            folder = self.host.folder(test)
            return "" if test.startswith("make ") else f"\n    its logs: {folder}*"

        lines = [f"RAN OUT OF TIME, and passed alone: {test}{logs(test)}" for test in self.repeated]
        lines += [f"FAILED: {test}{logs(test)}" for test in self.failed]
        ran = len(self.passed) + len(self.failed)
        return "\n".join([*lines, f"{ran} tests run: {len(self.passed)} passed, {len(self.failed)} failed"])
