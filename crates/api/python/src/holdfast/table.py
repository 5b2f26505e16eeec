"""A tenant's table: its records, changes and fields."""

from __future__ import annotations

import contextlib
import logging
import math
import os
import time
from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, TypeVar, Unpack, cast

from holdfast import blocking, feed
from holdfast.bulk import Bulk, Operation, Report
from holdfast.errors import Answer, HoldfastError
from holdfast.values import Filter, Key, Value, filter_text, segment, where

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Sequence

    from holdfast.cluster import AsyncCluster, Cluster
    from holdfast.schema import TableChanges, TableView

__all__ = ["SCAN_SECONDS", "AsyncTable", "Change", "Page", "Record", "Table", "Value", "where"]

SCAN_SECONDS = 60
"""The time limit of a request that may read whole tables: enough for two nodes to try."""
PAGE_RECORDS = 500
READ_AHEAD_SECONDS = 15
"""The time after which an export reads its next page early. A node keeps the snapshot for a minute after each page."""
RELEASE_SECONDS = 2
"""The time limit for ending an export early. After a failure, the node ends it by itself."""
LOG = logging.getLogger("holdfast")
T = TypeVar("T")


@dataclass(frozen=True)
class Record:
    """A record. Its `etag` changes with each write."""

    key: str
    fields: dict[str, Any]
    etag: str
    updated_ms: int

    @classmethod
    def read(cls, item: Mapping[str, Any]) -> Record:
        """Read a record of an answer."""
        return cls(item["key"], item["fields"], item["etag"], item["updated_ms"])


@dataclass(frozen=True)
class Page:
    """A page of records. It can be short or empty before the last one."""

    records: list[Record]
    next: str | None
    """The `after` of the next page; `None` if this is the last one."""


@dataclass(frozen=True)
class Change:
    """A change. `record` is as it was when the change was delivered; `None` if it had been deleted."""

    id: str
    key: str
    region: str
    changed_ms: int
    changed: list[str]
    record: Record | None
    matches: bool | None = None
    """With a filter: false if the change has taken the record out of it."""
    old: Record | None = None
    """With `images`: the record just before the change."""
    new: Record | None = None
    """With `images`: the record just after the change."""
    images_missing: bool = False
    """Whether the region cannot show the record as it was: there are no images, and `matches` is about `record`."""
    position: str = ""
    """A later `follow` from here has all changes after this one. It may repeat some."""
    restricted: bool | None = None
    """With `restrictions`: whether a restriction has begun or ended; `None` for a write."""

    @classmethod
    def read(cls, item: Mapping[str, Any], position: str) -> Change:
        """Read a change of an answer."""
        record, old, new = (Record.read(item[name]) if item.get(name) else None for name in ("record", "old", "new"))
        head = item["id"], item["key"], item["region"], item["changed_ms"], item["changed"]
        images = old, new, bool(item.get("images_missing"))
        return cls(*head, record, item.get("matches"), *images, position, item.get("restricted"))


