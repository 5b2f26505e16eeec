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
from holdfast.errors import Answer
from holdfast.values import filter_text


class Values(unittest.TestCase):
    """A client whose requests are recorded."""

    def setUp(self) -> None:
        self.send = self.enterContext(mock.patch("holdfast.connections.Pool.send"))
        self.send.return_value = Answer(200, {}, {"etag": "1"})
        self.cluster = holdfast.Cluster([["https://e1"]])
        self.calls = self.cluster.table("acme", "calls")

    def test_an_empty_condition_stops_the_write(self) -> None:
        empty: list[dict[str, Any]] = [{"only_if": ""}, {"only_if": " "}, {"only_if": {}}, {"etag": ""}]
        for given in empty:
            self.assertRaisesRegex(ValueError, "is empty", self.calls.update, "c", {}, **given)
            self.assertRaisesRegex(ValueError, "is empty", self.calls.replace, "c", {}, **given)
            self.assertRaisesRegex(ValueError, "is empty", self.calls.delete, "c", **given)
        self.assertRaisesRegex(ValueError, "is empty", self.calls.upsert, "c", only_if="")
        self.send.assert_not_called()

    def test_a_query_names_its_recipient(self) -> None:
        self.send.return_value = Answer(200, {}, {"columns": [], "rows": [], "truncated": False})
        self.cluster.sql("acme", "SELECT 1", recipient="billing")
        self.assertEqual(self.send.call_args.args[1].headers["holdfast-recipient"], "billing")

    def test_a_stale_feed_warns_and_goes_on(self) -> None:
        change = {"id": "1", "key": "c", "region": "eu", "changed_ms": 1, "changed": ["a"], "record": None}
        self.send.return_value = Answer(200, {"holdfast-session": "Ag"}, {"changes": [change], "stale": True})
        with self.assertLogs("holdfast", "WARNING"):
            self.assertEqual(next(self.calls.follow("Ag", "a = 1")).key, "c")

    def test_a_condition_is_sent(self) -> None:
        self.calls.update("c", only_if={"state": "ringing"})
        self.assertEqual(json.loads(self.send.call_args.args[1].body)["if"], 'state = "ringing"')

    def test_a_list_in_a_filter_means_any_of_its_values(self) -> None:
        text = filter_text({"queue": ["sales", "b*", None], "day": (date(2026, 1, 2),), "n": {1}, "raw": b"a"})
        self.assertEqual(
            text, r'queue IN ("sales", "b\\*", null) AND day IN ("2026-01-02") AND n IN (1) AND raw = "YQ=="'
        )
        self.assertEqual([filter_text({}), filter_text("")], [None, None])

    def test_an_unusable_filter_raises(self) -> None:
        mistyped: list[Any] = [{"a": {}}, {"a": [[1]]}, {"a": object()}, [], False]
        for given in mistyped:
            self.assertRaisesRegex(TypeError, "a filter cannot", self.calls.count, given)
        self.assertRaisesRegex(ValueError, "list for queue is empty", self.calls.count, {"queue": []})
        for number in (math.nan, math.inf, Decimal("NaN")):
            self.assertRaisesRegex(ValueError, "finite", filter_text, {"a": number})
        self.send.assert_not_called()

    def test_the_position_never_goes_back(self) -> None:
        for step in json.loads((Path(__file__).parents[2] / "tests/positions.json").read_text()):
            self.send.return_value = Answer(200, {"holdfast-session": step["token"]}, {"etag": "1"})
            self.calls.upsert("c")
            self.assertEqual(self.cluster.seen, step["seen"], step["case"])

    def test_a_text_is_no_list(self) -> None:
        for key in ("key", ""):
            self.assertRaisesRegex(TypeError, "must be a list", self.calls.lookup, key)
        self.assertRaisesRegex(TypeError, "must be a list", list, self.calls.export(fields="queue"))

    def test_columns_of_the_same_name_raise(self) -> None:
        result = {"columns": [{"name": "key"}, {"name": "key"}], "rows": [["a", "b"]], "truncated": False}
        self.send.return_value = Answer(200, {}, result)
        self.assertRaisesRegex(ValueError, '"key".* AS', self.cluster.sql, "acme", "SELECT a.key, b.key FROM a, b")


if __name__ == "__main__":
    unittest.main()
