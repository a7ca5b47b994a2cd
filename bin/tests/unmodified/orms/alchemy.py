"""Ordinary operations of SQLAlchemy, which knows nothing of tenants."""

from collections.abc import Callable
from datetime import datetime
from functools import wraps
from types import SimpleNamespace
from typing import Any

from sqlalchemy import Column, ForeignKey, Table, create_engine, delete, func, insert, select, text, update
from sqlalchemy.dialects import postgresql
from sqlalchemy.exc import IntegrityError
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, joinedload, mapped_column, relationship, selectinload
from steps import Operation, serve, several, tenant

engine = create_engine("postgresql+psycopg://")


class Base(DeclarativeBase):
    pass


class Tier(Base):
    __tablename__ = "tier"
    id: Mapped[int] = mapped_column(primary_key=True)


class Org(Base):
    __tablename__ = "org"
    id: Mapped[int] = mapped_column(primary_key=True)
    name: Mapped[str]
    tier_id: Mapped[int] = mapped_column(ForeignKey("tier.id"))


class Person(Base):
    __tablename__ = "person"
    id: Mapped[int] = mapped_column(primary_key=True)
    org_id: Mapped[int] = mapped_column(ForeignKey("org.id", ondelete="CASCADE"))
    email: Mapped[str] = mapped_column(unique=True)
    logins: Mapped[int] = mapped_column(default=0)
    org: Mapped[Org] = relationship()


class Project(Base):
    __tablename__ = "project"
    id: Mapped[int] = mapped_column(primary_key=True)
    org_id: Mapped[int] = mapped_column(ForeignKey("org.id", ondelete="CASCADE"))
    name: Mapped[str]
    org: Mapped[Org] = relationship()
    tasks: Mapped[list["Task"]] = relationship(back_populates="project", order_by="Task.title", cascade="all, delete-orphan")


class Label(Base):
    __tablename__ = "label"
    id: Mapped[int] = mapped_column(primary_key=True)
    org_id: Mapped[int] = mapped_column(ForeignKey("org.id", ondelete="CASCADE"))
    name: Mapped[str]


LABELS = Table("task_label", Base.metadata, Column("task_id", ForeignKey("task.id", ondelete="CASCADE"), primary_key=True),
               Column("label_id", ForeignKey("label.id", ondelete="CASCADE"), primary_key=True))


class Task(Base):
    __tablename__ = "task"
    id: Mapped[int] = mapped_column(primary_key=True)
    org_id: Mapped[int] = mapped_column(ForeignKey("org.id", ondelete="CASCADE"))
    project_id: Mapped[int] = mapped_column(ForeignKey("project.id", ondelete="CASCADE"))
    title: Mapped[str]
    due: Mapped[int] = mapped_column(default=0)
    state: Mapped[str] = mapped_column(server_default="new")
    seen: Mapped[datetime] = mapped_column(server_default=func.now())
    version: Mapped[int] = mapped_column(server_default="1")
    org: Mapped[Org] = relationship()
    project: Mapped[Project] = relationship(back_populates="tasks")
    remarks: Mapped[list["Remark"]] = relationship(cascade="all, delete-orphan", order_by="Remark.id")
    labels: Mapped[list[Label]] = relationship(secondary=LABELS, order_by=Label.name)
    __mapper_args__ = {"version_id_col": version}  # noqa: RUF012


class Remark(Base):
    __tablename__ = "remark"
    id: Mapped[int] = mapped_column(primary_key=True)
    task_id: Mapped[int] = mapped_column(ForeignKey("task.id", ondelete="CASCADE"))
    body: Mapped[str]


def session(operation: Callable[[Any, Any], object]) -> Operation:
    @wraps(operation)
    def run(rows: Any) -> object:
        with Session(engine) as db, db.begin():
            return operation(db, rows)

    return run


def seed(number: int) -> SimpleNamespace:
    with Session(engine) as db, db.begin():
        db.merge(Tier(id=1))
        db.flush()
        orgs = [Org(name=f"o{number}.{at}", tier_id=1) for at in range(4)]
        projects = [Project(org=org, name=org.name) for org in orgs]
        tasks = [Task(org=it.org, project=it, title=f"{it.name}.{at}", due=at, remarks=[Remark(body=f"{it.name}.{at}")])
                 for at in range(3) for it in projects]
        db.add_all([*tasks, *(Person(org=org, email=f"{org.name}@example.org") for org in orgs)])
        db.flush()
        return SimpleNamespace(org=orgs[0].id, orgs=[it.id for it in orgs], project=projects[0].id, projects=[it.id for it in projects],
                               task=tasks[0].id, tasks=[it.id for it in tasks], email=f"{orgs[0].name}@example.org")


@tenant
@session
def get(db: Any, it: Any) -> object:
    task = db.get(Task, it.task)
    return task.title, task.project.name, task.org.name, [remark.body for remark in task.remarks]


@tenant
@session
def get_by_email(db: Any, it: Any) -> object:
    return db.scalars(select(Person).filter_by(email=it.email)).one().org.name


@tenant
@session
def add(db: Any, it: Any) -> object:
    task = Task(org_id=it.org, project_id=it.project, title="made", remarks=[Remark(body="one"), Remark(body="two")])
    db.add(task)
    db.flush()
    return task.state, task.id > it.task, task.seen == db.scalar(select(func.localtimestamp()))


@tenant
@session
def change(db: Any, it: Any) -> object:
    task = db.get(Task, it.task)
    task.due = Task.due + 5
    db.flush()
    return task.due, task.version


@tenant
@session
def joined_page(db: Any, it: Any) -> object:
    page = select(Task).filter_by(org_id=it.org).options(joinedload(Task.remarks)).order_by(Task.title).limit(2)
    return [(task.title, len(task.remarks)) for task in db.scalars(page).unique()]


