"""Methods of the blocking client, made from those of the one for asyncio, with the same signatures."""

from __future__ import annotations

import functools
from concurrent.futures import Future
from typing import TYPE_CHECKING, Any, Concatenate, ParamSpec, Protocol, TypeVar, cast

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Awaitable, Callable, Generator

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


def at_once(work: Awaitable[R]) -> Callable[[], Awaitable[R]]:
    """Run a coroutine that never suspends, and keep its result or error for later."""
    outcome: Future[R] = Future()
    try:
        outcome.set_result(run(work))
    except Exception as error:  # noqa: BLE001
        outcome.set_exception(error)

    async def result() -> R:
        return outcome.result()

    return result


def call(method: Callable[Concatenate[Inner_co, P], Awaitable[R]]) -> Callable[Concatenate[Outer[Inner_co], P], R]:
    """Return a method that blocks until this one has ended."""

    @functools.wraps(method)
    def blocking(self: Outer[Inner_co], /, *arguments: P.args, **named: P.kwargs) -> R:
        return run(method(self.inner, *arguments, **named))

    return blocking


def iterate(
    method: Callable[Concatenate[Inner_co, P], AsyncGenerator[R, None]], *, is_lazy: bool = True
) -> Callable[Concatenate[Outer[Inner_co], P], Generator[R, None, None]]:
    """Return a method that blocks until this one has its next item. A lazy one calls it at the first item."""

    def eager(self: Outer[Inner_co], /, *arguments: P.args, **named: P.kwargs) -> Generator[R, None, None]:
        return _items(method(self.inner, *arguments, **named))

    def lazy(self: Outer[Inner_co], /, *arguments: P.args, **named: P.kwargs) -> Generator[R, None, None]:
        yield from eager(self, *arguments, **named)

    return functools.wraps(method)(lazy if is_lazy else eager)


def shared(name: str) -> Any:  # noqa: ANN401
    """Return an attribute that is that of the inner object."""
    return property(lambda self: getattr(self.inner, name), lambda self, value: setattr(self.inner, name, value))


def _items(items: AsyncGenerator[R, None]) -> Generator[R, None, None]:
    try:
        while True:
            yield run(anext(items))
    except StopAsyncIteration:
        return
    finally:
        run(items.aclose())
