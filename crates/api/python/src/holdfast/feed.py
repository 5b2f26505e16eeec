"""The loop of a follower: it asks for changes, goes on in another region, and leaves out those that come again."""

from __future__ import annotations

import inspect
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping

    from holdfast.errors import Answer

WAIT_SECONDS = 10
"""The time that a node waits for changes."""
ANSWER_SECONDS = 15
"""The time in which it must have answered then."""
GIVE_UP_SECONDS = 60
"""The time after which a follower says that no node answers."""
KNOWN_MAX = 10_000
"""The number of changes that are recognised if they come again."""


async def follow(
    request: Callable[..., Awaitable[Answer]],
    query: Mapping[str, object],
    start: str | Callable[[], Awaitable[str]],
    on_position: Callable[[str], object] | None,
) -> AsyncGenerator[tuple[dict[str, Any], str], None]:
    """Return each change with a position from which none after it is missed. `request` asks the route."""
    known: dict[str, None] = {}
    at = await start() if callable(start) else start
    while True:
        if on_position and inspect.isawaitable(kept := on_position(at)):
            await kept
        answer = await request(
            query={"wait": WAIT_SECONDS, **query},
            headers={"holdfast-session": at},
            seconds=GIVE_UP_SECONDS,
            attempt_seconds=ANSWER_SECONDS,
        )
        changes, after = answer.body["changes"], answer.headers["holdfast-session"]
        for item in changes:
            if item["id"] not in known:
                known[item["id"]] = None
                if len(known) > KNOWN_MAX:
                    del known[next(iter(known))]
                yield item, after if item is changes[-1] else at
        at = after
