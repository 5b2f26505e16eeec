"""Access to a cluster: sessions, tables, transactions, SQL, and requests to any route."""

from __future__ import annotations

import asyncio
import json
import os
import time
import uuid
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Self, Unpack, cast
from urllib.parse import urlencode

from holdfast import blocking, kinds
from holdfast.bucket import AsyncBucket, Bucket
from holdfast.connections import Blocking, Connection, Message, Pool, Streams
from holdfast.delivery import IDEMPOTENCY_KEY, Delivery, is_read, takes_key
from holdfast.errors import Answer, HoldfastError, OutcomeUnknownError, UnavailableError
from holdfast.lock import LOCK
from holdfast.nodes import Nodes
from holdfast.position import advance
from holdfast.table import LOG, SCAN_SECONDS, AsyncTable, Table
from holdfast.values import Values, plain, segment, sql_parameters

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence

    from holdfast.schema import NewTable, OperationBody, OperationResult, TableList, TableView

__all__ = [
    "Answer",
    "AsyncCluster",
    "Cluster",
    "HoldfastError",
    "OutcomeUnknownError",
    "UnavailableError",
    "connect",
    "connect_async",
]


@dataclass
class AsyncCluster:
    """Access to a cluster, for asyncio. Tasks may share it.

    `regions` has the addresses of each region's nodes, the nearest region first. `ca` is the file with the cluster's
    authority. With `discover`, the client also uses the nodes that the cluster names; turn it off behind a load
    balancer. With `typed`, records and rows have a `datetime`, `date`, `Decimal` or `bytes` where JSON has a number or
    a text.
    """

    regions: Sequence[Sequence[str]]
    ca: str | None = None
    token: str | None = field(default=None, repr=False)
    seconds: float = 10.0
    seen: str | None = None
    """The position of this client. Every answer is at least as new, in every region."""
    discover: bool = True
    _kind: type[Connection] = field(repr=False, default=Streams)
    typed: bool = field(default=False, kw_only=True)
    _kinds: dict[str, tuple[float, dict[str, str]]] = field(init=False, repr=False, compare=False, default_factory=dict)
    _begun: set[asyncio.Task[str]] = field(init=False, repr=False, compare=False, default_factory=set)
    _nodes: Nodes = field(init=False, repr=False, compare=False)
    _pool: Pool = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        """Prepare the connections, which are made when they are needed."""
        self._pool = Pool(self._kind, self.ca)
        self._nodes = Nodes.of(self.regions)

    async def __aenter__(self) -> Self:
        """Return the client, which is closed at the end of the block."""
        return self

    async def __aexit__(self, *_: object) -> None:
        """Close the client."""
        self.close()

    def close(self) -> None:
        """Close the idle connections."""
        self._pool.close()

    def copy(self) -> AsyncCluster:
        """Return a client with connections and a position of its own. Both share what they learn of the nodes."""
        other = AsyncCluster(self.regions, self.ca, self.token, self.seconds, self.seen, self.discover, self._kind)
        other.typed, other._nodes, other._kinds = self.typed, self._nodes, self._kinds
        return other

    @property
    def kinds(self) -> kinds.Kinds:
        """Return what the client knows of the fields of tables."""
        return kinds.Kinds(self.request, self._kinds)

    def begin(self, work: Callable[[], Coroutine[Any, Any, str]]) -> Callable[[], Awaitable[str]]:
        """Begin a read now, ahead of this client's later writes. The returned function gives its result or error."""
        if self._kind is Blocking:
            return blocking.at_once(work())
        try:
            task = asyncio.get_running_loop().create_task(work())
        except RuntimeError:
            return work
        self._begun.add(task)
        task.add_done_callback(self._begun.discard)
        # Nobody may ever ask for the error.
        task.add_done_callback(lambda task: task.cancelled() or task.exception())
        return lambda: task

    async def login(self, login: str, password: str, code: str | None = None) -> None:
        """Begin a session. `code` is the one-time code, if the user has a second factor."""
        self.token = None
        answer = await self.request("POST", "/v1/sessions", body={"login": login, "password": password, "totp": code})
        self.token = answer.body["token"]

    def table(self, tenant: str, name: str) -> AsyncTable:
        """Return a tenant's table."""
        return AsyncTable(self, tenant, name)

    def bucket(self, tenant: str, name: str) -> AsyncBucket:
        """Return a tenant's bucket of recordings."""
        return AsyncBucket(self, tenant, name)

    async def tables(self, tenant: str) -> TableList:
        """Return the descriptions of a tenant's tables."""
        return cast("TableList", (await self.request("GET", f"{_path(tenant)}/tables")).body)

    async def create_table(self, tenant: str, **table: Unpack[NewTable]) -> TableView:
        """Create a table; `NewTable` lists its settings. Refused with the kind `conflict` if it exists."""
        answer = await self.request("POST", f"{_path(tenant)}/tables", body=table)
        self._kinds.clear()
        return cast("TableView", answer.body)

    async def transact(self, tenant: str, operations: Sequence[OperationBody]) -> list[OperationResult]:
        """Carry out all operations or none, and return the result of each."""
        listed: list[Any] = list(operations)
        for one in listed:
            if isinstance(one, dict) and isinstance(one.get("table"), str):
                path = self.table(tenant, one["table"]).path
                await self.kinds.check(path, one.get("fields") or one.get("set"), typed=self.typed)
        answer = await self.request("POST", f"{_path(tenant)}/transactions", body={"operations": listed})
        return cast("list[OperationResult]", answer.body["results"])

    async def sql(
        self,
        tenant: str,
        sql: str,
        parameters: Sequence[Values] = (),
        *,
        time_zone: str | None = None,
        dialect: str | None = None,
        recipient: str | None = None,
    ) -> list[dict[str, Any]]:
        """Run a `SELECT` over a tenant's tables, and return its rows by column name.

        `parameters` are the values of `$1`, `$2` and so on; a list among them is for `= ANY($1)`.
        `dialect` is `postgresql` or `legacy`; the default is that of the cluster.
        With a registered `recipient`, the server checks, inspects and logs the transfer.
        Raise `OverflowError` if the rows are too many, and `ValueError` if two columns have the same name.
        """
        body: dict[str, object] = {"sql": sql, "time_zone": time_zone}
        if values := sql_parameters(parameters):
            body["parameters"] = values
        if dialect is not None:
            body["dialect"] = dialect
        path, headers = f"{_path(tenant)}/sql", None if recipient is None else {"holdfast-recipient": recipient}
        result = (await self.request("POST", path, body=body, headers=headers, seconds=SCAN_SECONDS)).body
        if result["truncated"]:
            message = f"the result is cut after {len(result['rows'])} rows: narrow the query, or add LIMIT"
            raise OverflowError(message)
        names = [column["name"] for column in result["columns"]]
        if repeated := [name for name in names if names.count(name) > 1]:
            message = f'several columns are named "{repeated[0]}": give each its own name with AS'
            raise ValueError(message)
        of_columns = [column["kind"] if self.typed else None for column in result["columns"]]
        return [dict(zip(names, map(kinds.read, of_columns, row, names), strict=True)) for row in result["rows"]]

    async def request(  # noqa: PLR0913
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
        node: str | None = None,
    ) -> Answer:
        """Send a request to any path of the API. Raise `HoldfastError` if it is refused.

        `seconds` is the time limit, and `attempt_seconds` that of each node. `node` is asked first.
        """
        if self._begun and not is_read(method, path):
            loop = asyncio.get_running_loop()
            if begun := [task for task in self._begun if task.get_loop() is loop]:
                await asyncio.wait(begun)
        given = {name: value for name, value in (query or {}).items() if value is not None}
        given |= {name: json.dumps(value) for name, value in given.items() if isinstance(value, bool)}
        message = self._message(method, f"{path}?{urlencode(given)}" if given else path, body, headers or {})
        until = time.monotonic() + (seconds or self.seconds)
        limits = until, attempt_seconds, self.seconds
        answer = await Delivery(self._pool, self._nodes, message, self.discover, *limits, node).run()
        if token := answer.headers.get("holdfast-session"):
            with LOCK:
                self.seen = advance(self.seen, token)
        is_fine = missing_is_fine and answer.status == HTTPStatus.NOT_FOUND
        if answer.status >= HTTPStatus.BAD_REQUEST and not is_fine:
            raise HoldfastError.of(answer)
        if answer.status == HTTPStatus.ACCEPTED and isinstance(answer.body, dict):
            _warn_if_unconfirmed(answer.body)
        return answer

    def _message(self, method: str, path: str, body: object, headers: Mapping[str, str]) -> Message:
        sent = {"accept": "application/json", **({"authorization": f"Bearer {self.token}"} if self.token else {})}
        if seen := self.seen:
            sent["holdfast-session"] = seen
        if takes_key(method, path):
            sent[IDEMPOTENCY_KEY] = uuid.uuid4().hex
        content = None
        if body is not None:
            content = json.dumps(body, default=plain, allow_nan=False).encode()
            sent["content-type"] = "application/json"
        return Message(method, path, sent | {name.lower(): value for name, value in headers.items()}, content)


