"""Compares the answers of a cluster of three cells with those of one plain server. Exits with 1 if any is wrong, or too few are given."""

import argparse
import shlex
import sys
import tempfile
import time
from contextlib import ExitStack, suppress
from pathlib import Path

import generated
import regress
import tpc
from servers import Servers
from tally import Enough, Tally

ANSWERED_MIN = dict.fromkeys(tpc.LAYOUTS, 1.0) | {"regress": 0.97, "generated": 0.0}


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("synapsectl")
    parser.add_argument("major", type=int)
    parser.add_argument("server_bin")
    parser.add_argument("suites", nargs="+", choices=list(ANSWERED_MIN))
    parser.add_argument("--keep", type=Path, metavar="DIR", help="leave the cluster running there, or use the one that does")
    parser.add_argument("--only", metavar="NAME", help="a statement's number; for regress, FILE or FILE:NUMBER")
    parser.add_argument("--stop-after", type=int, metavar="N", help="end a suite after so many wrong answers")
    parser.add_argument("--verbose", action="store_true", help="print each statement, and not only the wrong ones")
    parser.add_argument("--count", type=int, default=100_000, help="how many statements to generate")
    parser.add_argument("--seed", type=int, default=0, help="of the generated statements and the moves")
    parser.add_argument("--moves", action="store_true", help="move shards while the generated statements run")
    parser.add_argument("--scale", type=float, help="TPC's scale factor, at least 0.01")
    parser.add_argument("--control", action="store_true", help="test this suite: a plain database stands in for the cluster")
    return parser.parse_args()


def replay(options: argparse.Namespace, suite: str) -> str:
    words = ["python3", "-B", sys.argv[0], options.synapsectl, str(options.major), options.server_bin, suite]
    words += [f"--{name}={value}" for name in ("keep", "seed", "scale") if (value := getattr(options, name))]
    words += [f"--{name}" for name in ("moves", "control") if getattr(options, name)]
    return f"PYTHONPATH=.servers/python {shlex.join(words)}"


def run_suite(servers: Servers, options: argparse.Namespace, suite: str) -> bool:
    began, one_statement = time.monotonic(), bool(options.only and (suite != "regress" or ":" in options.only))
    tally = Tally(suite, replay(options, suite), options.stop_after, options.moves, options.verbose or one_statement)
    with suppress(Enough):
        if suite == "regress":
            regress.run(servers, tally, options.major, options.only)
        elif suite == "generated":
            generated.run(servers, tally, options.seed, [int(options.only)] if options.only else range(options.count))
        else:
            tpc.run(servers, tally, options.only, options.scale)
    print(f"{suite} took {time.monotonic() - began:.0f} s on PostgreSQL {options.major}")
    return tally.report(ANSWERED_MIN[suite])


def main() -> None:
    options = parse()
    with ExitStack() as stack:
        place = options.keep
        if not place:
            scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="queries", dir="/tmp")))
            scratch.chmod(0o755)
            place = scratch / "c"
        servers = Servers(options.synapsectl, Path(options.server_bin).resolve(), place.resolve(), options.control)
        if not options.keep:
            stack.callback(servers.down)
        servers.up((options.major + 80) * 100)
        stack.enter_context(servers.plain_server())
        passed = [run_suite(servers, options, suite) for suite in options.suites]
    sys.exit(0 if all(passed) else 1)


if __name__ == "__main__":
    main()
