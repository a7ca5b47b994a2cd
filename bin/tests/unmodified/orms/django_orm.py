"""Ordinary operations of Django, which knows nothing of tenants."""

import os
from types import SimpleNamespace
from typing import Any

import django
from django.conf import settings
from django.core.paginator import Paginator
from django.db import IntegrityError, connection, models, transaction
from django.db.models import Count, Exists, F, Max, OuterRef, Q, Subquery, Sum, Window
from django.db.models.functions import Now, RowNumber
from steps import serve, several, tenant

settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}},
                   DEFAULT_AUTO_FIELD="django.db.models.BigAutoField", INSTALLED_APPS=["__main__"], USE_TZ=True)
django.setup()


class Plan(models.Model):
    name = models.TextField(unique=True)


class Org(models.Model):
    name = models.TextField()
    plan = models.ForeignKey(Plan, models.PROTECT)


class Person(models.Model):
    org = models.ForeignKey(Org, models.CASCADE)
    email = models.EmailField(unique=True)
    logins = models.IntegerField(default=0)


class Project(models.Model):
    org = models.ForeignKey(Org, models.CASCADE)
    name = models.TextField()


class Tag(models.Model):
    org = models.ForeignKey(Org, models.CASCADE)
    name = models.TextField()


class Task(models.Model):
    org = models.ForeignKey(Org, models.CASCADE)
    project = models.ForeignKey(Project, models.CASCADE)
    title = models.TextField()
    due = models.IntegerField(default=0)
    state = models.TextField(default="new")
    data = models.JSONField(default=dict)
    seen = models.DateTimeField(db_default=Now())
    tags = models.ManyToManyField(Tag)


class Remark(models.Model):
    task = models.ForeignKey(Task, models.CASCADE)
    body = models.TextField()


class Login(models.Model):
    token = models.TextField(primary_key=True)
    org = models.ForeignKey(Org, models.CASCADE, null=True)


def titles(tasks: Any) -> list[str]:
    return [task.title for task in tasks]


def seed(number: int) -> SimpleNamespace:
    plan, _ = Plan.objects.get_or_create(name="free")
    orgs = Org.objects.bulk_create(Org(name=f"o{number}.{at}", plan=plan) for at in range(4))
    people = Person.objects.bulk_create(Person(org=org, email=f"{org.name}@example.org") for org in orgs)
    projects = Project.objects.bulk_create(Project(org=org, name=org.name) for org in orgs)
    tasks = Task.objects.bulk_create(Task(org=project.org, project=project, title=f"{project.name}.{at}", due=at)
                                     for at in range(3) for project in projects)
    Remark.objects.bulk_create(Remark(task=task, body=task.title) for task in tasks)
    return SimpleNamespace(org=orgs[0], orgs=orgs, person=people[0], project=projects[0], projects=projects, task=tasks[0], tasks=tasks)


@tenant
def get(it: Any) -> object:
    return Task.objects.get(pk=it.task.pk).title


@tenant
def get_by_email(it: Any) -> object:
    return Person.objects.get(email=it.person.email).org.name


@tenant
def create(it: Any) -> object:
    return it.project.task_set.create(org=it.org, title="made", due=7).pk > it.task.pk


@tenant
def save(it: Any) -> object:
    it.task.data = {"size": 3}
    it.task.save()
    it.task.refresh_from_db()
    return it.task.data


@tenant
def related(it: Any) -> object:
    return titles(it.project.task_set.order_by("due")), it.org.task_set.count(), it.task.remark_set.get().body


@tenant
def select_related(it: Any) -> object:
    return [(task.project.name, task.org.plan.name) for task in Task.objects.filter(org=it.org).select_related("project", "org__plan")]


@tenant
def prefetch(it: Any) -> object:
    project = Project.objects.prefetch_related("task_set__remark_set").get(pk=it.project.pk)
    return sorted(remark.body for task in project.task_set.all() for remark in task.remark_set.all())


@tenant
def many_to_many(it: Any) -> object:
    tags = [Tag.objects.create(org=it.org, name=name) for name in "abc"]
    it.task.tags.add(*tags[:2])
    it.task.tags.set(tags[1:])
    return [tag.name for tag in it.task.tags.order_by("name")]


@tenant
def update_with_expression(it: Any) -> object:
    return it.project.task_set.update(due=F("due") + 1)


@tenant
def lock(it: Any) -> object:
    with transaction.atomic():
        task = Task.objects.select_for_update().filter(pk=it.task.pk).first()
        task.due += 10
        task.save(update_fields=["due"])
    return task.due


