"""The loop of a suite in Python. `sharded.py` says what it reads and prints."""

import json
import sys
from collections.abc import Callable
from typing import Any

Operation = Callable[[Any], object]
OPERATIONS: list[tuple[str, Operation]] = []


def tenant(operation: Operation) -> Operation:
    OPERATIONS.append(("tenant", operation))
    return operation


def several(operation: Operation) -> Operation:
    OPERATIONS.append(("several", operation))
    return operation


def serve(seed: Callable[[int], object], migrate: Callable[[], object]) -> None:
    print(len(OPERATIONS) + 1)
    rows: object = None
    for count, line in enumerate(sys.stdin):
        number, at = divmod(count, len(OPERATIONS) + 1)
        scope, name, answer = "several", line.strip() or "seed", None
        try:
            if name == "migrate":
                answer = migrate()
            elif at == 0:
                rows = seed(number)
            else:
                scope, operation = OPERATIONS[at - 1]
                name = operation.__name__
                answer = operation(rows)
        except Exception as error:  # noqa: BLE001
            answer = f"error: {error}"
        print(json.dumps([scope, name, answer], default=str))
