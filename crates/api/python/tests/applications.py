"""The client as applications run it, against the cluster of the environment. It needs an administrator's token."""

# ruff: noqa: INP001, D102, PT009, PT027
from __future__ import annotations

import asyncio
import enum
import math
import multiprocessing
import socket
import time
import unittest
import uuid
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Any
from unittest import mock

import holdfast
import numpy as np

KEYS = [f"k{number}" for number in range(32)]
WITHIN_SECONDS = 60
KINDS = ("bool", "text", "int", "float", "decimal", "time", "date", "bytes", "list")
FIELDS: Any = [{"name": f"a_{kind}", "kind": kind} for kind in KINDS]
State = enum.Enum("State", {"RINGING": "ringing"})
cluster = holdfast.connect()
cluster.seconds = WITHIN_SECONDS
table = cluster.table("acme", f"t{uuid.uuid4().hex}")


def setUpModule() -> None:
    """Create the table."""
    cluster.create_table("acme", name=table.name, fields=FIELDS, history_days=1)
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

    def test_forked_workers_use_own_connections(self) -> None:
        for _ in range(5):
            table.count()
            with multiprocessing.get_context("fork").Pool(4) as pool:
                self.assertEqual(pool.apply(connections_of_a_read), 1)
                self.assertEqual(pool.map_async(write_and_read, KEYS, 1).get(WITHIN_SECONDS), KEYS)
            self.assertEqual(write_and_read("parent"), "parent")

    def test_worker_error_reaches_parent_process(self) -> None:
        create("twice")
        with multiprocessing.get_context("fork").Pool(1) as pool, self.assertRaises(holdfast.HoldfastError) as raised:
            pool.apply_async(create, ["twice"]).get(WITHIN_SECONDS)
        self.assertEqual(raised.exception.kind, "precondition-failed")

    def test_threads_share_client_and_consistency_token(self) -> None:
        with ThreadPoolExecutor(len(KEYS)) as threads:
            self.assertEqual(list(threads.map(write_and_read, KEYS)), KEYS)
        self.assertEqual(changes_after(cluster.seen), [])

    def test_old_export_page_does_not_rewind_token(self) -> None:
        create("page-1"), create("page-2")
        path = f"{table.path}/export"
        token = cluster.request("GET", path, query={"limit": 1}).body["next_page_token"]
        create("between")
        cluster.request("GET", path, query={"limit": 1, "page_token": token})
        self.assertEqual(changes_after(cluster.seen), [])

    def test_abandoned_iterators_leave_client_usable(self) -> None:
        position = table.position()
        for key in KEYS:
            self.assertEqual(write_and_read(key), key)
            for items in (table.find(), table.export(), table.follow(position)):
                next(items)

    def test_invalid_key_value_or_condition_raises(self) -> None:
        wrong: Any
        for wrong in (None, 1.5, False, {}):
            self.assertRaises(TypeError, table.upsert, wrong, {"a_int": 1})
        for wrong in (0, False, {}):
            self.assertRaises(TypeError, table.delete, "k0", wrong)
        for wrong in ({"a_float": math.nan}, {"a_list": [math.inf]}, {"a_text": Decimal("NaN")}):
            self.assertRaises(ValueError, table.insert, wrong)
        for wrong in ({"a_int": 2**63}, {"a_int": 2.0**60}, {"a_list": [2**64 + 1]}):
            self.assertRaises(holdfast.HoldfastError, table.insert, wrong)

    def test_sql_binds_parameters_as_values(self) -> None:
        values: Any = {"a_text": '\' OR "key" = $2', "a_int": 2**60 + 1, "a_decimal": Decimal("0.10")}
        values["a_time"] = datetime(2026, 1, 2, tzinfo=UTC)
        key = table.insert(values)
        where = "a_text = $1 AND a_int = $2 AND a_decimal = $3 AND a_time = $4 AND key = ANY($5)"
        query = f"SELECT key FROM {table.name} WHERE {where}"  # noqa: S608
        self.assertEqual(cluster.sql("acme", query, [*values.values(), {key, "other"}]), [{"key": key}])
        self.assertRaises(TypeError, cluster.sql, "acme", query, "text")
        self.assertEqual(cluster.sql("acme", "SELECT 90 / $1 AS x", [Decimal(60)]), [{"x": "1.5"}])


