"""Requests to a cluster: to one node after the other until one answers, and never twice if that could do harm."""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import ssl
import time
import uuid
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import urlencode, urlsplit

from holdfast.nodes import Nodes
from holdfast.table import Table
from holdfast.values import plain

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from holdfast.schema import NodeList

CONNECT_SECONDS = 2.0
"""The time limit of a connection. A node that takes longer is passed over."""
ROUND_PAUSE_SECONDS = 0.05
"""The pause after all nodes were tried. The next ones are twice as long each, up to the limit."""
ROUND_PAUSE_SECONDS_MAX = 0.8
LIST_SECONDS = 2.0
"""The time limit of a request for the list of nodes. After a failure, the next answer leads to another one."""
MIN_SECONDS = 0.5
"""The shortest time limit of an attempt."""
REFUSAL_SECONDS = 3.0
"""The time that a node may need to refuse a write, because it first looks for the region that can carry it out."""
IDEMPOTENCY_KEY = "idempotency-key"
PASSING = {425, 429, 500, 502, 503, 504}
"""Answers after which another node, or the same one a moment later, may do better."""
LOST = {500, 502, 504}
"""Answers after which a write may have been carried out, if they do not say more."""


class HoldfastError(Exception):
    """A request was refused. `kind` is for programs, `detail` for people."""

    def __init__(self, status: int, problem: Mapping[str, Any]) -> None:
        """Read a problem document (RFC 9457)."""
        self.status = status
        self.kind = str(problem.get("type", "")).rsplit("/", 1)[-1]
        self.detail = str(problem.get("detail", ""))
        self.violations: list[dict[str, str]] = list(problem.get("violations") or [])
        self.proposal: int | None = problem.get("proposal")
        """With the kind `approval-required`: the proposal to approve, after which the request can be repeated."""
        named = "; ".join(f"{one.get('at')}: {one.get('message')}" for one in self.violations)
        super().__init__(f"{status} {self.kind}: {self.detail}{' (' + named + ')' if named else ''}")

    @classmethod
    def of(cls, answer: Answer) -> HoldfastError:
        """Read an answer."""
        return cls(answer.status, answer.body if isinstance(answer.body, dict) else {})


class UnavailableError(Exception):
    """No node answered in time. Nothing was changed."""

    meaning = "no node answered in time, and nothing was changed"

    def __init__(self, why: str) -> None:
        """Say what this means, and what the last node did."""
        super().__init__(f"{self.meaning}; {why}")


class OutcomeUnknownError(UnavailableError):
    """The connection was lost during a write, which may have been carried out. Read the record before you repeat it."""

    meaning = "this may have been carried out: look before you repeat it"


class _NotSentError(Exception):
    """There was no connection, so that the request was certainly not carried out."""


@dataclass(frozen=True)
class Answer:
    """The answer to a request."""

    status: int
    headers: Mapping[str, str]
    body: Any


@dataclass(frozen=True)
class _Request:
    method: str
    path: str
    headers: Mapping[str, str]
    body: bytes | None
    attempt_seconds: float | None

    @property
    def is_read(self) -> bool:
        return self.method == "GET"

    @property
    def is_keyed(self) -> bool:
        """Return whether the nodes of a region carry the request out once, however often they get it."""
        return IDEMPOTENCY_KEY in self.headers

    def share(self, left: float) -> float:
        """Return the time limit of an attempt: if it may be repeated, another node could answer in the rest."""
        if self.attempt_seconds is not None:
            return min(self.attempt_seconds, max(left, MIN_SECONDS))
        if self.is_read:
            return max(left / 2, MIN_SECONDS)
        return max(left / 2 if self.is_keyed else left, min(left, REFUSAL_SECONDS), MIN_SECONDS)


