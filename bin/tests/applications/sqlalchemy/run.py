"""Two releases of a tracker of tickets on three nodes, migrated as docs/reference/manual-migrations.md says, the second one under load.

Every node excludes public.alembic_version from replication. The environment has N1, N2 and N3 (connection strings of keywords),
SYNAPSECTL (the program), SYNAPSE_API and SYNAPSE_TOKEN_FILE of the first node. Packages: ../requirements.txt.
"""

import sys
from argparse import Namespace
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.dont_write_bytecode = True
sys.path[:0] = [str(HERE), str(HERE.parent)]

from alembic import command
from alembic.config import Config
from cluster import NODES, Load, expect, retry, step, synapsectl, wait
from models import Label, Milestone, Person, Project, State, Ticket, engine
from sqlalchemy import func, select, text, update
from sqlalchemy.dialects.postgresql import insert
from sqlalchemy.exc import OperationalError
from sqlalchemy.orm import Session

FIRST, *OTHERS = NODES
ENGINES = {node: engine(node) for node in NODES}
PROJECTS = 20


def alembic(do, node, revision):
    retry(is_deadlock, do, Config(HERE / "alembic.ini", cmd_opts=Namespace(x=[f"node={node}"])), revision)


def release(schema, data):
    """The first node migrates last, so that what it does to the data meets the new schema everywhere."""
    for node in OTHERS:
        alembic(command.upgrade, node, schema)
    alembic(command.upgrade, FIRST, data)
    wait()
    for node in OTHERS:
        alembic(command.stamp, node, data)


def is_deadlock(error):
    return isinstance(error, OperationalError) and getattr(error.orig, "sqlstate", None) == "40P01"


def tracker(second_release):
    """One round of the tracker's day, in one transaction on one node."""
    made = {}

    def work(node, worker, number):
        name = f"{worker} {number} of release {1 + second_release}"
        with Session(ENGINES[node]) as session, session.begin():
            project = session.scalars(select(Project).where(Project.name == f"project {number % PROJECTS}")).one()
            session.execute(update(Project).where(Project.id == project.id).values(tickets_made=Project.tickets_made + 1))
            # All nodes want the same labels.
            label = f"label {number % 7}"
            session.execute(insert(Label).values(name=label).on_conflict_do_nothing())
            ticket = Ticket(project_id=project.id, title=name, author=Person(login=name), labels=[session.get_one(Label, label)])
            session.add(ticket)
            session.flush()
            before = made.get(worker)
            if before and number % 3:
                session.get_one(Ticket, before).state = State.blocked if second_release else State.closed
            elif before:
                session.delete(session.get_one(Ticket, before))
            if second_release:
                ticket.priority = number % 5
            ticket_id = ticket.id
        made[worker] = ticket_id
        return {"made": 1, "deleted": bool(before and number % 3 == 0)}

    return Load(work, is_deadlock)


def main():
    release(schema="0001", data="0001")
    step("first release migrated")

    # Tickets made on all nodes count.
    policy = synapsectl("table", "set", "--table", "project", "--policy", "last-write-wins counter(tickets_made)")
    expect("policy", (policy.returncode, policy.stderr), (0, ""))
    with Session(ENGINES[FIRST]) as session, session.begin():
        session.add_all(Project(name=f"project {number}") for number in range(PROJECTS))
    wait()

    with tracker(second_release=False) as first:
        release(schema="0002", data="0003")
        step("second release migrated under load")
    with tracker(second_release=True) as second:
        pass

    wait()
    made, deleted = (first.counts[what] + second.counts[what] for what in ("made", "deleted"))
    for node in NODES:
        with Session(ENGINES[node]) as session:
            expect(f"tickets made, says {node}", session.scalar(select(func.sum(Project.tickets_made))), made)
            expect(f"tickets on {node}", session.scalar(select(func.count(Ticket.id))), made - deleted)
            expect(f"milestones on {node}", session.scalar(select(func.count(Milestone.id))), PROJECTS)
            expect(f"revision of {node}", session.scalar(text("SELECT version_num FROM alembic_version")), "0003")
    step("done")


main()
