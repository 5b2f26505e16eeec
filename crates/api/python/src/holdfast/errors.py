"""Answers, refusals with their reason, and the two ways of getting no answer."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Mapping


@dataclass(frozen=True)
class Answer:
    """The answer to a request."""

    status: int
    headers: Mapping[str, str]
    body: Any
    node: str | None = field(default=None, compare=False)
    """The address of the node that has answered."""


class HoldfastError(Exception):
    """A request was refused. `kind` is for programs, `detail` for people."""

    def __init__(self, status: int, problem: Mapping[str, Any]) -> None:
        """Read a problem document (RFC 9457)."""
        self.status = status
        self.problem = problem
        """The whole document."""
        self.kind = str(problem.get("type", "")).rsplit("/", 1)[-1]
        self.detail = str(problem.get("detail", ""))
        self.violations: list[dict[str, str]] = list(problem.get("violations") or [])
        self.proposal: int | None = problem.get("proposal")
        """With the kind `approval-required`: the proposal to approve, after which the request can be repeated."""
        named = "; ".join(f"{one.get('at')}: {one.get('message')}" for one in self.violations)
        super().__init__(f"{status} {self.kind}: {self.detail}{' (' + named + ')' if named else ''}")

    def __reduce__(self) -> tuple[object, ...]:
        """Let the error pass from a worker process to its parent."""
        return type(self), (self.status, self.problem), self.__dict__

    @classmethod
    def of(cls, answer: Answer) -> HoldfastError:
        """Read an answer."""
        return cls(answer.status, answer.body if isinstance(answer.body, dict) else {})


class UnavailableError(Exception):
    """No node answered in time. Its two subclasses say whether a write may have taken effect."""

    meaning = "no node answered in time, and nothing was changed"

    def __init__(self, why: str) -> None:
        """Say what this means, and what the last node did."""
        super().__init__(f"{self.meaning}; {why}")
        self._why = why

    def __reduce__(self) -> tuple[object, ...]:
        """Let the error pass from a worker process to its parent."""
        return type(self), (self._why,), self.__dict__


class UnreachableError(UnavailableError):
    """No node answered in time, and nothing was changed: the request can be repeated."""


class OutcomeUnknownError(UnavailableError):
    """The answer to a write was lost, and no node can tell whether it took effect. Read before you repeat it."""

    meaning = "this may have been carried out: look before you repeat it"
