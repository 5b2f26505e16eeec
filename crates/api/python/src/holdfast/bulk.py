"""Writes of many records: in batches, without the records that are refused, and with a report."""

from __future__ import annotations

import json
import re
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import TYPE_CHECKING, Any

from holdfast.errors import HoldfastError
from holdfast.values import plain, segment

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable

BATCH_RECORDS = 100
BATCH_BYTES = 256 * 1024
OPERATION = re.compile(r"operations\[(\d+)\]")
OF_A_RECORD = {"invalid", "conflict", "too-large", "not-instructed"}
"""The kinds of refusals that need not hold for other records."""

Operation = dict[str, Any]


@dataclass(frozen=True)
class Refusal:
    """A record that was not written."""

    index: int
    """Its place in the input, from 0."""
    key: str | None
    reason: str


@dataclass
class Report:
    """The result of a bulk write."""

    keys: list[str] = field(default_factory=list)
    """The keys of the records that were written or deleted, in the order of the input."""
    refused: list[Refusal] = field(default_factory=list)
    done: int = 0
    """The number of records at the beginning of the input that are dealt with."""


class BulkError(Exception):
    """A bulk write has refused records, or has stopped early; then `__cause__` says why."""

    def __init__(self, message: str, report: Report) -> None:
        """Keep the report."""
        super().__init__(message, report)
        self.report = report

    def __str__(self) -> str:
        """Leave the report out, which can be long."""
        return str(self.args[0])


@dataclass
class Bulk:
    """One bulk write. `check` raises for fields with a slip, and `send` carries out a transaction."""

    check: Callable[[object], Awaitable[None]]
    send: Callable[[list[Operation]], Awaitable[list[dict[str, Any]]]]
    report: Report = field(default_factory=Report)

    async def run(self, operations: Iterable[Operation]) -> Report:
        """Write all operations in their order."""
        report = self.report
        try:
            await self._write_all(operations)
        except Exception as error:
            report.refused[:] = sorted((one for one in report.refused if one.index < report.done), key=_index)
            message = f"stopped after {report.done} records: {error}"
            raise BulkError(message, report) from error
        if report.refused:
            report.refused.sort(key=_index)
            first = report.refused[0]
            message = f"{len(report.refused)} of {report.done} records were refused; at {first.index}: {first.reason}"
            raise BulkError(message, report)
        return report

    async def _write_all(self, operations: Iterable[Operation]) -> None:
        batch: dict[int, Operation] = {}
        keys: set[object] = set()
        size, count = 0, 0
        for count, given in enumerate(operations, 1):
            try:
                await self.check(given.get("fields") or given.get("set"))
                # A copy, because a generator may give the same dict again with other values.
                text = json.dumps(given, default=plain, allow_nan=False)
                operation = json.loads(text)
                if "key" in operation:
                    segment(operation["key"])
            except (TypeError, ValueError) as error:
                self.report.refused.append(Refusal(count - 1, given.get("key"), str(error)))
                continue
            is_repeated = "key" in operation and operation["key"] in keys
            if len(batch) == BATCH_RECORDS or size + len(text) > BATCH_BYTES or is_repeated:
                await self._write(batch)
                batch, keys, size = {}, set(), 0
            batch[count - 1] = operation
            keys.add(operation.get("key"))
            size += len(text)
        await self._write(batch)
        self.report.done = count

    async def _write(self, batch: dict[int, Operation]) -> None:
        while batch:
            try:
                results = await self.send(list(batch.values()))
            except HoldfastError as error:
                await self._leave_out(batch, error)
            else:
                self.report.keys += (
                    result.get("key") or one["key"] for one, result in zip(batch.values(), results, strict=True)
                )
                self.report.done = max(batch) + 1
                return

    async def _leave_out(self, batch: dict[int, Operation], error: HoldfastError) -> None:
        """Remove the operations that an error is about, or write the first half of a batch that is too large."""
        places = list(batch)
        # The error of an operation names its object in `detail` only.
        is_gone = error.status == HTTPStatus.NOT_FOUND and error.detail.endswith(" record")
        if error.kind not in OF_A_RECORD and not is_gone:
            raise error
        if blamed := _blamed(error, len(batch)):
            for at, reason in blamed.items():
                key = batch.pop(places[at]).get("key")
                if not is_gone:
                    self.report.refused.append(Refusal(places[at], key, reason))
        elif error.kind == "too-large":
            await self._write({place: batch.pop(place) for place in places[: len(places) // 2]})
        else:
            raise error


def _index(refusal: Refusal) -> int:
    return refusal.index


def _blamed(error: HoldfastError, count: int) -> dict[int, str]:
    """Return the reason for each operation that an error names."""
    reasons: dict[int, str] = {}
    for one in error.violations:
        if found := OPERATION.match(one["at"]):
            reasons.setdefault(int(found[1]), f"{one['at'][found.end() :].lstrip('.') or 'record'}: {one['message']}")
    at = error.problem.get("operation", 0 if count == 1 else None)
    return reasons or ({} if at is None else {at: OPERATION.sub("record", error.detail)})
