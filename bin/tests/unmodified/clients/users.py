"""Django's own applications, on a connection that stays open. Their later migrations come with the step `migrated`."""

import os
import sys

import django
from django.apps import apps
from django.conf import settings
from django.core.management import call_command
from django.db import transaction

settings.configure(INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes", "django.contrib.sessions",
                                   "django.contrib.admin.apps.SimpleAdminConfig"],
                   DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}})
django.setup()
call_command("migrate", "auth", "0008", verbosity=0)
users = apps.get_model("auth.User").objects
print("ready")
for step in sys.stdin:
    with transaction.atomic():
        users.create(username=step.strip()).groups.create(name=step.strip())
    if step.strip() == "migrated":
        call_command("migrate", verbosity=0)
        for user in users.order_by("pk"):
            user.logentry_set.create(action_flag=1)
        print(*users.filter(logentry__action_flag=1).order_by("pk"), end=", ")
    print(users.last().groups.get(), "of", *users.order_by("pk").iterator())
