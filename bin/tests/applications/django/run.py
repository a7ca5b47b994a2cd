"""Two releases of a shop on three nodes, migrated as docs/reference/manual-migrations.md says, the second one under load.

Every node excludes public.django_migrations from replication. The environment has N1, N2 and N3 (connection strings of keywords),
SYNAPSECTL (the program), SYNAPSE_API and SYNAPSE_TOKEN_FILE of the first node. Packages: ../requirements.txt.
"""

import io
import os
import sys
from contextlib import contextmanager
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.dont_write_bytecode = True
sys.path[:0] = [str(HERE), str(HERE.parent)]
os.environ["DJANGO_SETTINGS_MODULE"] = "settings"

import django

django.setup()

from cluster import NODES, Load, expect, retry, step, synapsectl, wait
from django.apps import apps
from django.core.management import call_command
from django.db import OperationalError, connections, transaction
from django.db.migrations.executor import MigrationExecutor
from django.db.models import F, Sum
from shop.slugs import fill_slugs

FIRST, *OTHERS = ("default", "n2", "n3")
DATABASES = dict(zip(NODES, (FIRST, *OTHERS)))
PRODUCTS = 40
STOCK = 1_000_000


def release(*target):
    """Every node but the first gets the SQL of the migrations, which leaves out what Python does to the data.

    The first one migrates last, so that its data meet the new schema everywhere; and so do the content types and
    permissions that Django writes after a migration.
    """
    for database in OTHERS:
        executor = MigrationExecutor(connections[database])
        targets = [target] if len(target) == 2 else executor.loader.graph.leaf_nodes(*target)
        for migration, _ in executor.migration_plan(targets):
            sql = io.StringIO()
            call_command("sqlmigrate", migration.app_label, migration.name, database=database, stdout=sql, stderr=io.StringIO())
            retry(is_deadlock, run_sql, database, sql.getvalue())
    retry(is_deadlock, migrate, FIRST, *target)
    wait()
    for database in OTHERS:
        migrate(database, *target, fake=True)


def migrate(database, *target, **options):
    with fresh_connection(database):
        call_command("migrate", *target, database=database, verbosity=0, **options)


def run_sql(database, sql):
    with fresh_connection(database) as connection, connection.cursor() as cursor:
        cursor.execute(sql)


@contextmanager
def fresh_connection(database):
    """After a deadlock in a migration Django's own object believes to be in its transaction for ever."""
    try:
        yield connections[database]
    finally:
        connections[database].close()
        del connections[database]


def models_of(*migration):
    """The models as they were then: what runs on the nodes while the next release migrates."""
    return MigrationExecutor(connections[FIRST]).loader.project_state(migration).apps


def shop(models, second_release):
    """One round of a shop's day, in one transaction on one node."""
    model = lambda name: models.get_model("shop", name).objects
    kept = {}

    def work(node, worker, number):
        database = DATABASES[node]
        with transaction.atomic(using=database):
            name = f"{worker} {number} of release {1 + second_release}"
            customer = model("Customer").using(database).create(email=f"{name}@example.org".replace(" ", "."), name=name)
            # All nodes want the same guests, products and tags.
            model("Customer").using(database).get_or_create(email=f"guest{number % 5}@example.org", defaults={"name": worker})
            first = number % PRODUCTS
            chosen = model("Product").using(database).filter(sku__in=[f"sku-{first}", f"sku-{(first + 1) % PRODUCTS}"])
            chosen = list(chosen.order_by("id"))
            order = model("Order").using(database).create(customer=customer)
            for product in chosen:
                model("OrderLine").using(database).create(order=order, product=product, pieces=2)
                model("Product").using(database).filter(id=product.id).update(stock=F("stock") - 2)
            tag, _ = model("Tag").using(database).get_or_create(name=f"tag {number % 5}")
            chosen[0].tags.add(tag)
            order.status = "paid"
            order.save(using=database)
            if second_release:
                model("Review").using(database).create(product=chosen[0], stars=number % 6)
            old = kept.get(worker) if number % 3 == 0 else None
            if old:
                model("Order").using(database).filter(id=old).delete()
        kept[worker] = order.id
        return {"orders": 1, "deleted": bool(old), "sold": 2 * len(chosen)}

    return Load(work, is_deadlock, connections.close_all)


def is_deadlock(error):
    return isinstance(error, OperationalError) and getattr(error.__cause__, "sqlstate", None) == "40P01"


def main():
    release("auth")
    release("shop", "0001_initial")
    step("first release migrated")

    # Sales of all nodes count.
    policy = synapsectl("table", "set", "--table", "shop_product", "--policy", "last-write-wins counter(stock)")
    expect("policy", (policy.returncode, policy.stderr), (0, ""))
    products = models_of("shop", "0001_initial").get_model("shop", "Product")
    products.objects.bulk_create(
        products(sku=f"sku-{number}", name=f"Product {number}", price=number, stock=STOCK) for number in range(PRODUCTS)
    )
    wait()

    with shop(models_of("shop", "0001_initial"), second_release=False) as first:
        release("shop", "0003_fill_slugs")
        step("second release migrated under load")
    # Products that were sold on another node in the moment of the data migration kept that node's row.
    wait()
    left = fill_slugs(apps.get_model("shop", "Product").objects.using(FIRST))
    step(f"{left} products filled once more")
    with shop(apps, second_release=True) as second:
        pass

    wait()
    sold = first.counts["sold"] + second.counts["sold"]
    for database in (FIRST, *OTHERS):
        products = apps.get_model("shop", "Product").objects.using(database)
        expect(f"stock on {database}", products.aggregate(sum=Sum("stock"))["sum"], PRODUCTS * STOCK - sold)
        expect(f"products without a slug on {database}", products.filter(slug="").count(), 0)
        call_command("migrate", database=database, check_unapplied=True, verbosity=0)
    step("done")


main()
