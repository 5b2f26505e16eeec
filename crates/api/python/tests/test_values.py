"""Conditions, filters and columns arrive whole, or the client raises. No test opens a connection."""

from __future__ import annotations

import json
import math
import unittest
from datetime import date
from decimal import Decimal
from pathlib import Path
from typing import Any
from unittest import mock

import holdfast
from holdfast.connections import LostError, NotSentError
from holdfast.errors import Answer
from holdfast.values import filter_text


class Values(unittest.TestCase):
    """A client whose requests are recorded."""

    def setUp(self) -> None:
        self.send = self.enterContext(mock.patch("holdfast.connections.Pool.send"))
        self.send.return_value = Answer(200, {}, {"etag": "1"})
        self.cluster = holdfast.Cluster([["https://e1"]])
        self.calls = self.cluster.table("acme", "calls")

    def test_empty_condition_raises_before_sending(self) -> None:
        empty: list[dict[str, Any]] = [{"only_if": ""}, {"only_if": " "}, {"only_if": {}}, {"etag": ""}]
        for given in empty:
            self.assertRaisesRegex(ValueError, "is empty", self.calls.update, "c", {}, **given)
            self.assertRaisesRegex(ValueError, "is empty", self.calls.replace, "c", {}, **given)
            self.assertRaisesRegex(ValueError, "is empty", self.calls.delete, "c", **given)
        self.assertRaisesRegex(ValueError, "is empty", self.calls.upsert, "c", only_if="")
        self.send.assert_not_called()

    def test_query_sends_recipient_header(self) -> None:
        self.send.return_value = Answer(200, {}, {"columns": [], "rows": [], "truncated": False})
        self.cluster.sql("acme", "SELECT 1", recipient="billing")
        self.assertEqual(self.send.call_args.args[1].headers["holdfast-recipient"], "billing")

    def test_time_outside_datetime_range_warns(self) -> None:
        rows = [[0], [None], [10**15]]
        self.send.return_value = Answer(
            200, {}, {"columns": [{"name": "at", "kind": "time"}], "rows": rows, "truncated": False}
        )
        with self.assertLogs("holdfast", "WARNING") as logs:
            read = holdfast.Cluster([["https://e1"]], typed=True).sql("acme", "SELECT at FROM calls")
        self.assertEqual([str(row["at"]) for row in read], ["1970-01-01 00:00:00+00:00", "None", str(10**15)])
        self.assertEqual(["at has a time" in line for line in logs.output], [True])

    def test_stale_feed_warns_and_continues(self) -> None:
        change = {"id": "1", "key": "c", "region": "eu", "changed_ms": 1, "changed": ["a"], "record": None}
        self.send.return_value = Answer(200, {"holdfast-session": "Ag"}, {"changes": [change], "stale": True})
        with self.assertLogs("holdfast", "WARNING"):
            self.assertEqual(next(self.calls.follow("Ag", "a = 1")).key, "c")

    def test_feed_reports_position_after_changes_are_handled(self) -> None:
        change = {"key": "c", "region": "eu", "changed_ms": 1, "changed": ["a"], "record": None}
        pages: Any = {"quiet": [], "first": [{**change, "id": "1"}], "second": [{**change, "id": "2"}]}
        self.send.side_effect = [Answer(200, {"holdfast-session": at}, {"changes": pages[at]}) for at in pages]
        kept: list[str] = []
        changes = self.calls.follow("start", on_position=kept.append)
        self.assertEqual((next(changes).id, kept), ("1", ["start", "quiet"]))
        self.assertEqual((next(changes).id, kept[-1]), ("2", "first"))

    def test_slow_export_prefetches_and_stays_on_one_node(self) -> None:
        records = [{"key": key, "fields": {}, "etag": "1", "updated_ms": 1} for key in "abc"]
        page = {"records": records, "next_page_token": "t"}
        self.send.return_value = Answer(200, {"holdfast-leader": "https://e2"}, page)
        clock = self.enterContext(mock.patch("time.monotonic", return_value=0.0))
        export = holdfast.Cluster([["https://e1", "https://e2"]]).table("acme", "calls").export()
        self.assertEqual((next(export).key, next(export).key, self.send.call_count), ("a", "b", 1))
        clock.return_value = 20.0
        self.assertEqual((next(export).key, self.send.call_count), ("c", 2))
        export.close()
        self.assertEqual([call.args[0] for call in self.send.call_args_list], ["https://e1"] * 3)
        self.assertIn("page_token=t&end=true", self.send.call_args.args[1].path)

    def test_change_unconfirmed_by_other_regions_warns(self) -> None:
        table = {"name": "calls", "fields": [], "pending_regions": ["us"]}
        self.send.side_effect = [Answer(202, {}, {"etag": "1", "durable": "locally"}), Answer(202, {}, table)]
        with self.assertLogs("holdfast", "WARNING") as logged:
            self.calls.upsert("c", {"a": 1})
            self.calls.change(strong=True)
        self.assertRegex(str(logged.output), "lost with its region.*calls does not hold yet in us")

    def test_only_unsent_write_raises_unreachable_error(self) -> None:
        pause = self.enterContext(mock.patch("time.sleep"))
        self.enterContext(mock.patch("time.monotonic", side_effect=lambda: 6.0 * pause.call_count))
        for failure, is_unchanged in ((NotSentError, True), (LostError, False)):
            self.send.side_effect = failure
            with self.assertRaises(holdfast.UnavailableError) as raised:
                self.calls.upsert("c", {"a": 1})
            self.assertEqual(isinstance(raised.exception, holdfast.UnreachableError), is_unchanged)

    def test_condition_is_sent_as_filter_text(self) -> None:
        self.calls.update("c", only_if={"state": "ringing"})
        self.assertEqual(json.loads(self.send.call_args.args[1].body)["if"], 'state = "ringing"')

    def test_list_in_filter_becomes_in_clause(self) -> None:
        text = filter_text({"queue": ["sales", "b*", None], "day": (date(2026, 1, 2),), "n": {1}, "raw": b"a"})
        self.assertEqual(
            text, r'queue IN ("sales", "b\\*", null) AND day IN ("2026-01-02") AND n IN (1) AND raw = "YQ=="'
        )
        self.assertEqual([filter_text({}), filter_text("")], [None, None])

    def test_invalid_filter_raises(self) -> None:
        mistyped: list[Any] = [{"a": {}}, {"a": [[1]]}, {"a": object()}, [], False]
        for given in mistyped:
            self.assertRaisesRegex(TypeError, "a filter cannot", self.calls.count, given)
        self.assertRaisesRegex(ValueError, "list for queue is empty", self.calls.count, {"queue": []})
        for number in (math.nan, math.inf, Decimal("NaN")):
            self.assertRaisesRegex(ValueError, "finite", filter_text, {"a": number})
        self.send.assert_not_called()

    def test_consistency_token_never_goes_back(self) -> None:
        for step in json.loads((Path(__file__).parents[2] / "tests/positions.json").read_text()):
            self.send.return_value = Answer(200, {"holdfast-session": step["token"]}, {"etag": "1"})
            self.calls.upsert("c")
            self.assertEqual(self.cluster.seen, step["seen"], step["case"])

    def test_string_in_place_of_list_raises(self) -> None:
        for key in ("key", ""):
            self.assertRaisesRegex(TypeError, "must be a list", self.calls.lookup, key)
        self.assertRaisesRegex(TypeError, "must be a list", list, self.calls.export(fields="queue"))

    def test_duplicate_column_names_raise(self) -> None:
        result = {"columns": [{"name": "key"}, {"name": "key"}], "rows": [["a", "b"]], "truncated": False}
        self.send.return_value = Answer(200, {}, result)
        self.assertRaisesRegex(ValueError, '"key".* AS', self.cluster.sql, "acme", "SELECT a.key, b.key FROM a, b")


if __name__ == "__main__":
    unittest.main()
