"""Django's own applications, on a connection that stays open."""

import os
import sys

import django
from django.apps import apps
from django.conf import settings
from django.core.management import call_command
from django.db import transaction

settings.configure(INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes", "django.contrib.sessions"],
                   DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}})
django.setup()
call_command("migrate", verbosity=0)
users = apps.get_model("auth.User").objects
print("ready")
for step in sys.stdin:
    with transaction.atomic():
        users.create(username=step.strip()).groups.create(name=step.strip())
    print(users.last().groups.get(), "of", *users.order_by("pk").iterator())
