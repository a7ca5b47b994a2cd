from typing import Any

from django.db import migrations


def on_cluster(*statements: str) -> migrations.RunPython:
    """Does nothing on a plain server, such as that of your unit tests."""

    def run(apps: Any, editor: Any) -> None:
        with editor.connection.cursor() as cursor:
            cursor.execute("SELECT to_regnamespace('synapse') IS NOT NULL")
            if cursor.fetchone()[0]:
                for statement in statements:
                    cursor.execute(statement)

    return migrations.RunPython(run, migrations.RunPython.noop)
