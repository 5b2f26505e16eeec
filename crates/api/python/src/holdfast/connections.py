"""Connections to nodes: blocking ones, and those of asyncio. Nothing else differs between the two clients."""

from __future__ import annotations

import asyncio
import http.client
import io
import json
import os
import selectors
import socket
import ssl
import time
from abc import ABC, abstractmethod
from dataclasses import dataclass
from http import HTTPStatus
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from holdfast.errors import Answer
from holdfast.lock import LOCK

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

CONNECT_SECONDS = 2.0
"""The time limit of a connection. A node that takes longer is passed over."""
IDLE_SECONDS = 50.0
"""The time after which a connection is not used again: a node closes it after 60 seconds."""
IDLE_MAX = 16
"""The number of idle connections to a node. Further ones are closed."""
_inherited: list[object] = []
"""The idle connections of parent processes. To close or finalise one could disturb the parent's event loop."""


class NotSentError(Exception):
    """There was no connection, so that the request was certainly not carried out."""


class LostError(Exception):
    """The connection gave no answer, so that the request may have been carried out."""


@dataclass(frozen=True)
class Message:
    """A request as it is sent. `path` has the query."""

    method: str
    path: str
    headers: Mapping[str, str]
    body: bytes | None = None


class Connection(ABC):
    """A connection that carries one request at a time."""

    @abstractmethod
    async def open(self, host: str, port: int, tls: ssl.SSLContext, seconds: float) -> None:
        """Connect."""

    @abstractmethod
    async def exchange(self, message: Message, seconds: float) -> Answer:
        """Send a request, and read its answer."""

    @abstractmethod
    def is_open(self) -> bool:
        """Return whether an idle connection can carry another request."""

    @abstractmethod
    def close(self) -> None:
        """Close the connection."""

    @staticmethod
    @abstractmethod
    async def pause(seconds: float) -> None:
        """Wait as this kind of connection does."""


class Blocking(Connection):
    """A connection that blocks its thread. Its coroutines never suspend, so they need no event loop."""

    async def open(self, host: str, port: int, tls: ssl.SSLContext, seconds: float) -> None:
        self._http = http.client.HTTPSConnection(host, port, timeout=seconds, context=tls)
        self._http.connect()

    async def exchange(self, message: Message, seconds: float) -> Answer:
        self._http.sock.settimeout(seconds)
        self._http.request(message.method, message.path, message.body, dict(message.headers))
        response = self._http.getresponse()
        return _answer(response.status, response.getheaders(), response.read())

    def is_open(self) -> bool:
        if self._http.sock is None:
            return False
        # A node sends nothing on an idle connection but its end.
        with selectors.DefaultSelector() as selector:
            selector.register(self._http.sock, selectors.EVENT_READ)
            return not selector.select(0)

    def close(self) -> None:
        self._http.close()

    @staticmethod
    async def pause(seconds: float) -> None:
        time.sleep(seconds)  # noqa: ASYNC251


