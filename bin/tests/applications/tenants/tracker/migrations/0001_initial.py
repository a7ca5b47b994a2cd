from typing import Any

from django.conf import settings
from django.db import migrations, models

from tracker.tenancy import TenantKey


def table(name: str, /, **fields: Any) -> migrations.CreateModel:
    options = {"base_manager_name": "objects"} if isinstance(fields.get("tenant"), TenantKey) else {}
    key = models.BigAutoField(auto_created=True, primary_key=True, serialize=False, verbose_name="ID")
    return migrations.CreateModel(name, [("id", key), *fields.items()], options)


def tenant() -> TenantKey:
    return TenantKey("tracker.tenant", models.CASCADE, editable=False)


class Migration(migrations.Migration):
    initial = True
    dependencies = [migrations.swappable_dependency(settings.AUTH_USER_MODEL)]
    operations = [
        table("Plan", name=models.TextField(unique=True), signups=models.IntegerField(default=0)),
        table(
            "Tenant",
            name=models.TextField(),
            plan=models.ForeignKey("tracker.plan", models.PROTECT),
            credits=models.IntegerField(default=0),
        ),
        table(
            "Membership",
            user=models.ForeignKey(settings.AUTH_USER_MODEL, models.CASCADE),
            tenant=models.ForeignKey("tracker.tenant", models.CASCADE, db_constraint=False),
        ),
        table("Project", tenant=tenant(), name=models.TextField()),
        table("Label", tenant=tenant(), name=models.TextField()),
        table(
            "Task",
            tenant=tenant(),
            project=models.ForeignKey("tracker.project", models.CASCADE, related_name="tasks"),
            blocker=models.ForeignKey("tracker.task", models.SET_NULL, null=True, related_name="blocked"),
            title=models.TextField(),
            hours=models.IntegerField(default=0),
            done=models.BooleanField(default=False),
        ),
        table(
            "TaskLabel",
            tenant=tenant(),
            task=models.ForeignKey("tracker.task", models.CASCADE),
            label=models.ForeignKey("tracker.label", models.CASCADE),
        ),
        table(
            "Comment",
            tenant=tenant(),
            task=models.ForeignKey("tracker.task", models.CASCADE, related_name="comments"),
            author=models.ForeignKey(settings.AUTH_USER_MODEL, models.DO_NOTHING, db_constraint=False),
            text=models.TextField(),
        ),
        migrations.AddField(
            "task", "labels", models.ManyToManyField("tracker.label", through="tracker.TaskLabel", related_name="tasks")
        ),
        migrations.AddConstraint("project", models.UniqueConstraint(fields=["tenant", "name"], name="project_name")),
        migrations.AddConstraint("label", models.UniqueConstraint(fields=["tenant", "name"], name="label_name")),
        migrations.AddConstraint("tasklabel", models.UniqueConstraint(fields=["task", "label"], name="task_label")),
    ]
