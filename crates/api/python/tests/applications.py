"""The client as applications run it, against the cluster of the environment. It needs an administrator's token."""

# ruff: noqa: INP001, D102, PT009, PT027
from __future__ import annotations

import asyncio
import math
import multiprocessing
import socket
import unittest
import uuid
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any
from unittest import mock

import holdfast

KEYS = [f"k{number}" for number in range(32)]
WITHIN_SECONDS = 60
cluster = holdfast.connect()
cluster.seconds = WITHIN_SECONDS
table = cluster.table("acme", f"t{uuid.uuid4().hex}")


def setUpModule() -> None:
    """Create the table."""
    fields: Any = [{"name": f"a_{kind}", "kind": kind} for kind in ("text", "int", "float", "decimal", "time", "list")]
    cluster.create_table("acme", name=table.name, fields=fields, history_days=1)
    unittest.addModuleCleanup(cluster.close)


def write_and_read(key: str) -> object:
    """Return the key, if each response is that of its request."""
    etag, record = table.upsert(key, {"a_text": key}), table.get(key)
    return record and record.etag == etag and record.key


def connections_of_a_read() -> int:
    """Return the number of connections that a read opens."""
    with mock.patch("socket.create_connection", wraps=socket.create_connection) as connect:
        table.count()
    return connect.call_count


def create(key: str) -> str:
    """Create a record."""
    return table.create(key, {"a_text": key})


def changes_after(position: str | None) -> object:
    """Return the changes that a region could lack, and still respond to a client with this position."""
    headers = {"holdfast-session": position or ""}
    return cluster.request("GET", f"{table.path}/changes?wait=0", headers=headers).body["changes"]


class Blocking(unittest.TestCase):
    """One client for the whole program."""

    def test_forked_workers_and_their_parent_get_their_own_responses(self) -> None:
        for _ in range(5):
            table.count()
            with multiprocessing.get_context("fork").Pool(4) as pool:
                self.assertEqual(pool.apply(connections_of_a_read), 1)
                self.assertEqual(pool.map_async(write_and_read, KEYS, 1).get(WITHIN_SECONDS), KEYS)
            self.assertEqual(write_and_read("parent"), "parent")

    def test_the_refusal_of_a_worker_reaches_its_parent(self) -> None:
        create("twice")
        with multiprocessing.get_context("fork").Pool(1) as pool, self.assertRaises(holdfast.HoldfastError) as raised:
            pool.apply_async(create, ["twice"]).get(WITHIN_SECONDS)
        self.assertEqual(raised.exception.kind, "precondition-failed")

    def test_threads_share_a_client_and_its_position(self) -> None:
        with ThreadPoolExecutor(len(KEYS)) as threads:
            self.assertEqual(list(threads.map(write_and_read, KEYS)), KEYS)
        self.assertEqual(changes_after(cluster.seen), [])

    def test_a_page_of_an_earlier_export_does_not_take_the_position_back(self) -> None:
        create("page-1"), create("page-2")
        path = f"{table.path}/export"
        token = cluster.request("GET", path, query={"limit": 1}).body["next_page_token"]
        create("between")
        cluster.request("GET", path, query={"limit": 1, "page_token": token})
        self.assertEqual(changes_after(cluster.seen), [])

    def test_abandoned_iterators_leave_the_client_usable(self) -> None:
        position = table.position()
        for key in KEYS:
            self.assertEqual(write_and_read(key), key)
            for items in (table.find(), table.export(), table.follow(position)):
                next(items)

    def test_an_unusable_key_value_or_condition_raises(self) -> None:
        wrong: Any
        for wrong in (None, 1.5, False, {}):
            self.assertRaises(TypeError, table.upsert, wrong, {"a_int": 1})
        for wrong in (0, False, {}):
            self.assertRaises(TypeError, table.delete, "k0", wrong)
        for wrong in ({"a_float": math.nan}, {"a_list": [math.inf]}, {"a_text": Decimal("NaN")}):
            self.assertRaises(ValueError, table.insert, wrong)
        for wrong in ({"a_int": 2**63}, {"a_int": 2.0**60}, {"a_list": [2**64 + 1]}):
            self.assertRaises(holdfast.HoldfastError, table.insert, wrong)

    def test_sql_takes_parameters_as_values(self) -> None:
        values: Any = {"a_text": '\' OR "key" = $2', "a_int": 2**60 + 1, "a_decimal": Decimal("0.10")}
        values["a_time"] = datetime(2026, 1, 2, tzinfo=UTC)
        key = table.insert(values)
        where = "a_text = $1 AND a_int = $2 AND a_decimal = $3 AND a_time = $4 AND key = ANY($5)"
        query = f"SELECT key FROM {table.name} WHERE {where}"  # noqa: S608
        self.assertEqual(cluster.sql("acme", query, [*values.values(), {key, "other"}]), [{"key": key}])
        self.assertRaises(TypeError, cluster.sql, "acme", query, "text")
        self.assertEqual(cluster.sql("acme", "SELECT 90 / $1 AS x", [Decimal(60)]), [{"x": "1.5"}])


class Tasks(unittest.IsolatedAsyncioTestCase):
    """Many tasks on one client."""

    async def asyncSetUp(self) -> None:
        asyncio.get_running_loop().set_debug(False)
        self.cluster = await self.enterAsyncContext(holdfast.connect_async())
        self.cluster.seconds = WITHIN_SECONDS
        self.table = self.cluster.table("acme", table.name)
        await asyncio.gather(*(self.table.upsert(key, {"a_text": key}) for key in KEYS))

    async def test_the_position_has_the_writes_of_all_tasks(self) -> None:
        self.assertEqual(changes_after(self.cluster.seen), [])

    async def test_the_response_to_a_cancelled_request_reaches_no_other(self) -> None:
        for turns, key in enumerate(KEYS):
            abandoned = asyncio.gather(self.table.get("none"), anext(self.table.follow()))
            for _ in range(turns):
                await asyncio.sleep(0)
            abandoned.cancel()
            with self.assertRaises(asyncio.CancelledError):
                await abandoned
            record = await self.table.get(key)
            self.assertEqual(record and record.key, key)

    async def test_a_forked_worker_leaves_the_event_loop_of_its_parent_alone(self) -> None:
        worker = multiprocessing.get_context("fork").Process(target=lambda: asyncio.run(self.table.count()))
        worker.start()
        await asyncio.to_thread(worker.join)
        self.assertEqual(worker.exitcode, 0)
        # A connection that the loop no longer watches would take half of the client's time limit.
        await asyncio.wait_for(self.table.count(), WITHIN_SECONDS / 3)


if __name__ == "__main__":
    unittest.main()
