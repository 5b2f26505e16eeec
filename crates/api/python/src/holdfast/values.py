"""Values of Python as the API takes them, in bodies, filters and paths."""

from __future__ import annotations

import json
import math
import sys
from base64 import b64encode
from collections.abc import Mapping, Sequence
from collections.abc import Set as AbstractSet
from datetime import date
from decimal import Decimal
from enum import Enum
from typing import Any, SupportsFloat
from urllib.parse import quote
from uuid import UUID

Value = str | int | float | bool | date | Decimal | bytes | UUID | Enum | SupportsFloat | None
"""A value of a field. `SupportsFloat` stands for the numbers of numpy."""
Values = Value | Sequence[Value] | AbstractSet[Value]
Key = str | UUID
Filter = Mapping[str, Values] | str | None
"""A text such as `city = "Basel" AND name = "An*"`, or exact values of fields; a list means any of them."""


def sql_parameters(values: Sequence[Values]) -> list[object]:
    """Return the parameters of a query as the API takes them."""
    if isinstance(values, str | bytes) or not isinstance(values, Sequence):
        message = "`parameters` must be a list, with the value of $1 first"
        raise TypeError(message)
    return [_parameter(value) for value in values]


def usual(value: object) -> Any:  # noqa: ANN401
    """Return the value of the standard library for which a member of an enum, a UUID or a value of numpy stands."""
    if isinstance(value, Enum):
        return usual(value.value)
    if isinstance(value, UUID):
        return str(value)
    if isinstance(value, bytearray | memoryview):
        return bytes(value)
    # The NaT of pandas is a `datetime`, which writes itself as "NaT".
    if isinstance(value, date) and value != value:  # noqa: PLR0124
        message = f"{value} cannot be sent: give None for no value"
        raise ValueError(message)
    numpy = sys.modules.get("numpy")
    return _from_numpy(value) if numpy and isinstance(value, numpy.generic | numpy.ndarray) else value


def plain(value: object) -> object:
    """Return a value that `json` does not know as one that it does."""
    given, value = value, usual(value)
    if isinstance(value, date):
        return value.isoformat()
    if isinstance(value, Decimal):
        if not value.is_finite():
            message = f"{value} cannot be sent: give a finite number"
            raise ValueError(message)
        return format(value, "f")
    if isinstance(value, bytes):
        return b64encode(value).decode()
    if isinstance(value, Mapping):
        return dict(value)
    if value is not given:
        return value
    message = f"a {type(value).__name__} cannot be sent: give a text, number, list or dict, or None for no value"
    raise TypeError(message)


def literal(value: Value, *, prefix: bool = False) -> str:
    """Return a value as it stands in a filter. With `prefix`, it matches the texts that begin with it.

    It is not for SQL, which takes parameters.
    """
    value = usual(value)
    if not isinstance(value, str | int | float | date | Decimal | bytes | None):
        message = f"a filter cannot hold a {type(value).__name__}: give a text, number, boolean, date or None"
        raise TypeError(message)
    if isinstance(value, float | Decimal) and not math.isfinite(value):
        message = f"a filter cannot hold {value}: give a finite number"
        raise ValueError(message)
    if not isinstance(value, str):
        return json.dumps(value, default=plain)
    if prefix:
        return json.dumps(f"{value}*")
    # A star at the end would stand for anything.
    return json.dumps(f"{value[:-1]}\\*" if value.endswith("*") else value)


def where(conditions: Mapping[str, Values]) -> str:
    """Return the filter for fields that have exactly these values, or any of a list."""
    return " AND ".join(_comparison(name, values) for name, values in conditions.items())


def filter_text(conditions: Filter) -> str | None:
    """Return a filter as text, or `None` if it has no condition."""
    if isinstance(conditions, Mapping):
        return where(conditions) or None
    if not isinstance(conditions, str | None):
        message = f"a filter cannot be a {type(conditions).__name__}: give a text or a dict"
        raise TypeError(message)
    return conditions or None


def segment(text: Key) -> str:
    """Return a name or key as it stands in a path."""
    text = usual(text)
    if not isinstance(text, str | bytes):
        message = f"a name or key cannot be a {type(text).__name__}: give a text"
        raise TypeError(message)
    return quote(text, safe="")


def _from_numpy(value: Any) -> object:  # noqa: ANN401
    if value.ndim:
        return [usual(item) for item in value]
    if value.dtype.kind == "f":
        # `item` would make 0.10000000149 of the 0.1 of a `float32`, and 0 of a masked number.
        return float(str(value))
    # `item` would make a number of a time in nanoseconds, and None of NaT.
    if value.dtype.kind in "biuSU" or (value.dtype == "datetime64[D]" and isinstance(value.item(), date)):
        return value.item()
    message = f"{value!r} cannot be sent: give a number, a text, a date, or a datetime with its zone"
    raise TypeError(message)


def _parameter(value: Values) -> object:
    value = usual(value)
    if isinstance(value, bytes):
        return f"\\x{value.hex()}"
    if isinstance(value, Sequence | AbstractSet) and not isinstance(value, str):
        return [_parameter(item) for item in value]
    if isinstance(value, Decimal) or (isinstance(value, int) and abs(value) >= 2**63):
        return {"$decimal": Decimal(value)}
    return value


def _comparison(name: str, values: Values) -> str:
    values = usual(values)
    if isinstance(values, str | bytes) or not isinstance(values, Sequence | AbstractSet):
        return f"{name} = {literal(values)}"
    if not values:
        message = f"the list for {name} is empty: give at least one value"
        raise ValueError(message)
    return f"{name} IN ({', '.join(map(literal, values))})"
