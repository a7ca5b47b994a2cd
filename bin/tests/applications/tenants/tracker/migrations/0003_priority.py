from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [("tracker", "0002_shard")]
    operations = [
        migrations.AddField("task", "priority", models.IntegerField(db_default=0)),
        migrations.AddIndex("task", models.Index(fields=["tenant", "priority"], name="task_priority")),
    ]