class Typed(unittest.TestCase):
    """A client that converts by the kinds of fields."""

    def setUp(self) -> None:
        self.cluster = self.enterContext(holdfast.connect(typed=True))
        self.cluster.seconds = WITHIN_SECONDS
        self.table = self.cluster.table("acme", f"t{uuid.uuid4().hex}")
        self.cluster.create_table("acme", name=self.table.name, fields=FIELDS, history_days=1)

    def test_common_types_round_trip_through_filter_and_sql(self) -> None:
        key, at = uuid.uuid4(), datetime(2027, 1, 4, 10, 0, 0, 123_456, UTC)
        cases: list[tuple[str, Any, object]] = [
            ("a_time", at, at.replace(microsecond=123_000)),
            ("a_date", np.datetime64("2027-01-04"), date(2027, 1, 4)),
            ("a_decimal", Decimal("12.5"), Decimal("12.5")),
            ("a_bytes", bytearray(b"\0\xff"), b"\0\xff"),
            ("a_text", key, str(key)),
            ("a_text", State.RINGING, "ringing"),
            ("a_int", np.int64(2**60 + 1), 2**60 + 1),
            ("a_float", np.float32(0.1), 0.1),
            ("a_bool", np.True_, True),
        ]
        for name, written, read in cases:
            with self.subTest(written):
                self.table.upsert(key, {name: written})
                self.assertEqual([record.fields[name] for record in self.table.export({name: written})], [read])
                query = f"SELECT {name} FROM {self.table.name} WHERE {name} = $1"  # noqa: S608
                self.assertEqual(self.cluster.sql("acme", query, [written]), [{name: read}])

    def test_only_typed_client_converts_read_values(self) -> None:
        changes, at = self.table.follow(images=True), datetime(1970, 2, 1, tzinfo=UTC)
        self.table.create("a", {"a_time": at, "a_list": np.arange(2)})
        change = next(changes)
        found = [self.table.get("a"), self.table.lookup(["a"])["a"], *self.table.find(), change.record, change.new]
        self.assertEqual([one and one.fields for one in found], [{"a_time": at, "a_list": [0, 1]}] * 5)
        plain = cluster.table("acme", self.table.name)
        self.assertEqual(next(plain.find()).fields["a_time"], 2_678_400_000)
        plain.update("a", next(plain.find()).fields)
        plain.change(rename_fields={"a_time": "since"})
        self.assertEqual(next(self.table.find()).fields["since"], at)

    def test_lossy_conversion_is_refused(self) -> None:
        for now in (int(time.time()) | 1, np.int64(1_799_000_001), "1799000001", time.time_ns()):
            self.assertRaisesRegex(ValueError, "counts milliseconds", self.table.insert, {"a_time": now})
            patch: Any = {"op": "patch", "table": self.table.name, "key": "a", "set": {"a_time": now}}
            self.assertRaisesRegex(ValueError, "counts milliseconds", self.cluster.transact, "acme", [patch])
        self.table.insert({"a_int": 1_799_000_001, "a_time": 1_799_000_001_000})
        with self.assertLogs("holdfast", "WARNING"):
            cluster.table("acme", self.table.name).insert({"a_time": 1_799_000_001})
        self.assertRaisesRegex(ValueError, "decode", self.table.insert, {"a_text": b"Anna"})
        self.assertRaisesRegex(ValueError, "encode", self.table.insert, {"a_bytes": "Anna"})
        for wrong in (np.float32("nan"), np.datetime64("NaT", "D"), np.datetime64(1, "ns"), np.timedelta64(1, "ns")):
            self.assertRaises((TypeError, ValueError), self.table.insert, {"a_list": [wrong]})

    def test_paging_works_and_abandoned_export_is_released(self) -> None:
        for batch in range(4):
            put = {"op": "put", "table": self.table.name, "fields": {"a_int": 1}}
            puts: Any = [{**put, "key": f"{batch}-{at}"} for at in range(128)]
            self.cluster.transact("acme", puts)
        self.assertEqual(self.table.page(limit=1, after=self.table.page(limit=1).next).records[0].key, "0-1")
        # A tenant has room for four unfinished exports.
        with mock.patch("holdfast.table.SCAN_SECONDS", WITHIN_SECONDS / 3):
            for _ in range(5):
                next(self.table.export())
        self.assertEqual(len(list(self.table.export())), 512)

    def test_bulk_write_skips_and_reports_refused_records(self) -> None:
        records: list[Any] = [
            (f"k{at:03}", {"a_int": at, "a_text": "x" * 9000 * (at < len(KEYS))}) for at in range(250)
        ]
        records[7:10] = [("k007", {"a_int": "seven"}), (8, {"a_int": 8}), ("k009", {"a_float": math.nan})]
        records += [("k249", {"a_int": -1}), ("large", {"a_text": "x" * 2_000_000})]
        with self.assertRaises(holdfast.BulkError) as raised:
            self.table.upsert_many(iter(records))
        report = raised.exception.report
        self.assertEqual(([one.index for one in report.refused], report.done), ([7, 8, 9, 251], 252))
        self.assertEqual((len(report.keys), self.table.count(), self.table.count({"key": "k249"})), (248, 247, 1))
        self.assertEqual([one.fields["a_int"] for one in self.table.find('key > "k247"')], [248, -1])
        self.assertEqual(self.table.delete_many(["k007", "k000", "k001", "k000"]).keys, ["k000", "k001"])
        keys = self.table.insert_many({"a_int": at} for at in range(3)).keys
        self.assertEqual([self.table.lookup(keys)[key].fields["a_int"] for key in keys], [0, 1, 2])
        with self.assertRaisesRegex(holdfast.BulkError, "stopped after 0 records: 404"):
            self.cluster.table("acme", "absent").upsert_many({"a": {"a_int": 1}})


