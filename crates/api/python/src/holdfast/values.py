"""Values of Python as the API takes them, in bodies, filters and paths."""

from __future__ import annotations

import json
import math
from base64 import b64encode
from collections.abc import Mapping, Sequence
from collections.abc import Set as AbstractSet
from datetime import date
from decimal import Decimal
from urllib.parse import quote

Value = str | int | float | bool | date | Decimal | bytes | None
Values = Value | Sequence[Value] | AbstractSet[Value]
Filter = Mapping[str, Values] | str | None
"""A text such as `city = "Basel" AND name = "An*"`, or exact values of fields; a list means any of them."""


def sql_parameters(values: Sequence[Values]) -> list[object]:
    """Return the parameters of a query as the API takes them."""
    if isinstance(values, str | bytes) or not isinstance(values, Sequence):
        message = "`parameters` must be a list, with the value of $1 first"
        raise TypeError(message)
    return [_parameter(value) for value in values]


def plain(value: object) -> str:
    """Return a date, a time, an exact number or bytes as text, for JSON."""
    if isinstance(value, date):
        return value.isoformat()
    if isinstance(value, Decimal):
        if not value.is_finite():
            message = f"{value} cannot be sent: give a finite number"
            raise ValueError(message)
        return format(value, "f")
    if isinstance(value, bytes):
        return b64encode(value).decode()
    message = f"a {type(value).__name__} cannot be sent: give it as a text"
    raise TypeError(message)


def literal(value: Value, *, prefix: bool = False) -> str:
    """Return a value as it stands in a filter. With `prefix`, it matches the texts that begin with it.

    It is not for SQL, which takes parameters.
    """
    if not isinstance(value, Value):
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


def segment(text: str) -> str:
    """Return a name or key as it stands in a path."""
    if not isinstance(text, str | bytes):
        message = f"a name or key cannot be a {type(text).__name__}: give a text"
        raise TypeError(message)
    return quote(text, safe="")


def _parameter(value: Values) -> object:
    if isinstance(value, bytes):
        return f"\\x{value.hex()}"
    if isinstance(value, Sequence | AbstractSet) and not isinstance(value, str):
        return [_parameter(item) for item in value]
    if isinstance(value, Decimal) or (isinstance(value, int) and abs(value) >= 2**63):
        return {"$decimal": Decimal(value)}
    return value


def _comparison(name: str, values: Values) -> str:
    if isinstance(values, str | bytes) or not isinstance(values, Sequence | AbstractSet):
        return f"{name} = {literal(values)}"
    if not values:
        message = f"the list for {name} is empty: give at least one value"
        raise ValueError(message)
    return f"{name} IN ({', '.join(map(literal, values))})"
