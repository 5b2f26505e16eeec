"""The course of a request: to one node after the other until one answers, and never twice if that could do harm."""

from __future__ import annotations

import contextlib
import json
import math
import re
import time
from dataclasses import dataclass, field, replace
from http import HTTPStatus
from typing import TYPE_CHECKING

from holdfast.connections import LostError, Message, NotSentError
from holdfast.errors import Answer, HoldfastError, OutcomeUnknownError, UnreachableError

if TYPE_CHECKING:
    from holdfast.connections import Pool
    from holdfast.nodes import Nodes
    from holdfast.schema import NodeList

ROUND_PAUSE_SECONDS = 0.05
"""The pause after all nodes were tried. The next ones are twice as long each, up to the limit."""
ROUND_PAUSE_SECONDS_MAX = 0.8
ASIDE_SECONDS = 2.0
"""The time limit of the client's own requests. After a failure, a later attempt leads to another one."""
MIN_SECONDS = 0.5
"""The shortest time limit of an attempt."""
REFUSAL_SECONDS = 3.0
"""The time that a node may need to refuse a write, because it first looks for the region that can carry it out."""
IDEMPOTENCY_KEY = "idempotency-key"
PASSING = {425, 429, 500, 502, 503, 504}
"""Answers after which another node, or the same one a moment later, may do better."""
LOST = {500, 502, 504}
"""Answers after which a write may have been carried out, if they do not say more."""
QUERY = re.compile(r"/v1/tenants/[^/]+/(sql|tables/[^/]+/lookup)(\?|$)")
WRITE = re.compile(r"(/v1/tenants/[^/]+)/(?:transactions|tables/([^/]+)/records)(?:[/?]|$)")


def is_read(method: str, path: str) -> bool:
    """Return whether a request changes nothing."""
    return method in {"GET", "HEAD"} or bool(QUERY.match(path))


def takes_key(method: str, path: str) -> bool:
    """Return whether the nodes of a region can carry a request out once, however often they get it."""
    return not is_read(method, path) and (path.partition("?")[0] == "/v1/events" or bool(WRITE.match(path)))