class Streams(Connection):
    """A connection of asyncio, with as much of HTTP/1.1 as nodes and proxies use."""

    async def open(self, host: str, port: int, tls: ssl.SSLContext, seconds: float) -> None:
        self._host = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
        self._loop = asyncio.get_running_loop()
        # The look-up is not timed, as in the blocking client: passing over a silent name server takes 5 s.
        found = await self._loop.getaddrinfo(host, port, type=socket.SOCK_STREAM)
        *others, last = (str(address[0]) for *_, address in found)
        async with asyncio.timeout(seconds):
            for address in others:
                try:
                    return await self._connect(address, port, tls, host)
                except ssl.SSLError:
                    raise
                except OSError:
                    continue
            return await self._connect(last, port, tls, host)

    async def _connect(self, address: str, port: int, tls: ssl.SSLContext, host: str) -> None:
        self._reader, self._writer = await asyncio.open_connection(address, port, ssl=tls, server_hostname=host)

    async def exchange(self, message: Message, seconds: float) -> Answer:
        body = message.body or b""
        headers = {"host": self._host, "content-length": str(len(body)), **message.headers}
        lines = [f"{message.method} {message.path} HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items())]
        if " " in message.path or not all(line.isascii() and line.isprintable() for line in lines):
            why = "the path or a header has characters that cannot be sent"
            raise ValueError(why)
        async with asyncio.timeout(seconds):
            self._writer.write("\r\n".join([*lines, "", ""]).encode() + body)
            first, rest = (await self._reader.readuntil(b"\r\n\r\n")).split(b"\r\n", 1)
            if not first[9:12].isdigit():
                raise http.client.BadStatusLine(repr(first))
            status, found = int(first[9:12]), http.client.parse_headers(io.BytesIO(rest))
            is_empty = message.method == "HEAD" or status in {HTTPStatus.NO_CONTENT, HTTPStatus.NOT_MODIFIED}
            content = b"" if is_empty else await self._content(found)
        if found.get("connection", "").lower() == "close":
            self.close()
        return _answer(status, found.items(), content)

    async def _content(self, headers: http.client.HTTPMessage) -> bytes:
        if "content-length" in headers:
            return await self._reader.readexactly(int(headers["content-length"]))
        if headers.get("transfer-encoding", "").lower() != "chunked":
            return await self._reader.read()
        chunks = []
        while size := int((await self._reader.readuntil(b"\r\n")).split(b";")[0], 16):
            chunks.append((await self._reader.readexactly(size + 2))[:-2])
        while await self._reader.readuntil(b"\r\n") != b"\r\n":
            pass
        return b"".join(chunks)

    def is_open(self) -> bool:
        if self._loop is not asyncio.get_running_loop() or self._writer.is_closing() or self._reader.at_eof():
            return False
        # A busy event loop may not have seen the end yet.
        socket = self._writer.get_extra_info("socket")
        if socket is None or socket.fileno() < 0:
            return False
        with selectors.DefaultSelector() as selector:
            selector.register(socket, selectors.EVENT_READ)
            return not selector.select(0)

    def close(self) -> None:
        if not self._loop.is_closed():
            self._writer.transport.abort()

    @staticmethod
    async def pause(seconds: float) -> None:
        await asyncio.sleep(seconds)


def _answer(status: int, headers: Iterable[tuple[str, str]], content: bytes) -> Answer:
    found = {name.lower(): value for name, value in headers}
    is_json = content and "json" in found.get("content-type", "")
    return Answer(status, found, json.loads(content) if is_json else None)


class Pool:
    """The idle connections of a client, and the authorities that it trusts. Threads may share it."""

    def __init__(self, kind: type[Connection], ca: str | None) -> None:
        """Prepare the connections, which are made when they are needed."""
        if ca is not None and not Path(ca).is_file():
            message = f"{ca}: there is no such file; give the path of the cluster's ca.pem"
            raise FileNotFoundError(message)
        self.kind = kind
        self.authorities: Sequence[str] = ()
        self._ca = ca
        self._tls = ssl.create_default_context(cafile=ca)
        self._process = os.getpid()
        self._connections: dict[str, list[tuple[Connection, float]]] = {}

    @property
    def _idle(self) -> dict[str, list[tuple[Connection, float]]]:
        """Return the connections of this process. Over one of its parent, it would read the responses of others."""
        if self._process != os.getpid():
            _inherited.append(self._connections)
            self._process, self._connections = os.getpid(), {}
        return self._connections

    async def send(self, url: str, message: Message, seconds: float) -> Answer:
        """Send a request to one node, once. Raise `NotSentError` or `LostError` if there is no answer."""
        connection = self._take(url) or await self._open(url, seconds)
        try:
            answer = await connection.exchange(message, seconds)
        except BaseException as error:
            connection.close()
            is_lost = isinstance(error, OSError | EOFError | http.client.HTTPException | asyncio.LimitOverrunError)
            if is_lost:
                raise LostError(repr(error)) from error
            raise
        with LOCK:
            idle = self._idle.setdefault(url, [])
            idle.append((connection, time.monotonic()))
            if len(idle) > IDLE_MAX:
                idle.pop(0)[0].close()
        return answer

    def trust(self, authorities: Sequence[str]) -> None:
        """Trust these authorities besides those of `ca`, instead of the ones that the cluster has named before."""
        if tuple(authorities) != self.authorities:
            tls = ssl.create_default_context(cafile=self._ca)
            for pem in authorities:
                tls.load_verify_locations(cadata=pem)
            self._tls, self.authorities = tls, tuple(authorities)
            self.close()

    def close(self, kept: Iterable[str] = ()) -> None:
        """Close the idle connections to all nodes but these."""
        with LOCK:
            for url in self._idle.keys() - set(kept):
                for connection, _ in self._idle.pop(url):
                    connection.close()

    def _take(self, url: str) -> Connection | None:
        """Return an idle connection. A write over one that the node has closed would have an unknown outcome."""
        while True:
            with LOCK:
                if not self._idle.get(url):
                    return None
                connection, since = self._idle[url].pop()
            if time.monotonic() - since < IDLE_SECONDS and connection.is_open():
                return connection
            connection.close()

    async def _open(self, url: str, seconds: float) -> Connection:
        parts = urlsplit(url)
        if parts.scheme != "https" or not parts.hostname:
            message = f"{url}: HTTPS is required: use an address such as https://eu-1.example.com:8443"
            raise ValueError(message)
        connection, port = self.kind(), parts.port or http.client.HTTPS_PORT
        try:
            await connection.open(parts.hostname, port, self._tls, min(CONNECT_SECONDS, seconds))
        except OSError as error:
            raise NotSentError(str(error) or "no connection in time") from error
        return connection
