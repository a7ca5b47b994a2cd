"""Runs the tests of `make test`, of the gate or of `make test-all`. docs/internals/testing.md describes them."""

from __future__ import annotations

import argparse
import sys
import time
from collections import Counter
from pathlib import Path

import choice
from choice import Test
from machine import Machine, head, paths_changed_since
from run import Run

CORE = Path(".config/test-core")
AREAS = Path(".config/test-areas")
TIMES = Path(".config/test-times")
# The tests that cargo does not know.
TARGETS = ["make test-runner", "make test-demo", "make upgrade", "make test-queries", "make test-install"]


def batches(tests: list[Test]) -> list[list[Test]]:
    """All tests of cargo together, and then each target."""
    return [[test for test in tests if not choice.is_target(test)]] + [[test] for test in tests if choice.is_target(test)]


def core(run: Run, tests: list[Test]) -> None:
    for batch in batches(choice.core(CORE.read_text(), tests)):
        run.until_wrong(batch)


def changed(run: Run, tests: list[Test], seconds: float, is_plan: bool) -> None:
    deadline = time.monotonic() + seconds
    commit, times = choice.parse_times(TIMES.read_text())
    paths, done = paths_changed_since(commit), set(choice.core(CORE.read_text(), tests))
    areas = choice.parse_areas(AREAS.read_text())
    waiting = choice.changed(["*"] if paths is None else paths, areas, tests, times)
    waiting = [test for test in waiting if test not in done]
    why = "this clone lacks" if paths is None else f"{len(paths)} files have changed since"
    print(f"{why} {commit:.8}, at which all tests have passed; that concerns {len(waiting)} further tests", flush=True)
    if is_plan:
        print("".join(f"{times.get(test, 0):5.0f} s  {test}\n" for test in waiting), end="")
        return
    while not run.failed and (batch := choice.next_batch(waiting, times, deadline - time.monotonic())):
        run.until_wrong(batch)
        waiting = [test for test in waiting if test not in batch]
    if waiting and not run.failed:
        print(f"no time is left for {len(waiting)} of them, which `make test-all` runs:")
        for place, count in sorted(Counter(test if choice.is_target(test) else test.split()[0] for test in waiting).items()):
            print(f"{count:5}  {place}")


def everything(run: Run, tests: list[Test]) -> None:
    # A stale table would stop the next gate.
    choice.core(CORE.read_text(), tests)
    choice.changed([], choice.parse_areas(AREAS.read_text()), tests, {})
    commit = head()
    is_committed = set(paths_changed_since(commit) or []) <= {str(TIMES)}
    for batch in batches(tests):
        run.once(batch)
    if not run.failed and not is_committed:
        print(f"{TIMES} stays as it is, because the tests have run with changes that were not committed")
    elif not run.failed:
        TIMES.write_text(choice.format_times(commit, run.passed))
        print(f"{TIMES} has the new times. Commit it: the gate tests what changes from here on")


def main() -> None:
    parser = argparse.ArgumentParser(prog="python3 .ci/runner", description=__doc__)
    parser.add_argument("tests", choices=["core", "changed", "all"])
    parser.add_argument("--seconds", type=float, default=float("inf"), help="changed: begin no test that would end later")
    parser.add_argument("--plan", action="store_true", help="changed: only list the tests, in their order")
    options = parser.parse_args()
    machine = Machine()
    run, tests, began = Run(machine), machine.tests() + TARGETS, time.monotonic()
    try:
        if options.tests == "core":
            core(run, tests)
        elif options.tests == "changed":
            changed(run, tests, options.seconds, options.plan)
        else:
            everything(run, tests)
    except choice.Stale as stale:
        sys.exit(f"{stale}; hint: correct {CORE} or {AREAS}")
    if not options.plan:
        print(f"{run.summary()}, in {time.monotonic() - began:.0f} s")
    sys.exit(1 if run.failed else 0)


if __name__ == "__main__":
    main()
