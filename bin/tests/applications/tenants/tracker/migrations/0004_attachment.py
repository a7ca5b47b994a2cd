"""Apart from 0003, and with `task` before `tenant`: the workers lock in that order, and do not retry a deadlock."""

from django.db import migrations, models

from tracker.sharding import on_cluster
from tracker.tenancy import TenantKey


class Migration(migrations.Migration):
    dependencies = [("tracker", "0003_priority")]
    operations = [
        migrations.CreateModel(
            "Attachment",
            [
                ("id", models.BigAutoField(auto_created=True, primary_key=True, serialize=False, verbose_name="ID")),
                ("task", models.ForeignKey("tracker.task", models.CASCADE, related_name="attachments")),
                ("tenant", TenantKey("tracker.tenant", models.CASCADE, editable=False)),
                ("name", models.TextField()),
            ],
            {"base_manager_name": "objects"},
        ),
        on_cluster("SELECT synapse.shard_table('tracker_attachment', 'tenant_id')"),
    ]