@tenant
@session
def select_in(db: Any, it: Any) -> object:
    project = db.get(Project, it.project, options=[selectinload(Project.tasks).selectinload(Task.remarks)])
    return [remark.body for task in project.tasks for remark in task.remarks]


@tenant
@session
def many_to_many(db: Any, it: Any) -> object:
    task = db.get(Task, it.task)
    task.labels = [Label(org_id=it.org, name=name) for name in "abc"]
    db.flush()
    task.labels.pop(0)
    db.flush()
    db.expire(task)
    return [label.name for label in task.labels]


@tenant
@session
def lock(db: Any, it: Any) -> object:
    task = db.get(Task, it.task, with_for_update=True)
    task.state = "locked"
    return task.title


@tenant
@session
def serializable(db: Any, it: Any) -> object:
    db.connection(execution_options={"isolation_level": "SERIALIZABLE"})
    return db.execute(update(Task).where(Task.id == it.task).values(due=Task.due + 1)).rowcount


@tenant
@session
def writing_cte(db: Any, it: Any) -> object:
    changed = update(Task).where(Task.id == it.task).values(due=Task.due + 1).returning(Task.title, Task.due).cte()
    return tuple(db.execute(select(changed)).one())


@tenant
@session
def upsert(db: Any, it: Any) -> object:
    new = postgresql.insert(Person).values(org_id=it.org, email=it.email)
    return db.scalar(new.on_conflict_do_update(index_elements=["email"], set_={"logins": Person.logins + 1}).returning(Person.logins))


@tenant
@session
def savepoint(db: Any, it: Any) -> object:
    db.add(Remark(task_id=it.task, body="kept"))
    try:
        with db.begin_nested():
            db.add(Person(org_id=it.org, email=it.email))
    except IntegrityError:
        return db.scalar(select(func.count()).where(Remark.task_id == it.task))
    return None


@tenant
@session
def aggregate(db: Any, it: Any) -> object:
    sums = select(Project.name, func.sum(Task.due)).join(Project.tasks).where(Project.org_id == it.org).group_by(Project.id)
    return [tuple(row) for row in db.execute(sums)]


@tenant
@session
def any_child(db: Any, it: Any) -> object:
    return list(db.scalars(select(Task.title).where(Task.project_id == it.project, Task.remarks.any(body="kept"))))


@tenant
@session
def mark_and_sweep(db: Any, it: Any) -> object:
    db.execute(update(Task).where(Task.project_id == it.project).values(seen=func.now()))
    return db.execute(delete(Task).where(Task.org_id == it.org, Task.seen < func.now())).rowcount


@tenant
@session
def remove(db: Any, it: Any) -> object:
    db.delete(db.get(Task, it.tasks[4]))
    return len(db.get(Project, it.project).tasks)


@several
@session
def add_all(db: Any, it: Any) -> object:
    tasks = [Task(org_id=org, project_id=project, title=f"all{at}") for at, (org, project) in enumerate([*zip(it.orgs, it.projects, strict=True)] * 2)]
    db.add_all(tasks)
    db.flush()
    return [db.scalar(select(Task.title).where(Task.id == task.id)) for task in tasks]


@several
@session
def bulk_insert(db: Any, it: Any) -> object:
    rows = [{"task_id": task, "body": f"bulk{at}"} for at, task in enumerate(it.tasks[5:])]
    return list(db.scalars(insert(Remark).returning(Remark.body, sort_by_parameter_order=True), rows))


@several
@session
def insert_from_select(db: Any, it: Any) -> object:
    rows = select(Task.id, Task.title).where(Task.org_id.in_(it.orgs), Task.due == 2)
    return sorted(db.scalars(insert(Remark).from_select(["task_id", "body"], rows).returning(Remark.body)))


@several
@session
def report(db: Any, _: Any) -> object:
    total = func.sum(Task.due)
    rows = select(Org.name, total, func.rank().over(order_by=total.desc())).join(Task).group_by(Org.name).order_by(Org.name.desc())
    return [tuple(row) for row in db.execute(rows.offset(1).limit(4))]


@several
@session
def stream(db: Any, _: Any) -> object:
    return sum(task.due for task in db.scalars(select(Task).execution_options(yield_per=5)))


@several
@session
def queue(db: Any, _: Any) -> object:
    first = select(Task.id).filter_by(state="new").order_by(Task.due, Task.title).limit(1).with_for_update(skip_locked=True)
    return db.scalar(update(Task).where(Task.id == first.scalar_subquery()).values(state="run").returning(Task.title))


@several
@session
def move_to_project(db: Any, it: Any) -> object:
    task = db.get(Task, it.tasks[2])
    task.org_id, task.project_id = it.orgs[1], it.projects[1]
    db.flush()
    return db.scalar(select(func.count()).select_from(Remark).join(Task).where(Task.org_id == it.orgs[1]))


@several
@session
def delete_tenant(db: Any, it: Any) -> object:
    db.execute(delete(Org).where(Org.id == it.orgs[3]))
    return db.scalar(select(func.count(Remark.id)))


def migrate() -> object:
    with engine.begin() as db:
        db.execute(text("ALTER TABLE task RENAME due TO deadline"))
        db.execute(text("CREATE TABLE watcher (id serial PRIMARY KEY, task_id int NOT NULL REFERENCES task, deadline int)"))
        db.execute(text("INSERT INTO watcher (task_id, deadline) SELECT id, deadline FROM task"))
        return db.scalar(text("SELECT sum(deadline) FROM watcher"))


Base.metadata.create_all(engine)
serve(seed, migrate)