class Cluster:
    """Access to a cluster, for any threads and forked processes. It is an `AsyncCluster` whose methods block."""

    regions: Sequence[Sequence[str]] = blocking.shared("regions")
    ca: str | None = blocking.shared("ca")
    token: str | None = blocking.shared("token")
    seconds: float = blocking.shared("seconds")
    seen: str | None = blocking.shared("seen")
    discover: bool = blocking.shared("discover")
    typed: bool = blocking.shared("typed")

    def __init__(
        self,
        regions: Sequence[Sequence[str]],
        ca: str | None = None,
        token: str | None = None,
        seconds: float = 10.0,
        seen: str | None = None,
        discover: bool = True,  # noqa: FBT001, FBT002
        *,
        typed: bool = False,
    ) -> None:
        """Prepare the connections, which are made when they are needed."""
        self.inner = AsyncCluster(regions, ca, token, seconds, seen, discover, Blocking, typed=typed)

    def __enter__(self) -> Self:
        """Return the client, which is closed at the end of the block."""
        return self

    def __exit__(self, *_: object) -> None:
        """Close the client."""
        self.close()

    def close(self) -> None:
        """Close the idle connections."""
        self.inner.close()

    def copy(self) -> Cluster:
        """Return a client with connections and a position of its own. Both share what they learn of the nodes."""
        other = Cluster.__new__(Cluster)
        other.inner = self.inner.copy()
        return other

    def table(self, tenant: str, name: str) -> Table:
        """Return a tenant's table."""
        return Table(self, tenant, name)

    def bucket(self, tenant: str, name: str) -> Bucket:
        """Return a tenant's bucket of recordings."""
        return Bucket(self, tenant, name)

    login = blocking.call(AsyncCluster.login)
    tables = blocking.call(AsyncCluster.tables)
    create_table = blocking.call(AsyncCluster.create_table)
    transact = blocking.call(AsyncCluster.transact)
    sql = blocking.call(AsyncCluster.sql)
    request = blocking.call(AsyncCluster.request)


