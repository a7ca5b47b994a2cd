from django.conf import settings
from django.db import models

from tracker.tenancy import TenantModel


class Plan(models.Model):
    """A reference table."""

    name = models.TextField(unique=True)
    signups = models.IntegerField(default=0)


class Tenant(models.Model):
    """Sharded by id."""

    name = models.TextField()
    plan = models.ForeignKey(Plan, models.PROTECT)
    credits = models.IntegerField(default=0)


class Membership(models.Model):
    """Unsharded: it finds a user's tenants."""

    user = models.ForeignKey(settings.AUTH_USER_MODEL, models.CASCADE)
    tenant = models.ForeignKey(Tenant, models.CASCADE, db_constraint=False)


class Project(TenantModel):
    name = models.TextField()

    class Meta(TenantModel.Meta):
        constraints = [models.UniqueConstraint(fields=["tenant", "name"], name="project_name")]


class Label(TenantModel):
    name = models.TextField()

    class Meta(TenantModel.Meta):
        constraints = [models.UniqueConstraint(fields=["tenant", "name"], name="label_name")]


class Task(TenantModel):
    project = models.ForeignKey(Project, models.CASCADE, related_name="tasks")
    blocker = models.ForeignKey("self", models.SET_NULL, null=True, related_name="blocked")
    labels = models.ManyToManyField(Label, through="TaskLabel", related_name="tasks")
    title = models.TextField()
    hours = models.IntegerField(default=0)
    done = models.BooleanField(default=False)

    if settings.RELEASE >= 2:
        priority = models.IntegerField(db_default=0)

        class Meta(TenantModel.Meta):
            indexes = [models.Index(fields=["tenant", "priority"], name="task_priority")]


class TaskLabel(TenantModel):
    task = models.ForeignKey(Task, models.CASCADE)
    label = models.ForeignKey(Label, models.CASCADE)

    class Meta(TenantModel.Meta):
        constraints = [models.UniqueConstraint(fields=["task", "label"], name="task_label")]


class Comment(TenantModel):
    task = models.ForeignKey(Task, models.CASCADE, related_name="comments")
    author = models.ForeignKey(settings.AUTH_USER_MODEL, models.DO_NOTHING, db_constraint=False)
    text = models.TextField()


if settings.RELEASE >= 2:

    class Attachment(TenantModel):
        task = models.ForeignKey(Task, models.CASCADE, related_name="attachments")
        name = models.TextField()
