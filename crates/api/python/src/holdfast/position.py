"""The position of a client. It never goes back, in whichever order and from whichever regions responses arrive."""

from __future__ import annotations

import re
from base64 import urlsafe_b64decode

HEAD_BYTES = 5
SIGNATURE_BYTES = 32
NUMBER = re.compile(rb"[\x80-\xff]*[\x00-\x7f]")

Vector = dict[tuple[int, int], int]


def advance(seen: str | None, token: str) -> str:
    """Return a position with the changes of both: one of them, or several tokens that the next node will merge."""
    if not seen or seen == token:
        return token
    signed = token.partition("~")[0]
    try:
        new, known = _vector(signed), {part: _vector(part) for part in seen.split("~") if "." not in part}
    except (ValueError, IndexError):
        return token
    kept = [part for part, vector in known.items() if not _covers(new, vector)]
    if not kept:
        return token
    return seen if any(_covers(known[part], new) for part in kept) else "~".join([signed, *kept])


def _covers(one: Vector, other: Vector) -> bool:
    return all(one.get(origin, 0) >= sequence for origin, sequence in other.items())


def _vector(token: str) -> Vector:
    """Read a token as docs/reference/interface.md describes it."""
    data = urlsafe_b64decode(f"{token}==")
    if data[0] != 1:
        raise ValueError(token)
    encoded = NUMBER.findall(data[HEAD_BYTES + 1 + data[HEAD_BYTES] : -SIGNATURE_BYTES])
    _tenant, _count, *rest = (sum((byte & 0x7F) << 7 * at for at, byte in enumerate(one)) for one in encoded)
    return {(rest[at], rest[at + 1]): rest[at + 2] for at in range(0, len(rest), 3)}
