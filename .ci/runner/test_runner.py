"""The runner's choices, and what it does after each kind of failure."""

from __future__ import annotations

import contextlib
import io
import unittest
from collections.abc import Sequence
from pathlib import Path

import choice
import report
from choice import Test
from report import Result
from run import Run

UNIT, CELLS, LOGIN = "synapse-wal-crc tests::a", "synapse-bin::endpoint cells::moves::b", "synapse-bin::endpoint login::c"
BACKUP, INSTALL = "synapse-bin-backup::on_postgres kills::d", "make test-install"
TIMES = {UNIT: 0.0, CELLS: 60.0, LOGIN: 5.0, BACKUP: 20.0, INSTALL: 400.0}
AREAS = choice.parse_areas("""
# A comment.
docs/*
shard/map/* shard/twophase/*
    * cells::*
shard/*
    synapse-bin::endpoint *
docker/*
    make test-install
*
    *
""")
FAILED = "test failure with exit code 101"
LATE = "thread 'a' (7) panicked at bin/tests/cluster/wait.rs:52:17:\nout of time: n1 is ready\n"
WRONG = "thread 'a' (7) panicked at bin/tests/a.rs:1:1:\nassertion `left == right` failed\n"


class Choices(unittest.TestCase):
    def changed(self, *paths: str) -> list[Test]:
        return choice.changed(paths, AREAS, list(TIMES), TIMES)

    def test_the_narrowest_area_comes_first_and_in_it_the_shortest_test(self) -> None:
        self.assertEqual(self.changed("docs/page.png"), [])
        self.assertEqual(self.changed("shard/relay/src/a.rs"), [LOGIN, CELLS])
        self.assertEqual(self.changed("docker/up", "shard/map/src/a.rs"), [CELLS, LOGIN, INSTALL])

    def test_a_path_without_an_area_concerns_all_tests(self) -> None:
        self.assertEqual(self.changed("engine/new/src/lib.rs"), [UNIT, LOGIN, BACKUP, CELLS, INSTALL])

    def test_new_tests_and_those_of_a_changed_file_come_before_all_areas(self) -> None:
        for path in ["bin/tests/endpoint/cells/moves.rs", "bin/tests/endpoint/cells/moves.txt"]:
            self.assertEqual(self.changed(path)[0], CELLS)
        self.assertEqual(self.changed("bin/tests/endpoint/cells/mod.rs")[0], CELLS)
        for name in ["on_postgres/kills.rs", "on_postgres/main.rs", "on_postgres.rs"]:
            self.assertEqual(self.changed(f"bin/backup/tests/{name}")[0], BACKUP)
        self.assertEqual(choice.changed([], AREAS, [*TIMES, "synapse-bin::join new"], TIMES), ["synapse-bin::join new"])

    def test_a_table_that_names_a_missing_test_is_refused(self) -> None:
        self.assertEqual(choice.core("+ *\n- synapse-bin*\n- make *\n+ * login::c", list(TIMES)), [LOGIN, UNIT])
        self.assertRaises(choice.Stale, choice.core, "+ * login::renamed", list(TIMES))
        self.assertRaises(choice.Stale, choice.changed, [], AREAS, [UNIT], TIMES)

    def test_a_batch_fits_into_the_time_that_is_left(self) -> None:
        waiting = [CELLS, LOGIN, INSTALL, BACKUP]
        self.assertEqual(choice.next_batch(waiting, TIMES, 1000), [CELLS, LOGIN])
        self.assertEqual(choice.next_batch(waiting[2:], TIMES, 1000), [INSTALL])
        self.assertEqual(choice.next_batch(waiting, TIMES, 30), [LOGIN, BACKUP])
        self.assertEqual(choice.next_batch([UNIT, *waiting], TIMES, 0), [])
        self.assertEqual(len(choice.next_batch([CELLS] * 100, TIMES, 1000)), 6)

    def test_times_are_read_as_they_were_written(self) -> None:
        self.assertEqual(choice.parse_times(choice.format_times("abc", TIMES)), ("abc", TIMES))


