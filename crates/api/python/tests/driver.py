"""Carries out the commands of tests/tests/black_box/failover.rs, a line of JSON each: driver.py TABLE [async]."""

from __future__ import annotations

import asyncio
import inspect
import json
import sys
import threading
from collections.abc import AsyncIterator, Iterator
from typing import Any

import holdfast

IS_ASYNC = "async" in sys.argv[2:]
cluster: Any = holdfast.connect_async() if IS_ASYNC else holdfast.connect()
cluster.seconds = 60
table = cluster.table("acme", sys.argv[1])
followers: list[tuple[list[holdfast.Change], object]] = [([], None)]


def follow(position: str) -> None:
    """Collect changes beside the commands."""
    # A copy would also move the commands to the node that the follower has found.
    own: Any = holdfast.connect_async() if IS_ASYNC else holdfast.connect()
    own.seconds = cluster.seconds
    changes = own.table("acme", table.name).follow(position)
    into: list[holdfast.Change] = []

    async def collect() -> None:
        async for change in changes:
            into.append(change)  # noqa: PERF401

    if not IS_ASYNC:
        threading.Thread(target=into.extend, args=(changes,), daemon=True).start()
    followers.append((into, asyncio.create_task(collect()) if IS_ASYNC else None))


async def done(result: object) -> Any:  # noqa: ANN401
    """Return the result of a method of either client."""
    if isinstance(result, AsyncIterator):
        return [item async for item in result]
    if isinstance(result, Iterator):
        return list(result)
    return await result if inspect.isawaitable(result) else result


async def carry_out(command: list[Any]) -> object:  # noqa: C901, PLR0911, PLR0912
    """Return the reply to a command."""
    match command:
        case ["get", key]:
            record = await done(table.get(key))
            return record and record.fields
        case ["get_elsewhere", tenant, name]:
            return await done(cluster.table(tenant, name).get("c"))
        case ["create", key, fields]:
            await done(table.create(key, fields))
        case ["visit", key, name]:
            await done(table.update(key, {"name": name}, add={"visits": 1}))
        case ["upsert", key, condition]:
            await done(table.upsert(key, add={"visits": 1}, only_if=condition))
        case ["insert", fields]:
            return await carry_out(["get", await done(table.insert(fields))])
        case ["lookup", keys]:
            return list(await done(table.lookup(keys)))
        case ["find" | "export" as method, condition]:
            return [record.key for record in await done(getattr(table, method)(condition))]
        case ["transact", operations]:
            return len(await done(cluster.transact("acme", operations)))
        case ["sql", sql]:
            return [list(row.values()) for row in await done(cluster.sql("acme", sql))]
        case ["rename", field]:
            return await done(table.change(rename_fields={field: "other"}))
        case ["position"]:
            return await done(table.position())
        case ["follow", position]:
            follow(position)
        case ["followed"]:
            return [{"id": change.id, "position": change.position} for change in followers[-1][0]]
        case _:
            raise ValueError(command)
    return None


async def main() -> None:
    """Reply to each line."""
    while line := await asyncio.to_thread(sys.stdin.readline):
        try:
            reply = await carry_out(json.loads(line))
        except holdfast.HoldfastError as error:
            reply = {"failed": error.status}
        except holdfast.OutcomeUnknownError:
            reply = {"failed": "unknown"}
        print(json.dumps(reply), flush=True)


if __name__ == "__main__":
    asyncio.run(main())