def _path(tenant: str) -> str:
    return f"/v1/tenants/{segment(tenant)}"


def _warn_if_unconfirmed(body: Mapping[str, Any]) -> None:
    # The change has happened: after an error, a program would repeat it.
    if body.get("durable") == "locally":
        LOG.warning("no other region has confirmed a write: it would be lost with its region")
    if "fields" in body and (regions := body.get("pending_regions")):
        LOG.warning("the change of the table %s does not hold yet in %s", body["name"], ", ".join(regions))


def connect(*, typed: bool = False) -> Cluster:
    """Connect as the environment says.

    `HOLDFAST_API` has the addresses of nodes, with commas inside a region and spaces between regions; `HOLDFAST_CA` and
    `HOLDFAST_TOKEN` are as for the command line. `HOLDFAST_DISCOVER=no` keeps the client to these addresses.
    With `typed`, results have the types of their fields, such as `datetime` and `Decimal`.
    """
    return Cluster(**_settings(), typed=typed)


def connect_async(*, typed: bool = False) -> AsyncCluster:
    """Connect as `connect` does, for asyncio."""
    return AsyncCluster(**_settings(), typed=typed)


def _settings() -> dict[str, Any]:
    regions = [region.split(",") for region in os.environ.get("HOLDFAST_API", "").split()]
    if not regions:
        message = "HOLDFAST_API is not set: set it to node addresses, such as https://eu-1.example.com:8443"
        raise ValueError(message)
    ca, token = os.environ.get("HOLDFAST_CA"), os.environ.get("HOLDFAST_TOKEN")
    return {"regions": regions, "ca": ca, "token": token, "discover": os.environ.get("HOLDFAST_DISCOVER") != "no"}
