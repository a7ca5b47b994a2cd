"""Reads how tests have ended from the JUnit report of cargo-nextest."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass
from xml.etree import ElementTree

from choice import Test

# The first line of a panic's message, in a test or in a daemon.
PANIC = re.compile(r"panicked at \S+:\n(.*)")
# See `out_of_time` in wal/testing.
OUT_OF_TIME = "out of time:"
# Tests end servers too, but only by SIGQUIT, SIGKILL and SIGTERM.
CRASH = re.compile(r"panicked at |fatal runtime error|memory allocation of |PANIC: |terminated by signal (?!(3|9|15)\b)")


@dataclass(frozen=True)
class Result:
    test: Test
    seconds: float
    # As nextest says it: "test timeout", "test failure with exit code 101". None if the test has passed.
    failure: str | None = None
    output: str = ""

    def only_ran_out_of_time(self, logs: Iterable[str]) -> bool:
        """False if anything else went wrong: in the test, or in the servers and daemons that wrote these logs."""
        panics = PANIC.findall(self.output)
        has_panicked = self.failure == "test failure with exit code 101" and bool(panics) and "\nError: " not in self.output
        is_late = (self.failure == "test timeout" or has_panicked) and all(it.startswith(OUT_OF_TIME) for it in panics)
        return is_late and not any(map(CRASH.search, logs))


def parse(junit: str) -> list[Result]:
    results = []
    for case in ElementTree.fromstring(junit).iter("testcase"):
        failures = [part.get("type", part.tag) for part in case if part.tag in ("failure", "error")]
        output = "".join(part.text or "" for part in case if part.tag in ("system-out", "system-err"))
        test = f"{case.get('classname')} {case.get('name')}"
        results.append(Result(test, float(case.get("time", 0)), failures[0] if failures else None, output))
    return results
