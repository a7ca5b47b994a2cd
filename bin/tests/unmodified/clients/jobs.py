"""Procrastinate runs the jobs of one lock in the order of their ids. Those of a step wait until the next step's are queued."""

import asyncio
import sys

import procrastinate

app = procrastinate.App(connector=procrastinate.PsycopgConnector())
done: list[str] = []


@app.task(name="note", lock="one")
async def note(text: str) -> None:
    done.append(text)


async def main() -> None:
    async with app.open_async():
        await app.schema_manager.apply_schema_async()
        print("ready")
        while step := (await asyncio.to_thread(sys.stdin.readline)).strip():
            done.clear()
            await note.defer_async(text=step)
            await app.run_worker_async(wait=False)
            await note.defer_async(text=f"after-{step}")
            print(*done)


asyncio.run(main())