@tenant
def update_or_create(it: Any) -> object:
    return [Person.objects.update_or_create(org=it.org, email=f"new-{it.person.email}", defaults={"logins": n})[1] for n in (1, 2)]


@tenant
def savepoint(it: Any) -> object:
    with transaction.atomic():
        it.task.remark_set.create(body="kept")
        try:
            with transaction.atomic():
                Person.objects.create(org=it.org, email=it.person.email)
        except IntegrityError:
            return it.task.remark_set.count()
    return None


@tenant
def aggregate(it: Any) -> object:
    return list(it.org.project_set.annotate(tasks=Count("task"), last=Max("task__due")).values_list("name", "tasks", "last"))


@tenant
def subquery(it: Any) -> object:
    remarks = Remark.objects.filter(task=OuterRef("pk")).order_by("-pk")
    return list(it.org.task_set.filter(Exists(remarks)).annotate(last=Subquery(remarks.values("body")[:1])).order_by("title").values_list("last"))


@tenant
def first_and_last(it: Any) -> object:
    return it.org.task_set.first().title, it.org.task_set.last().title, it.org.task_set.filter(data__size=3).exists()


@tenant
def mark_and_sweep(it: Any) -> object:
    with transaction.atomic():
        it.project.task_set.update(seen=Now())
        return it.org.task_set.filter(seen__gt=Now()).count()


@tenant
def delete(it: Any) -> object:
    return it.tasks[4].delete()


@several
def taken_email(it: Any) -> object:
    try:
        return Person.objects.create(org=it.orgs[1], email=it.person.email).email
    except IntegrityError:
        return "taken"


@several
def bulk_create(it: Any) -> object:
    made = Task.objects.bulk_create(Task(org=project.org, project=project, title=f"{project.name}.bulk") for project in it.projects[::-1])
    return titles(Task.objects.filter(pk__in=[task.pk for task in made]).order_by("pk"))


@several
def bulk_update(it: Any) -> object:
    for at, task in enumerate(it.tasks[5:]):
        task.due = 100 + at
    return Task.objects.bulk_update(it.tasks[5:], ["due"])


@several
def upsert(it: Any) -> object:
    people = [Person(org=org, email=f"{org.name}@example.org", logins=5) for org in it.orgs]
    Person.objects.bulk_create(people, update_conflicts=True, update_fields=["logins"], unique_fields=["email"])
    return Person.objects.aggregate(Sum("logins"), Count("pk"))


@several
def paginate(_: Any) -> object:
    page = Paginator(Task.objects.filter(Q(due__gt=1) | Q(state="run")).order_by("-due", "title"), 3).page(2)
    return titles(page), page.paginator.count


@several
def report(_: Any) -> object:
    rank = Window(RowNumber(), order_by=["-total", "name"])
    return list(Org.objects.annotate(total=Sum("task__due"), rank=rank).order_by("rank").values_list("name", "total", "rank")[:5])


@several
def iterate(_: Any) -> object:
    return sum(task.due for task in Task.objects.iterator(chunk_size=5))


@several
def queue(_: Any) -> object:
    with transaction.atomic():
        task = Task.objects.select_for_update(skip_locked=True).filter(state="new").order_by("due", "title").first()
        task.state = "run"
        task.save()
    return task.title


@several
def sign_in(it: Any) -> object:
    login = Login.objects.create(token=it.org.name)
    login.org = it.orgs[1]
    login.save()
    return Login.objects.get(pk=it.org.name).org.name


@several
def hand_over(it: Any) -> object:
    project = it.projects[2]
    with transaction.atomic():
        project.org = it.orgs[1]
        project.save()
        project.task_set.update(org=it.orgs[1])
    return Remark.objects.filter(task__org=it.orgs[1]).count()


@several
def delete_tenant(it: Any) -> object:
    return it.orgs[3].delete()


def migrate() -> object:
    size, renamed = models.IntegerField(null=True), models.IntegerField(default=0)
    with connection.schema_editor() as editor:
        size.contribute_to_class(Task, "size")
        editor.add_field(Task, size)
        Task.objects.update(size=F("due"))
        renamed.set_attributes_from_name("weight")
        editor.alter_field(Task, size, renamed)
    with connection.cursor() as cursor:
        cursor.execute(f"SELECT sum(weight) FROM {Task._meta.db_table}")
        return cursor.fetchone()


with connection.schema_editor() as first:
    for model in (Plan, Org, Person, Project, Tag, Task, Remark, Login):
        first.create_model(model)
serve(seed, migrate)