class Tasks(unittest.IsolatedAsyncioTestCase):
    """Many tasks on one client."""

    async def asyncSetUp(self) -> None:
        asyncio.get_running_loop().set_debug(False)
        self.cluster = await self.enterAsyncContext(holdfast.connect_async())
        self.cluster.seconds = WITHIN_SECONDS
        self.table = self.cluster.table("acme", table.name)
        await asyncio.gather(*(self.table.upsert(key, {"a_text": key}) for key in KEYS))

    async def test_consistency_token_covers_writes_of_all_tasks(self) -> None:
        self.assertEqual(changes_after(self.cluster.seen), [])

    async def test_feed_starts_when_follow_is_called(self) -> None:
        changes = self.table.follow()
        await self.table.upsert("before-the-loop", {"a_int": 1})
        self.assertEqual((await asyncio.wait_for(anext(changes), WITHIN_SECONDS)).key, "before-the-loop")

    async def test_cancelled_request_does_not_leak_response(self) -> None:
        for turns, key in enumerate(KEYS):
            abandoned = asyncio.gather(self.table.get("none"), anext(self.table.follow()))
            for _ in range(turns):
                await asyncio.sleep(0)
            abandoned.cancel()
            with self.assertRaises(asyncio.CancelledError):
                await abandoned
            record = await self.table.get(key)
            self.assertEqual(record and record.key, key)

    async def test_fork_does_not_disturb_parent_event_loop(self) -> None:
        worker = multiprocessing.get_context("fork").Process(target=lambda: asyncio.run(self.table.count()))
        worker.start()
        await asyncio.to_thread(worker.join)
        self.assertEqual(worker.exitcode, 0)
        # A connection that the loop no longer watches would take half of the client's time limit.
        await asyncio.wait_for(self.table.count(), WITHIN_SECONDS / 3)


if __name__ == "__main__":
    unittest.main()