class Failures(unittest.TestCase):
    def test_only_a_deadline_without_any_other_fault_counts_as_out_of_time(self) -> None:
        for failure, output, log, wanted in [
            (FAILED, LATE, "LOG:  server process (PID 1) was terminated by signal 9: Killed", True),
            ("test timeout", "", "", True),
            (FAILED, WRONG, "", False),
            (FAILED, WRONG + LATE, "", False),
            ("test timeout", WRONG, "", False),
            (FAILED, "", "", False),
            ("test abort", LATE, "", False),
            ("test failure with exit code 3", LATE, "", False),
            (FAILED, LATE + 'Error: "the sum is wrong"', "", False),
            (FAILED, WRONG.replace("failed", "failed: out of time: x"), "", False),
            (FAILED, LATE, "LOG:  server process (PID 1) was terminated by signal 7: Bus error", False),
            (FAILED, LATE, "fatal runtime error: stack overflow, aborting", False),
            (FAILED, LATE, "thread 'capture' panicked at engine/capture/src/sync.rs:9:1:", False),
            (FAILED, LATE, "LOG:  server process (PID 1) was terminated by signal 11: Segmentation fault", False),
        ]:
            with self.subTest(failure=failure, output=output, log=log):
                self.assertEqual(Result(UNIT, 1, failure, output).only_ran_out_of_time([log]), wanted)

    def test_the_report_of_nextest_is_read(self) -> None:
        junit = f"""<testsuites><testsuite name="p">
            <testcase name="a::b" classname="p" time="0.5"></testcase>
            <testcase name="c" classname="p::q" time="2"><failure type="{FAILED}">x</failure>
                <system-out>o</system-out><system-err>e</system-err></testcase>
        </testsuite></testsuites>"""
        self.assertEqual(report.parse(junit), [Result("p a::b", 0.5), Result("p::q c", 2, FAILED, "oe")])


class Scripted:
    """Each test fails with the outputs of its list, one for each run, and then passes."""

    def __init__(self, **outputs: list[str]) -> None:
        self.outputs = outputs
        self.calls: list[str] = []

    def run(self, tests: Sequence[Test], *, stops_at_failure: bool) -> list[Result]:
        self.calls.append(" ".join(tests))
        results = []
        for test in tests:
            left = self.outputs.get(test)
            results.append(Result(test, 1, FAILED, left.pop(0)) if left else Result(test, 1))
            if stops_at_failure and results[-1].failure:
                break
        return results

    def logs(self, test: Test) -> list[str]:
        return []

    def folder(self, test: Test) -> Path:
        return Path(test)


class Repeats(unittest.TestCase):
    def gate(self, host: Scripted) -> Run:
        run = Run(host)
        with contextlib.redirect_stdout(io.StringIO()):
            run.until_wrong(["a", "b", "c"])
        return run

    def test_a_wrong_result_ends_the_gate_at_once(self) -> None:
        host = Scripted(b=[WRONG])
        self.assertEqual((self.gate(host).failed, host.calls), (["b"], ["a b c"]))

    def test_a_test_that_ran_out_of_time_runs_alone_and_is_named(self) -> None:
        host = Scripted(b=[LATE])
        run = self.gate(host)
        self.assertEqual((run.failed, host.calls), ([], ["a b c", "b", "c"]))
        self.assertIn("RAN OUT OF TIME, and passed alone: b", run.summary())

    def test_it_gets_no_third_run(self) -> None:
        host = Scripted(b=[LATE, LATE])
        self.assertEqual((self.gate(host).failed, host.calls), (["b"], ["a b c", "b"]))

    def test_the_run_of_all_tests_repeats_nothing(self) -> None:
        run = Run(host := Scripted(b=[LATE]))
        run.once(["a", "b", "c"])
        self.assertEqual((run.failed, list(run.passed), host.calls), (["b"], ["a", "c"], ["a b c"]))