@dataclass
class _Node:
    url: str
    tls: ssl.SSLContext
    connection: http.client.HTTPSConnection | None = None

    def attempt(self, request: _Request, left: float) -> tuple[Answer | None, bool, bool, str]:
        """Return the answer, whether it is final, whether a write may have been carried out, and why not."""
        try:
            answer = self.send(request.method, request.path, request.headers, request.body, request.share(left))
        except _NotSentError as error:
            return None, False, False, f"{self.url}: {error}"
        except (OSError, http.client.HTTPException) as error:
            return None, False, not request.is_read, f"{self.url}: {error!r}"
        if answer.status not in PASSING:
            return answer, True, False, ""
        return answer, False, not request.is_read and _may_be_done(answer), f"{self.url}: {HoldfastError.of(answer)}"

    def send(self, method: str, path: str, headers: Mapping[str, str], body: bytes | None, seconds: float) -> Answer:
        """Send a request over the open connection, or a new one."""
        connection = self.connection or self._connect(seconds)
        self.connection = None
        if connection.sock is not None:
            connection.sock.settimeout(seconds)
        connection.request(method, path, body, dict(headers))
        response = connection.getresponse()
        text = response.read()
        if response.will_close:
            connection.close()
        else:
            self.connection = connection
        is_json = "json" in (response.getheader("content-type") or "")
        found = {name.lower(): value for name, value in response.getheaders()}
        return Answer(response.status, found, json.loads(text) if text and is_json else None)

    def _connect(self, seconds: float) -> http.client.HTTPSConnection:
        parts = urlsplit(self.url)
        if parts.scheme != "https" or not parts.hostname:
            message = f"{self.url}: HTTPS is required: use an address such as https://eu-1.example.com:8443"
            raise ValueError(message)
        timeout = min(CONNECT_SECONDS, seconds)
        connection = http.client.HTTPSConnection(parts.hostname, parts.port, timeout=timeout, context=self.tls)
        try:
            connection.connect()
        except OSError as error:
            raise _NotSentError(str(error)) from error
        return connection


@dataclass
class Cluster:
    """Access to a cluster, for one thread; `copy` it for others.

    `regions` has the addresses of each region's nodes, the nearest region first. `ca` is the file with the cluster's
    authority. With `discover`, the client also uses the nodes that the cluster names; turn it off behind a load
    balancer.
    """

    regions: Sequence[Sequence[str]]
    ca: str | None = None
    token: str | None = field(default=None, repr=False)
    seconds: float = 10.0
    seen: str | None = None
    """What this client has seen. Every answer is at least as new, in every region."""
    discover: bool = True
    _nodes: Nodes = field(init=False, repr=False, compare=False)
    _connections: dict[str, _Node] = field(init=False, repr=False, compare=False, default_factory=dict)
    _authorities: Sequence[str] = field(init=False, repr=False, compare=False, default=())
    _tls: ssl.SSLContext = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        """Prepare the connections, which are made when they are needed."""
        if self.ca is not None and not Path(self.ca).is_file():
            message = f"{self.ca}: there is no such file; give the path of the cluster's ca.pem"
            raise FileNotFoundError(message)
        self._tls = ssl.create_default_context(cafile=self.ca)
        self._nodes = Nodes.of(self.regions)

    def copy(self) -> Cluster:
        """Return a client with connections of its own. It knows the nodes that this one has learnt."""
        other = Cluster(self.regions, self.ca, self.token, self.seconds, self.seen, self.discover)
        other._nodes = self._nodes.copy()
        other._trust(self._authorities)
        return other

    def login(self, login: str, password: str, code: str | None = None) -> None:
        """Begin a session. `code` is the one-time code, if the user has a second factor."""
        self.token = None
        answer = self.request("POST", "/v1/sessions", body={"login": login, "password": password, "totp": code})
        self.token = answer.body["token"]

    def table(self, tenant: str, name: str) -> Table:
        """Return a tenant's table."""
        return Table(self, tenant, name)

    def request(
        self,
        method: str,
        path: str,
        *,
        query: Mapping[str, object] | None = None,
        body: object = None,
        headers: Mapping[str, str] | None = None,
        seconds: float | None = None,
        attempt_seconds: float | None = None,
        missing_is_fine: bool = False,
    ) -> Answer:
        """Send a request to any path of the API. Raise `HoldfastError` if it is refused.

        `seconds` is the time limit, and `attempt_seconds` that of each node.
        """
        given = {name: value for name, value in (query or {}).items() if value is not None}
        target = f"{path}?{urlencode(given)}" if given else path
        sent = {"accept": "application/json", **({"authorization": f"Bearer {self.token}"} if self.token else {})}
        if self.seen:
            sent["holdfast-session"] = self.seen
        if method != "GET" and _takes_key(path):
            # Nodes of a region carry out a repeated request once.
            sent[IDEMPOTENCY_KEY] = uuid.uuid4().hex
        content = None
        if body is not None:
            content = json.dumps(body, default=plain).encode()
            sent["content-type"] = "application/json"
        sent.update(headers or {})
        answer = self._deliver(_Request(method, target, sent, content, attempt_seconds), seconds or self.seconds)
        self.seen = answer.headers.get("holdfast-session", self.seen)
        is_fine = missing_is_fine and answer.status == http.client.NOT_FOUND
        if answer.status >= http.client.BAD_REQUEST and not is_fine:
            raise HoldfastError.of(answer)
        return answer

    def _deliver(self, request: _Request, seconds: float) -> Answer:
        """Try one node after the other, until one answers or the time is over."""
        until, pause = time.monotonic() + seconds, ROUND_PAUSE_SECONDS
        refusal, elsewhere, why, doubt = None, None, "no node was tried", ""
        # The region that may have carried a write out. Another one may not know of it yet.
        tied_to: int | None = None
        while time.monotonic() < until:
            for region, url in self._nodes.walk():
                left = until - time.monotonic()
                if tied_to not in {None, region} or left <= 0:
                    continue
                if refusal and tied_to is None and not request.is_read and left < REFUSAL_SECONDS:
                    # Nothing was changed. After an attempt that ends too early, nobody could say so.
                    return refusal
                node = self._connections.setdefault(url, _Node(url, self._tls))
                answer, is_final, may_be_done, why = node.attempt(request, left)
                if answer is not None and self._follow(region, node, answer):
                    elsewhere = answer
                    continue
                if answer is not None and is_final:
                    self._nodes.prefer(region, url)
                    return answer
                refusal = answer or refusal
                if may_be_done and not request.is_keyed:
                    raise OutcomeUnknownError(why)
                if may_be_done:
                    tied_to, doubt = region, why
            time.sleep(pause)
            pause = min(2 * pause, ROUND_PAUSE_SECONDS_MAX)
        if tied_to is not None:
            raise OutcomeUnknownError(doubt)
        return _answered(refusal or elsewhere, why)

    def _follow(self, region: int, node: _Node, answer: Answer) -> bool:
        """Ask for the nodes if an answer shows a later topology, or may mean that the tenant is not in this region.

        Return whether it does mean that.
        """
        epoch = answer.headers.get("holdfast-topology", "")
        if not (self.discover and self.token and epoch.isdecimal()) or answer.status == http.client.UNAUTHORIZED:
            return False
        # The known list may be that of another tenant's session, and the header may be older than the refusal.
        is_forbidden = answer.status == http.client.FORBIDDEN and HoldfastError.of(answer).kind == "forbidden"
        if not is_forbidden and int(epoch) <= self._nodes.epoch:
            return False
        headers = {"accept": "application/json", "authorization": f"Bearer {self.token}"}
        # The answer to the request itself must not be lost over an unreadable list.
        with contextlib.suppress(_NotSentError, OSError, http.client.HTTPException, ValueError, KeyError, TypeError):
            reply = node.send("GET", "/v1/nodes", headers, None, LIST_SECONDS)
            if reply.status == http.client.OK:
                listed: NodeList = reply.body
                if self._nodes.learn(region, listed):
                    self._close({url for _, url in self._nodes.walk()})
                    self._trust(listed["authorities"])
                serving = {one["region"] for one in listed["nodes"]}
                return is_forbidden and bool(serving) and listed["region"] not in serving
        return False

    def _trust(self, authorities: Sequence[str]) -> None:
        """Trust these authorities besides those of `ca`, instead of the ones that the cluster has named before."""
        if tuple(authorities) != self._authorities:
            tls = ssl.create_default_context(cafile=self.ca)
            for pem in authorities:
                tls.load_verify_locations(cadata=pem)
            self._tls, self._authorities = tls, tuple(authorities)
            self._close(set())

    def _close(self, kept: set[str]) -> None:
        """Close the connections to all nodes but these."""
        for url in self._connections.keys() - kept:
            if connection := self._connections.pop(url).connection:
                connection.close()