@dataclass(frozen=True)
class AsyncTable:
    """A table. Methods raise `HoldfastError` if a request is refused.

    Writes return the new etag. They are refused with the kind `precondition-failed` unless the record has `etag`, and
    matches `only_if`. If either is empty, they raise `ValueError`.
    """

    cluster: AsyncCluster
    tenant: str
    name: str

    @property
    def path(self) -> str:
        """Return the table's path."""
        return f"/v1/tenants/{segment(self.tenant)}/tables/{segment(self.name)}"

    async def get(self, key: Key) -> Record | None:
        """Return a record, or `None` if the table has none with this key."""
        answer = await self.cluster.request("GET", self._record(key), missing_is_fine=True)
        if answer.status != HTTPStatus.NOT_FOUND:
            return (await self._read([answer.body]))[0]
        error = HoldfastError.of(answer)
        # The first release names the object in `detail` only.
        if error.problem.get("object", error.detail.rpartition(" ")[2]) != "record":
            raise error
        return None

    async def lookup(self, keys: Sequence[Key]) -> dict[str, Record]:
        """Return the records that exist with these keys, 500 at most, all of one moment."""
        listed = _texts("keys", keys)
        if not listed:
            return {}
        answer = await self.cluster.request("POST", f"{self.path}/lookup", body={"keys": listed})
        return {record.key: record for record in await self._read(answer.body["records"])}

    async def create(self, key: Key, fields: Mapping[str, object]) -> str:
        """Create a record. Refused with the kind `precondition-failed` if it exists."""
        return await self._write("PUT", key, {"fields": fields}, {"if-none-match": "*"})

    async def insert(self, fields: Mapping[str, object]) -> str:
        """Create a record, and return the key that it was given."""
        await self._check(fields)
        return str((await self.cluster.request("POST", f"{self.path}/records", body={"fields": fields})).body["key"])

    async def replace(
        self, key: Key, fields: Mapping[str, object], etag: str | None = None, *, only_if: Filter = None
    ) -> str:
        """Give an existing record exactly these fields."""
        return await self._write("PUT", key, {"fields": fields}, _unchanged(etag), _condition(only_if))

    async def update(
        self,
        key: Key,
        fields: Mapping[str, object] | None = None,
        *,
        add: Mapping[str, int] | None = None,
        etag: str | None = None,
        only_if: Filter = None,
    ) -> str:
        """Set some fields of an existing record, and add to its counters."""
        body = {"set": fields or {}, "increment": add or {}, **_condition(only_if)}
        return await self._write("PATCH", key, body, _unchanged(etag))

    async def upsert(
        self,
        key: Key,
        fields: Mapping[str, object] | None = None,
        *,
        add: Mapping[str, int] | None = None,
        only_if: Filter = None,
    ) -> str:
        """Do as `update` does, but create the record if there is none."""
        body = {"set": fields or {}, "increment": add or {}, "create": True, **_condition(only_if)}
        return await self._write("PATCH", key, body, {})

    async def delete(self, key: Key, etag: str | None = None, *, only_if: Filter = None) -> None:
        """Delete a record."""
        await self.cluster.request("DELETE", self._record(key), query=_condition(only_if), headers=_unchanged(etag))

    async def insert_many(self, records: Iterable[Mapping[str, object]]) -> Report:
        """Create any number of records with generated keys. Raise `BulkError` unless all are written."""
        return await self._bulk({"op": "put", "fields": fields} for fields in records)

    async def upsert_many(
        self, records: Mapping[Any, Mapping[str, object]] | Iterable[tuple[Key, Mapping[str, object]]]
    ) -> Report:
        """Do as `upsert` does for each key and its fields, in order. Raise `BulkError` unless all are written."""
        pairs = records.items() if isinstance(records, Mapping) else records
        return await self._bulk({"op": "patch", "key": key, "set": fields, "create": True} for key, fields in pairs)

    async def delete_many(self, keys: Iterable[Key]) -> Report:
        """Delete those of these records that exist. Raise `BulkError` if one stays."""
        return await self._bulk({"op": "delete", "key": key, "if_match": "*"} for key in _texts("keys", keys))

    def find(
        self,
        conditions: Filter = None,
        *,
        order: str | None = None,
        prefix: str | None = None,
        limit: int | None = None,
    ) -> AsyncGenerator[Record, None]:
        """Return records, up to `limit`: all, those with these values of fields, or those that a filter names.

        A filter is text such as `city = "Basel" AND name = "An*"`. Conditions and `order` need an index.
        `prefix` is the beginning of the keys, and cannot be combined with conditions.
        """
        if limit is not None and math.isnan(limit):
            message = "`limit` is NaN: give a whole number"
            raise ValueError(message)
        return self._found(filter_text(conditions), order, prefix, math.inf if limit is None else limit)

    async def page(
        self,
        conditions: Filter = None,
        *,
        order: str | None = None,
        prefix: str | None = None,
        limit: int = PAGE_RECORDS,
        after: str | None = None,
    ) -> Page:
        """Return a page of `find`, of up to 500 records. `after` is the `next` of the previous page."""
        query = {"filter": filter_text(conditions), "order": order, "prefix": prefix, "limit": limit}
        answer = await self.cluster.request("GET", f"{self.path}/records", query={**query, "page_token": after})
        return Page(await self._read(answer.body["records"]), answer.body["next_page_token"])

    def export(self, conditions: Filter = None, *, fields: Sequence[str] | None = None) -> AsyncGenerator[Record, None]:
        """Return the records that match, all of one moment. It needs no index.

        The node keeps a snapshot until the iterator ends, is closed, or is no longer referred to.
        """
        query = {"filter": filter_text(conditions), "fields": ",".join(_texts("fields", fields)) if fields else None}
        return self._exported(query)

    async def count(self, conditions: Filter = None) -> int:
        """Return the number of records: all, those with these values of fields, or those that a filter names."""
        answer = await self.cluster.request("GET", f"{self.path}/count", query={"filter": filter_text(conditions)})
        return int(answer.body["count"])

    async def position(self) -> str:
        """Return the present position for `follow`. Take it before you list records, so that nothing is missed."""
        answer = await self.cluster.request("GET", f"{self.path}/records", query={"limit": 1})
        return answer.headers["holdfast-session"]

    def follow(
        self,
        position: str | None = None,
        conditions: Filter = None,
        *,
        images: bool = False,
        restrictions: bool = False,
        live: bool | None = None,
        on_position: Callable[[str], object] | None = None,
    ) -> AsyncGenerator[Change, None]:
        """Return the changes after a position, or from this call on, as they happen; it never ends.

        It goes on in another region if this one is lost. With `conditions`, it has the changes of records that match
        before or after them. With `live`, it is refused with the kind `changes-gone` or `behind` where a copy of the
        records would become wrong. If that is left out, the feed logs a warning, and goes on.
        With `restrictions`, the beginning and the end of a restriction come as changes with `restricted`.
        `on_position` gets the position to resume from whenever the loop has handled all changes that have arrived,
        also while the table is quiet. With asyncio it may be a coroutine function.
        """
        options = {"images": images or None, "restrictions": restrictions or None, "live": live}
        return self._changes(position or self.cluster.begin(self.position), conditions, options, on_position)

    async def describe(self) -> TableView:
        """Return the table's fields and indexes."""
        return cast("TableView", (await self.cluster.request("GET", self.path)).body)

    async def change(
        self, *, dry_run: bool = False, check: bool | None = None, **changes: Unpack[TableChanges]
    ) -> TableView:
        """Change fields, indexes and settings; `TableChanges` lists them.

        With `dry_run` it changes nothing, and lists the records in the way; with `check` they make it fail.
        """
        query = {"dry_run": dry_run or None, "check": check}
        answer = await self.cluster.request("PATCH", self.path, query=query, body=changes, seconds=SCAN_SECONDS)
        self.cluster.kinds.known.clear()
        return cast("TableView", answer.body)

    async def drop(self) -> None:
        """Drop the table."""
        await self.cluster.request("DELETE", self.path)

    def _record(self, key: Key) -> str:
        return f"{self.path}/records/{segment(key)}"

    async def _write(
        self,
        method: str,
        key: Key,
        body: Mapping[str, object],
        headers: Mapping[str, str],
        query: Mapping[str, str] | None = None,
    ) -> str:
        path = self._record(key)
        await self._check(body.get("fields") or body.get("set"))
        answer = await self.cluster.request(method, path, query=query, body=body, headers=headers)
        return str(answer.body["etag"])

    async def _bulk(self, operations: Iterable[Operation]) -> Report:
        async def send(batch: list[Operation]) -> list[dict[str, Any]]:
            path, seconds = f"/v1/tenants/{segment(self.tenant)}/transactions", max(self.cluster.seconds, SCAN_SECONDS)
            body = {"operations": [{"table": self.name, **one} for one in batch]}
            return list((await self.cluster.request("POST", path, body=body, seconds=seconds)).body["results"])

        return await Bulk(self._check, send).run(operations)

    async def _check(self, fields: object) -> None:
        await self.cluster.kinds.check(self.path, fields, typed=self.cluster.typed)

    async def _convert(self, items: Sequence[dict[str, Any]]) -> None:
        if self.cluster.typed:
            await self.cluster.kinds.read(self.path, items)

    async def _read(self, items: Sequence[dict[str, Any]]) -> list[Record]:
        await self._convert(items)
        return [Record.read(item) for item in items]

    async def _found(
        self, text: str | None, order: str | None, prefix: str | None, left: float
    ) -> AsyncGenerator[Record, None]:
        size, after = int(min(max(left, 0), PAGE_RECORDS)), None
        while left > 0:
            page = await self.page(text, order=order, prefix=prefix, limit=size, after=after)
            for record in page.records[: int(min(left, size))]:
                left -= 1
                yield record
            if (after := page.next) is None:
                return

    async def _exported(self, query: dict[str, Any]) -> AsyncGenerator[Record, None]:
        path, process, node, has_more, due = f"{self.path}/export", os.getpid(), None, True, 0.0
        records: deque[Record] = deque()
        try:
            while records or has_more:
                if has_more and (not records or time.monotonic() >= due):
                    # Only the node of the first page has the snapshot.
                    answer = await self.cluster.request("GET", path, query=query, seconds=SCAN_SECONDS, node=node)
                    node, query["page_token"] = answer.node, answer.body["next_page_token"]
                    has_more, due = query["page_token"] is not None, time.monotonic() + READ_AHEAD_SECONDS
                    records += await self._read(answer.body["records"])
                if records:
                    yield records.popleft()
        finally:
            # A forked worker must leave the export of its parent alone.
            if query.get("page_token") and process == os.getpid():
                with contextlib.suppress(Exception):
                    ended = {**query, "end": True}
                    await self.cluster.request("GET", path, query=ended, seconds=RELEASE_SECONDS, node=node)

    async def _changes(
        self,
        start: str | Callable[[], Awaitable[str]],
        conditions: Filter,
        options: Mapping[str, object],
        on_position: Callable[[str], object] | None,
    ) -> AsyncGenerator[Change, None]:
        was_stale = False

        async def request(**sent: Any) -> Answer:  # noqa: ANN401
            nonlocal was_stale
            answer = await self.cluster.request("GET", f"{self.path}/changes", **sent)
            changes = answer.body["changes"]
            await self._convert([item[name] for item in changes for name in ("record", "old", "new") if item.get(name)])
            if answer.body.get("stale") and not was_stale:
                LOG.warning("a copy of %s may be wrong from here on: list its records again", self.path)
            was_stale = answer.body.get("stale", False)
            return answer

        async for item, at in feed.follow(request, {"filter": filter_text(conditions), **options}, start, on_position):
            yield Change.read(item, at)


