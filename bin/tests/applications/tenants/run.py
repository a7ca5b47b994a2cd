"""A tracker with many tenants, sharded as docs/develop/django-shards.md says. It never retries.

The environment has DATABASE_URL, of an endpoint or a plain server, and RELEASE (1 or 2). Packages: ../requirements.txt.

migrate  brings the schema to that release. Release 1 can work while release 2 migrates.
work     prints `working` once each worker has done a round. Without --rounds it ends when standard input closes, after
         all workers have done equally many. Its last line is JSON: `rounds` repeats the work on another database, and
         `seen` is a digest of all that was read. Give each run on one database another seed.
dump     prints the rows without their ids, a tenant in each line.
"""

import argparse
import hashlib
import json
import os
import sys
import threading
import traceback
from pathlib import Path
from random import Random

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parent))
os.environ["DJANGO_SETTINGS_MODULE"] = "settings"

import django

django.setup()

from django.conf import settings
from django.contrib.auth.models import User
from django.contrib.sessions.models import Session
from django.core.management import call_command
from django.db import connection
from tracker.models import Membership, Plan, Tenant
from tracker.tenancy import use_tenant
from tracker.work import PLANS, one_round, summary


def migrate() -> None:
    for target in (["auth"], ["sessions"], ["tracker", "0002"] if settings.RELEASE == 1 else ["tracker"]):
        call_command("migrate", *target, verbosity=0)
    for name in PLANS:
        Plan.objects.get_or_create(name=name)


def work(seed: int, workers: int, rounds: int | None, pause: float) -> int:
    users = [User.objects.get_or_create(username=f"user {n}")[0] for n in range(workers)]
    seen = [hashlib.sha256() for _ in users]
    begun = [0] * workers
    errors: list[str] = []
    lock, ending, started = threading.Lock(), threading.Event(), threading.Barrier(workers + 1)

    def worker(n: int) -> None:
        while True:
            with lock:
                if begun[n] == rounds:
                    break
                begun[n] += 1
            name = f"{seed}.{n}.{begun[n]}"
            try:
                seen[n].update(repr(one_round(Random(name), name, users[n])).encode())
            except Exception:
                errors.append(name)
                print(f"round {name}: {traceback.format_exc()}", file=sys.stderr)
            if begun[n] == 1:
                started.wait()
            ending.wait(pause)
        connection.close()

    threads = [threading.Thread(target=worker, args=[n], daemon=True) for n in range(workers)]
    for thread in threads:
        thread.start()
    started.wait()
    print("working", flush=True)
    if rounds is None:
        sys.stdin.read()
        with lock:
            rounds = max(begun)
    ending.set()
    for thread in threads:
        thread.join()
    digest = hashlib.sha256(b"".join(part.digest() for part in seen)).hexdigest()
    print(json.dumps({"rounds": rounds, "operations": sum(begun), "errors": len(errors), "seen": digest}))
    return 1 if errors else 0


def dump() -> None:
    lines = []
    for member in Membership.objects.select_related("user"):
        with use_tenant(member.tenant_id):
            lines.append(json.dumps({"user": member.user.username} | summary(Tenant.objects.get(pk=member.tenant_id))))
    print(*sorted(lines), sep="\n")
    print(json.dumps({"signups": sorted(Plan.objects.values_list("name", "signups")), "sessions": Session.objects.count()}))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("command", choices=["migrate", "work", "dump"])
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--workers", type=int, default=3)
    parser.add_argument("--rounds", type=int, help="of each worker")
    parser.add_argument("--pause", type=float, default=0.02, help="seconds between rounds, unless --rounds is given")
    given = parser.parse_args()
    if given.workers < 1 or (given.rounds is not None and given.rounds < 1):
        parser.error("--workers and --rounds must be at least 1")
    if given.command == "work":
        sys.exit(work(given.seed, given.workers, given.rounds, given.pause))
    elif given.command == "migrate":
        migrate()
    else:
        dump()


main()