def _answered(refusal: Answer | None, why: str) -> Answer:
    """Return the refusal with which a request ends, if any node has answered."""
    if refusal is None:
        raise UnavailableError(why)
    return refusal


def _takes_key(path: str) -> bool:
    """Return whether the route of a change takes an idempotency key."""
    return path == "/v1/events" or path.endswith("/transactions") or "/records/" in path


def _may_be_done(answer: Answer) -> bool:
    """Return whether a write with this answer may have been carried out."""
    kind = str(answer.body.get("type", "")) if isinstance(answer.body, dict) else ""
    # Without a kind, something between this client and the cluster lost the answer.
    return kind.endswith(("/timeout", "/internal")) or (not kind and answer.status in LOST)


def connect() -> Cluster:
    """Connect as the environment says.

    `HOLDFAST_API` has the addresses of nodes, with commas inside a region and spaces between regions; `HOLDFAST_CA` and
    `HOLDFAST_TOKEN` are as for the command line. `HOLDFAST_DISCOVER=no` keeps the client to these addresses.
    """
    regions = [region.split(",") for region in os.environ.get("HOLDFAST_API", "").split()]
    if not regions:
        message = "HOLDFAST_API is not set: set it to node addresses, such as https://eu-1.example.com:8443"
        raise ValueError(message)
    discover = os.environ.get("HOLDFAST_DISCOVER") != "no"
    return Cluster(regions, os.environ.get("HOLDFAST_CA"), os.environ.get("HOLDFAST_TOKEN"), discover=discover)
