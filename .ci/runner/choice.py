"""Which tests run, and in which order. Nothing here reads a file or a clock."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase

# A test is named by its program and its path there: "synapse-bin::endpoint cells::a_test". "make TARGET" is one too.
Test = str
# Seconds.
Times = Mapping[Test, float]

# So many tests run at a time: `test-threads` in .config/nextest.toml.
THREADS = 3
# The clock is read after each batch, so a slow machine overruns its deadline by a small multiple of this.
BATCH_SECONDS = 120.0


class Stale(Exception):
    """A table names a test that does not exist."""


@dataclass(frozen=True)
class Area:
    """The tests that a change of some paths can break."""

    paths: Sequence[str]
    tests: Sequence[str]


def lines(text: str) -> Iterator[str]:
    """The lines of a table, without comments and empty ones."""
    return (line for line in text.splitlines() if line.strip() and not line.lstrip().startswith("#"))


def matching(pattern: str, tests: Iterable[Test]) -> list[Test]:
    found = [test for test in tests if fnmatchcase(test, pattern)]
    if not found:
        raise Stale(f"no test matches {pattern!r}")
    return found


def core(table: str, tests: Sequence[Test]) -> list[Test]:
    """Each line of the table adds tests with `+`, or takes them away with `-`."""
    chosen: set[Test] = set()
    for line in lines(table):
        sign, pattern = line.split(maxsplit=1)
        {"+": chosen.update, "-": chosen.difference_update}[sign](matching(pattern, tests))
    return sorted(chosen)


def parse_areas(table: str) -> list[Area]:
    """An area is a line of paths, and the indented lines of tests below it."""
    areas: list[tuple[list[str], list[str]]] = []
    for line in lines(table):
        if line.startswith(" "):
            areas[-1][1].append(line.strip())
        else:
            areas.append((line.split(), []))
    return [Area(paths, tests) for paths, tests in areas]


def own_tests(path: str, tests: Iterable[Test]) -> list[Test]:
    """The tests that stand in a file of `tests/`, or whose data it holds: those of the module with its name."""
    found = re.fullmatch(r"(.+?)/tests/([\w/]+?)(/main|/mod)?\.\w+", path)
    if not found:
        return []
    program, *modules = found[2].split("/")
    start = f"synapse-{found[1].replace('/', '-')}::{program} " + "".join(f"{module}::" for module in modules)
    return [test for test in tests if test.startswith(start)]


def changed(paths: Sequence[str], areas: Sequence[Area], tests: Sequence[Test], times: Times) -> list[Test]:
    """The tests that these paths can break. The gate may not get to the last, so the order is that of suspicion:
    tests that have never passed, those of changed test files, and then the areas from the narrowest to the widest.
    """
    members = [[test for pattern in area.tests for test in matching(pattern, tests)] for area in areas]
    hit = {index for path in paths for index in areas_of(path, areas)}
    groups = sorted((members[index] for index in hit), key=lambda group: sum(times.get(test, 0) for test in group))
    new = [test for test in tests if test not in times]
    own = [test for path in paths for test in own_tests(path, tests)]
    order = (sorted(group, key=lambda test: (times.get(test, 0), test)) for group in [new, own, *groups])
    return list(dict.fromkeys(test for group in order for test in group))


def areas_of(path: str, areas: Sequence[Area]) -> list[int]:
    """The last area is for the paths that no other has."""
    *named, _ = areas
    found = [index for index, area in enumerate(named) if any(fnmatchcase(path, it) for it in area.paths)]
    return found or [len(named)]


def next_batch(waiting: Sequence[Test], times: Times, seconds_left: float) -> list[Test]:
    """The first tests that fit into the time. A target of make runs alone."""
    batch: list[Test] = []
    room = THREADS * min(seconds_left, BATCH_SECONDS)
    for test in (test for test in waiting if times.get(test, 0) < seconds_left):
        if is_target(test):
            return batch or [test]
        batch.append(test)
        room -= times.get(test, 0)
        if room <= 0:
            break
    return batch


def is_target(test: Test) -> bool:
    return test.startswith("make ")


def parse_times(table: str) -> tuple[str, dict[Test, float]]:
    """The commit at which all tests have passed, and how long each took."""
    commit, *rows = lines(table)
    return commit, {test: float(seconds) for seconds, test in (row.split(maxsplit=1) for row in rows)}


def format_times(commit: str, times: Times) -> str:
    """Whole seconds, so that the lines of most tests stay as they are."""
    head = "# Written by `make test-all`: the commit at which it has passed, and the seconds that each test took.\n"
    return f"{head}{commit}\n" + "".join(f"{round(times[test])} {test}\n" for test in sorted(times))
