"""What the users do. Each has tenants of its own, and no choice depends on an id, so a seed decides the result."""

from collections.abc import Callable
from dataclasses import dataclass
from random import Random
from typing import Any

from django.conf import settings
from django.contrib.auth.models import User
from django.contrib.sessions.backends.db import SessionStore
from django.db import transaction
from django.db.models import Count, F, Sum

from tracker.models import Comment, Label, Membership, Plan, Project, Task, Tenant
from tracker.tenancy import use_tenant

PLANS = ("free", "team", "firm")
TENANTS_OF_A_USER = 8


@dataclass
class Request:
    random: Random
    name: str  # of what it creates
    user: User
    tenant: Tenant
    other: Tenant

    def pick(self, rows: Any, order: str) -> Any:
        found = list(rows.order_by(order))
        return self.random.choice(found) if found else None

    def task(self) -> Any:
        return self.pick(Task.objects.select_related("project", "tenant__plan", "blocker"), "title")


def sign_up(random: Random, name: str, user: User) -> Tenant:
    plan = Plan.objects.get(name=random.choice(PLANS))
    with transaction.atomic():
        tenant = Tenant.objects.create(name=name, plan=plan, credits=100)
        Membership.objects.create(user=user, tenant=tenant)
    Plan.objects.filter(pk=plan.pk).update(signups=F("signups") + 1)
    return tenant


def plan_project(request: Request) -> object:
    with transaction.atomic():
        project, created = Project.objects.get_or_create(name=f"project {request.random.randrange(3)}")
        first = project.tasks.create(title=request.name)
        Task.objects.bulk_create(Task(project=project, blocker=first, title=f"{request.name}.{n}") for n in range(3))
        request.tenant.credits -= 1
        request.tenant.save()
    return created


def edit_task(request: Request) -> object:
    if not (task := request.task()):
        return None
    task.done = not task.done
    task.save()
    task.project.tasks.update(hours=F("hours") + 1)
    Task.objects.filter(project__name="project 0", done=True).update(hours=F("hours") + 2)
    task.refresh_from_db()
    return task.hours, task.project.name, task.tenant.plan.name, task.blocker and task.blocker.title


def discuss(request: Request) -> object:
    if not (task := request.task()):
        return None
    with transaction.atomic():
        task = Task.objects.select_for_update().get(pk=task.pk)
        task.comments.create(author=request.user, text=request.name)
        with transaction.atomic():
            task.comments.create(author=request.user, text="withdrawn")
            transaction.set_rollback(True)
    return [(comment.text, comment.author.username) for comment in task.comments.prefetch_related("author").order_by("text")]


def label(request: Request) -> object:
    if not (task := request.task()):
        return None
    labels = [Label.objects.get_or_create(name=f"label {n}")[0] for n in request.random.sample(range(5), 3)]
    task.labels.set(labels[:2])
    task.labels.add(labels[2])
    task.labels.remove(labels[0])
    return labels[1].tasks.count()


def report(request: Request) -> object:
    projects = Project.objects.annotate(hours=Sum("tasks__hours")).prefetch_related("tasks__labels").order_by("name")
    return (
        [(p.name, p.hours, sum(len(task.labels.all()) for task in p.tasks.all())) for p in projects],
        Task.objects.exclude(labels__name="label 0").aggregate(Count("id"), Sum("hours")),
        Comment.objects.filter(task__project__name="project 1").count(),
    )


def delete(request: Request) -> object:
    row = request.task() if request.random.randrange(3) else request.pick(Project.objects, "name")
    return row and row.delete()[0]


def give_credits(request: Request) -> object:
    with transaction.atomic():
        Tenant.objects.filter(pk=request.tenant.pk).update(credits=F("credits") - 5)
        Tenant.objects.filter(pk=request.other.pk).update(credits=F("credits") + 5)
    request.other.refresh_from_db()
    return request.other.credits


def log_in(request: Request) -> object:
    session = SessionStore()
    session["tenant"] = request.tenant.name
    session.create()
    return SessionStore(session.session_key)["tenant"], request.user.has_perm("tracker.add_task")


def close_account(request: Request) -> object:
    return request.tenant.delete()[0] if request.random.randrange(4) == 0 else None


def attach(request: Request) -> object:
    if not (task := request.task()):
        return None
    task.attachments.create(name=request.name)
    task.priority += 1
    task.save(update_fields=["priority"])
    return Task.objects.filter(priority__gt=0, attachments__isnull=False).distinct().count()


VIEWS: list[Callable[[Request], object]] = [plan_project, edit_task, discuss, label, report, delete] * 2
VIEWS += [give_credits, log_in, close_account] + ([attach] * 2 if settings.RELEASE >= 2 else [])


def one_round(random: Random, name: str, user: User) -> object:
    """Returns what the user has seen."""
    ids = list(user.membership_set.order_by("id").values_list("tenant_id", flat=True))
    if len(ids) < TENANTS_OF_A_USER:
        return sign_up(random, name, user).name
    tenant, other = (Tenant.objects.get(pk=pk) for pk in random.sample(ids, 2))
    with use_tenant(tenant.pk):
        return random.choice(VIEWS)(Request(random, name, user, tenant, other))


def summary(tenant: Tenant) -> dict[str, object]:
    tasks = []
    later = ["attachments"] if settings.RELEASE >= 2 else []
    for task in Task.objects.select_related("project", "blocker").prefetch_related("labels", "comments__author", *later):
        row = [task.title, task.project.name, task.blocker and task.blocker.title, task.hours, task.done]
        row.append(sorted(label.name for label in task.labels.all()))
        row.append(sorted((comment.text, comment.author.username) for comment in task.comments.all()))
        if later:
            row += [task.priority, sorted(attachment.name for attachment in task.attachments.all())]
        tasks.append(row)
    return {
        "tenant": tenant.name,
        "plan": tenant.plan.name,
        "credits": tenant.credits,
        "projects": sorted(Project.objects.values_list("name", flat=True)),
        "labels": sorted(Label.objects.values_list("name", flat=True)),
        "tasks": sorted(tasks),
    }