@dataclass(frozen=True)
class Table:
    """An `AsyncTable` whose methods block."""

    cluster: Cluster
    tenant: str
    name: str

    @property
    def inner(self) -> AsyncTable:
        """Return the table that does the work."""
        return AsyncTable(self.cluster.inner, self.tenant, self.name)

    @property
    def path(self) -> str:
        """Return the table's path."""
        return self.inner.path

    get = blocking.call(AsyncTable.get)
    lookup = blocking.call(AsyncTable.lookup)
    create = blocking.call(AsyncTable.create)
    insert = blocking.call(AsyncTable.insert)
    replace = blocking.call(AsyncTable.replace)
    update = blocking.call(AsyncTable.update)
    upsert = blocking.call(AsyncTable.upsert)
    delete = blocking.call(AsyncTable.delete)
    insert_many = blocking.call(AsyncTable.insert_many)
    upsert_many = blocking.call(AsyncTable.upsert_many)
    delete_many = blocking.call(AsyncTable.delete_many)
    page = blocking.call(AsyncTable.page)
    find = blocking.iterate(AsyncTable.find)
    export = blocking.iterate(AsyncTable.export)
    count = blocking.call(AsyncTable.count)
    position = blocking.call(AsyncTable.position)
    follow = blocking.iterate(AsyncTable.follow, is_lazy=False)
    describe = blocking.call(AsyncTable.describe)
    change = blocking.call(AsyncTable.change)
    drop = blocking.call(AsyncTable.drop)


def _texts(name: str, texts: Iterable[T]) -> list[T]:
    if isinstance(texts, str | bytes):
        message = f"`{name}` must be a list: put a single one in brackets"
        raise TypeError(message)
    return list(texts)


def _unchanged(etag: str | None) -> dict[str, str]:
    if not isinstance(etag, str | None):
        message = f"`etag` cannot be a {type(etag).__name__}: give the record's etag, and a condition as `only_if`"
        raise TypeError(message)
    if etag == "":
        message = "`etag` is empty: give the record's etag, or None to write whatever it is"
        raise ValueError(message)
    return {"if-match": f'"{etag}"' if etag else "*"}


def _condition(only_if: Filter) -> dict[str, str]:
    if only_if is None:
        return {}
    text = filter_text(only_if)
    if text is None or text.isspace():
        message = "`only_if` is empty: give a condition, or None to write without one"
        raise ValueError(message)
    return {"if": text}