@dataclass
class Delivery:
    """One request. `attempt_seconds` is the time limit of each node, and `behind_seconds` that of the kind `behind`."""

    pool: Pool
    nodes: Nodes
    message: Message
    discover: bool
    until: float
    attempt_seconds: float | None
    behind_seconds: float
    first: str | None = None
    """The node that is asked first."""
    _tied_to: int | None = field(init=False, default=None)
    """The region that may have carried the write out. Another one may not know of it yet."""
    _refusal: Answer | None = field(init=False, default=None)
    _elsewhere: Answer | None = field(init=False, default=None)
    """The refusal of a region that does not have the tenant. It is the result only if no other node has answered."""
    _why: str = field(init=False, default="no node was tried")

    @property
    def _is_write(self) -> bool:
        return not is_read(self.message.method, self.message.path)

    async def run(self) -> Answer:
        """Try one node after the other, until one answers or the time is over."""
        pause, behind_until = ROUND_PAUSE_SECONDS, math.inf
        while time.monotonic() < min(self.until, behind_until):
            if answer := await self._round():
                return answer
            # A follower waits long for a node, but not for changes that are lost with their region.
            is_behind = self._refusal is not None and self._refusal.status == HTTPStatus.TOO_EARLY
            behind_until = min(behind_until, time.monotonic() + self.behind_seconds) if is_behind else math.inf
            await self.pool.kind.pause(pause)
            pause = min(2 * pause, ROUND_PAUSE_SECONDS_MAX)
        if self._tied_to is not None:
            raise OutcomeUnknownError(self._why)
        if refusal := self._refusal or self._elsewhere:
            return refusal
        raise UnreachableError(self._why)

    async def _round(self) -> Answer | None:
        asked = []
        for region, url in self.nodes.walk(self.first):
            asked.append(url)
            # A copy may have learnt them. With an unreadable one, the earlier ones stay.
            with contextlib.suppress(OSError, ValueError, TypeError):
                self.pool.trust(self.nodes.authorities)
            left = self.until - time.monotonic()
            if left <= 0:
                break
            if self._refusal and self._tied_to is None and self._is_write and left < REFUSAL_SECONDS:
                # Nothing was changed. After an attempt that ends too early, nobody could say so.
                return self._refusal
            if self._tied_to not in {None, region}:
                if not await self._has_write(url):
                    continue
                self._tied_to = region
            if answer := await self._attempt(region, url, left):
                self.nodes.prefer(region, url, answer.headers.get("holdfast-leader") if self.discover else None, asked)
                return replace(answer, node=url)
        return None

    async def _attempt(self, region: int, url: str, left: float) -> Answer | None:
        """Return the answer of a node, if it is final."""
        try:
            answer = await self.pool.send(url, self.message, self._share(left))
        except (NotSentError, LostError) as error:
            self._why, may_be_done = f"{url}: {error}", isinstance(error, LostError)
        else:
            if await self._follow(region, url, answer):
                self._elsewhere = answer
                return None
            if answer.status not in PASSING:
                return answer
            problem = HoldfastError.of(answer)
            self._refusal, self._why = answer, f"{url}: {problem}"
            # Without a kind, something between this client and the cluster lost the answer.
            may_be_done = problem.kind in {"timeout", "internal"} if problem.kind else answer.status in LOST
        if may_be_done and self._is_write:
            if IDEMPOTENCY_KEY not in self.message.headers:
                raise OutcomeUnknownError(self._why)
            self._tied_to = region
        return None

    def _share(self, left: float) -> float:
        """Return the time limit of an attempt: if it may be repeated, another node could answer in the rest."""
        if self.attempt_seconds is not None:
            return min(self.attempt_seconds, max(left, MIN_SECONDS))
        if not self._is_write:
            return max(left / 2, MIN_SECONDS)
        is_keyed = IDEMPOTENCY_KEY in self.message.headers
        return max(left / 2 if is_keyed else left, min(left, REFUSAL_SECONDS), MIN_SECONDS)

    async def _has_write(self, url: str) -> bool:
        """Return whether the write has replicated to the region of this node, which then does not repeat it.

        A check that cannot hold changes nothing, and succeeds only if the region knows its key.
        """
        found = WRITE.match(self.message.path)
        if found is None:
            return False
        with contextlib.suppress(NotSentError, LostError, ValueError, LookupError, TypeError):
            table = found[2] or json.loads(self.message.body or b"")["operations"][0]["table"]
            body = json.dumps({"operations": [{"op": "check", "table": table, "key": "-", "if_match": "-"}]})
            headers = {name: self.message.headers[name] for name in ("authorization", IDEMPOTENCY_KEY)}
            headers["content-type"] = "application/json"
            inquiry = Message("POST", f"{found[1]}/transactions", headers, body.encode())
            return "idempotency-replayed" in (await self.pool.send(url, inquiry, ASIDE_SECONDS)).headers
        return False

    async def _follow(self, region: int, url: str, answer: Answer) -> bool:
        """Ask for the nodes if an answer shows another topology, or may mean that the tenant is not in this region.

        Return whether it does mean that.
        """
        epoch, token = answer.headers.get("holdfast-topology", ""), self.message.headers.get("authorization")
        if not (self.discover and token and epoch.isdecimal()) or answer.status == HTTPStatus.UNAUTHORIZED:
            return False
        # The known list may be that of another tenant's session, and the header may be older than the refusal.
        is_forbidden = answer.status == HTTPStatus.FORBIDDEN and HoldfastError.of(answer).kind == "forbidden"
        if not is_forbidden and int(epoch) == self.nodes.epoch:
            return False
        # The answer to the request itself must not be lost over an unreadable list.
        with contextlib.suppress(NotSentError, LostError, OSError, ValueError, KeyError, TypeError):
            reply = await self.pool.send(url, Message("GET", "/v1/nodes", {"authorization": token}), ASIDE_SECONDS)
            if reply.status == HTTPStatus.OK:
                listed: NodeList = reply.body
                if self.nodes.learn(region, listed):
                    self.pool.close(kept=[url for _, url in self.nodes.walk()])
                serving = {one["region"] for one in listed["nodes"]}
                return is_forbidden and bool(serving) and listed["region"] not in serving
        return False
