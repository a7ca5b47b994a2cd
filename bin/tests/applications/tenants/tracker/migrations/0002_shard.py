from django.db import migrations

from tracker.sharding import on_cluster


class Migration(migrations.Migration):
    dependencies = [("tracker", "0001_initial")]
    operations = [
        on_cluster(
            "SELECT synapse.reference_table('tracker_plan')",
            "SELECT synapse.shard_table('tracker_tenant', 'id')",
            "SELECT synapse.shard_table('tracker_project', 'tenant_id')",
            "SELECT synapse.shard_table('tracker_label', 'tenant_id')",
            "SELECT synapse.shard_table('tracker_task', 'tenant_id')",
            "SELECT synapse.shard_table('tracker_tasklabel', 'tenant_id')",
            "SELECT synapse.shard_table('tracker_comment', 'tenant_id')",
        ),
    ]
