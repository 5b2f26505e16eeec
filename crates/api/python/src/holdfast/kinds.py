"""The kinds of fields: they turn the JSON of a response into values of Python, and show the slips of a write."""

from __future__ import annotations

import logging
import re
import time
from base64 import b64decode
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from typing import TYPE_CHECKING, Any

from holdfast.errors import HoldfastError
from holdfast.values import usual

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from holdfast.errors import Answer

LOG = logging.getLogger("holdfast")
WARNED: set[tuple[str, str]] = set()
"""The paths of tables, and their fields, for which a slip was logged."""
KNOWN_SECONDS = 60.0
"""The time after which a table is described again."""
EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
PRESENT = range(10**9, 3 * 10**9)
"""The years 2001 to 2065, in seconds. As milliseconds, these are three weeks of 1970."""
QUARTER_HOUR_MS = 900_000
UNITS = {"seconds": 1, "microseconds": 10**6, "nanoseconds": 10**9}
WHOLE = re.compile(r"([0-9]{10,19})(\.[0-9]*)?")
FORMS: dict[str, type] = {"bool": bool, "int": int, "time": int, "float": float, "list": list, "map": dict}
"""The types in JSON of the kinds that are no texts there."""
READERS: dict[str, Callable[[Any], object]] = {
    "time": lambda milliseconds: EPOCH + timedelta(milliseconds=milliseconds),
    "date": date.fromisoformat,
    "decimal": Decimal,
    "bytes": lambda text: b64decode(text, validate=True),
}


def read(kind: str | None, value: object, name: str) -> object:
    """Return the value of a field or column in the type of its kind, or as it is if that type cannot hold it."""
    if kind in READERS and value is not None and _fits(kind, value):
        try:
            return READERS[kind](value)
        except (ArithmeticError, ValueError):
            # An error would keep a program from the other records of a page, and stop a feed for good.
            LOG.warning("%s has a %s that Python's type cannot hold: it is read as without `typed`", name, kind)
    return value


@dataclass
class Kinds:
    """The kinds of the fields of the tables that a client has used, by their paths."""

    request: Callable[[str, str], Awaitable[Answer]]
    known: dict[str, tuple[float, dict[str, str]]] = field(default_factory=dict)

    async def read(self, path: str, records: Sequence[dict[str, Any]]) -> None:
        """Give the fields of records from a response the types of their kinds."""
        if not records:
            return
        named = [pair for record in records for pair in record["fields"].items()]
        kinds = await self._of(path, lambda kinds: all(_fits(kinds.get(name), value) for name, value in named))
        for record in records:
            record["fields"] = {name: read(kinds.get(name), value, name) for name, value in record["fields"].items()}

    async def check(self, path: str, fields: object, *, typed: bool) -> None:
        """Raise `ValueError` for a value that its field would take for another. Few values need the kinds for that.

        Without `typed`, only warn: earlier releases wrote the value, and a program may read the same one back.
        """
        given = fields.items() if isinstance(fields, Mapping) else ()
        slips = [(name, *slip) for name, value in given for slip in _slips(usual(value), typed=typed)]
        if not slips:
            return
        try:
            kinds = await self._of(path, lambda kinds: not typed or all(kinds.get(one[0]) != one[1] for one in slips))
        except HoldfastError as error:
            # The refusal of the write says more.
            if error.kind in {"not-found", "forbidden"}:
                return
            raise
        for name, kind, advice in slips:
            if kinds.get(name) == kind:
                message = f"{name} is a field of the kind {kind}: {advice}"
                if typed:
                    raise ValueError(message)
                if (path, name) not in WARNED:
                    WARNED.add((path, name))
                    LOG.warning(message)

    async def _of(self, path: str, suits: Callable[[dict[str, str]], bool]) -> dict[str, str]:
        """Return the kinds of a table's fields. Known ones that do not suit may be outdated."""
        until, kinds = self.known.get(path, (0.0, {}))
        if time.monotonic() >= until or not suits(kinds):
            kinds = {one["name"]: one["kind"] for one in (await self.request("GET", path)).body["fields"]}
            self.known[path] = (time.monotonic() + KNOWN_SECONDS, kinds)
        return kinds


def _fits(kind: str | None, value: object) -> bool:
    return kind is not None and (value is None or isinstance(value, FORMS.get(kind, str)))


def _slips(value: object, *, typed: bool) -> list[tuple[str, str]]:
    """Return the kinds that would store something else for this value, each with an advice."""
    slips = []
    if typed and isinstance(value, bytes):
        slips.append(("text", "decode the bytes"))
    if typed and isinstance(value, str):
        slips.append(("bytes", "encode the text"))
    found = isinstance(value, str | int | float | Decimal) and WHOLE.fullmatch(str(value))
    if found and (unit := _unit(int(found[1]))):
        slips.append(("time", f"it counts milliseconds, and {value} looks like {unit}; give a datetime with its zone"))
    return slips


def _unit(number: int) -> str | None:
    """Return the unit in which a number is a time of these years, unless that is the millisecond."""
    # A birthday in 1970 begins at a full quarter of an hour, in every zone.
    if number in PRESENT and number % QUARTER_HOUR_MS == 0:
        return None
    return next((unit for unit, scale in UNITS.items() if number // scale in PRESENT), None)
