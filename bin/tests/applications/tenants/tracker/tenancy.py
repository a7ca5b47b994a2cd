from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

from django.db import models
from django.db.models import sql

_tenant: ContextVar[int] = ContextVar("tenant")


@contextmanager
def use_tenant(tenant_id: int) -> Iterator[None]:
    token = _tenant.set(tenant_id)
    try:
        yield
    finally:
        _tenant.reset(token)


class CurrentTenant(models.Expression):
    """Read when the query runs, so a queryset can be built at import, as forms do."""

    output_field = models.BigIntegerField()

    def as_sql(self, compiler: Any, connection: Any) -> tuple[str, list[int]]:
        return "%s", [_tenant.get()]


class TenantManager(models.Manager):
    def get_queryset(self) -> models.QuerySet:
        return super().get_queryset().filter(tenant_id=CurrentTenant())


class TenantKey(models.ForeignKey):
    """Fills itself, also in bulk_create() and add(). A default would be called by migrations."""

    def pre_save(self, row: Any, add: bool) -> int:
        if row.tenant_id is None:
            row.tenant_id = _tenant.get()
        return row.tenant_id


class TenantModel(models.Model):
    tenant = TenantKey("tracker.Tenant", models.CASCADE, editable=False)
    objects = TenantManager()

    class Meta:
        abstract = True
        base_manager_name = "objects"  # for save(), refresh_from_db(), task.project and cascades


def keep_tenant(query: sql.Query) -> None:
    """delete(), and update() with a join, replace their conditions by the primary key. No manager sees that."""
    sql.Query.clear_where(query)
    if issubclass(query.model, TenantModel):
        query.add_filter("tenant_id", CurrentTenant())


sql.DeleteQuery.clear_where = sql.UpdateQuery.clear_where = keep_tenant
