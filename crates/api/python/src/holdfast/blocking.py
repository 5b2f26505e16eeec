"""Methods of the blocking client, made from those of the one for asyncio, with the same signatures."""

from __future__ import annotations

import functools
from typing import TYPE_CHECKING, Any, Concatenate, ParamSpec, Protocol, TypeVar, cast

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Iterator

P = ParamSpec("P")
R = TypeVar("R")
Inner_co = TypeVar("Inner_co", covariant=True)


class Outer(Protocol[Inner_co]):
    """An object whose methods are those of another."""

    @property
    def inner(self) -> Inner_co:
        """Return the other object, which has blocking connections."""


def run(work: Awaitable[R]) -> R:
    """Return the result of a coroutine that never suspends."""
    try:
        next(work.__await__())
    except StopIteration as end:
        return cast("R", end.value)
    message = "a blocking request was suspended"
    raise RuntimeError(message)


def call(method: Callable[Concatenate[Inner_co, P], Awaitable[R]]) -> Callable[Concatenate[Outer[Inner_co], P], R]:
    """Return a method that blocks until this one has ended."""

    @functools.wraps(method)
    def blocking(self: Outer[Inner_co], /, *arguments: P.args, **named: P.kwargs) -> R:
        return run(method(self.inner, *arguments, **named))

    return blocking


def iterate(
    method: Callable[Concatenate[Inner_co, P], AsyncIterator[R]],
) -> Callable[Concatenate[Outer[Inner_co], P], Iterator[R]]:
    """Return a method that blocks until this one has its next item."""

    @functools.wraps(method)
    def blocking(self: Outer[Inner_co], /, *arguments: P.args, **named: P.kwargs) -> Iterator[R]:
        items = method(self.inner, *arguments, **named)
        while True:
            try:
                item = run(anext(items))
            except StopAsyncIteration:
                return
            yield item

    return blocking


def shared(name: str) -> Any:  # noqa: ANN401
    """Return an attribute that is that of the inner object."""
    return property(lambda self: getattr(self.inner, name), lambda self, value: setattr(self.inner, name, value))
