"""A bucket of recordings: its changes, and the bytes of a recording. Uploads use a client of S3."""

from __future__ import annotations

import functools
from base64 import b64decode
from dataclasses import dataclass, fields
from typing import TYPE_CHECKING, Literal

from holdfast import blocking, feed
from holdfast.values import segment

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Awaitable, Callable

    from holdfast.cluster import AsyncCluster, Cluster


@dataclass(frozen=True)
class RecordingChange:
    """A change of a bucket."""

    position: str
    """A later `follow` from here has all changes after this one. It may repeat some."""
    id: str
    kind: Literal["upload", "deletion", "purge", "erasure", "restriction", "release"]
    version: str
    name: str | None
    """The name of an upload or a deletion; `None` if it may have been erased since."""
    size: int | None
    """The size of an upload; `None` if it is gone by now."""
    content_type: str | None
    metadata: dict[str, str] | None
    region: str
    changed_ms: int


@dataclass(frozen=True)
class AsyncBucket:
    """A bucket. Methods raise `HoldfastError` if a request is refused."""

    cluster: AsyncCluster
    tenant: str
    name: str

    @property
    def path(self) -> str:
        """Return the bucket's path."""
        return f"/v1/tenants/{segment(self.tenant)}/buckets/{segment(self.name)}"

    async def read(self, name: str, version: str | None = None) -> bytes:
        """Return the bytes of a recording: of this version, or of the current one."""
        content = bytearray()
        while True:
            query = {"name": name, "version": version, "offset": len(content) or None}
            piece = (await self.cluster.request("GET", f"{self.path}/recording/content", query=query)).body
            content += b64decode(piece["content"])
            version = piece["id"]
            if len(content) >= piece["size"]:
                return bytes(content)

    async def position(self) -> str:
        """Return the present position for `follow`. Take it before you list recordings, so that nothing is missed."""
        answer = await self.cluster.request("GET", f"{self.path}/changes", query={"now": True})
        return answer.headers["holdfast-session"]

    def follow(
        self, position: str | None = None, *, on_position: Callable[[str], object] | None = None
    ) -> AsyncGenerator[RecordingChange, None]:
        """Return the changes after a position, or from this call on, as `AsyncTable.follow` does."""
        return self._changes(position or self.cluster.begin(self.position), on_position)

    async def _changes(
        self, start: str | Callable[[], Awaitable[str]], on_position: Callable[[str], object] | None
    ) -> AsyncGenerator[RecordingChange, None]:
        request = functools.partial(self.cluster.request, "GET", f"{self.path}/changes")
        async for item, position in feed.follow(request, {}, start, on_position):
            yield RecordingChange(position, *(item[one.name] for one in fields(RecordingChange)[1:]))


@dataclass(frozen=True)
class Bucket:
    """An `AsyncBucket` whose methods block."""

    cluster: Cluster
    tenant: str
    name: str

    @property
    def inner(self) -> AsyncBucket:
        """Return the bucket that does the work."""
        return AsyncBucket(self.cluster.inner, self.tenant, self.name)

    @property
    def path(self) -> str:
        """Return the bucket's path."""
        return self.inner.path

    read = blocking.call(AsyncBucket.read)
    position = blocking.call(AsyncBucket.position)
    follow = blocking.iterate(AsyncBucket.follow, is_lazy=False)
