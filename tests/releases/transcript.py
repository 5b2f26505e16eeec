"""Reads, writes and compares transcripts: commands with the answers that a release gave."""
# ruff: noqa: INP001

import json
import re
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

# Stands for a value or a word that differs from run to run.
ANY = "…"


@dataclass
class Case:
    """A command with the lines before it, and its answer."""

    line: int
    comments: list[str]
    command: list[str]
    answer: list[str] = field(default_factory=list)
    # Why the release's answer was wrong, and the right one.
    reason: str | None = None
    corrected: list[str] = field(default_factory=list)

    @property
    def may_grow(self) -> bool:
        """Say whether later answers may have more lines and items."""
        return self.command[-1].endswith("# may grow")

    def holds(self, given: list[str], *, as_released: bool) -> bool:
        """Say whether a program's answer has all of the recorded one."""
        return has_items(given, self.wanted(as_released=as_released), has_line, may_grow=self.may_grow)

    def differences(self, given: list[str], *, as_released: bool) -> tuple[list[str], list[str]]:
        """Return the lines that only the recorded and only the given answer has, or all if their order differs."""
        wanted, has = self.wanted(as_released=as_released), partial(has_line, may_grow=self.may_grow)
        was = [old for old in wanted if not any(has(new, old) for new in given)]
        now = [new for new in given if not any(has(new, old) for old in wanted)]
        return (was, now) if was or (now and not self.may_grow) else (wanted, given)

    def wanted(self, *, as_released: bool) -> list[str]:
        """Return the answer of the release itself, or that of later versions."""
        return self.answer if as_released or self.reason is None else self.corrected


def read(path: Path) -> list[Case]:
    """Parse a transcript."""
    cases: list[Case] = []
    comments: list[str] = []
    for number, line in enumerate(path.read_text().rstrip("\n").split("\n"), 1):
        if not line or line.startswith("#"):
            comments.append(line)
        elif line.startswith("$ "):
            cases.append(Case(number, comments, [line[2:]]))
            comments = []
        elif cases and not comments and line.startswith(">"):
            cases[-1].command.append(line[2:])
        elif cases and not comments and line.startswith("corrected: "):
            cases[-1].reason = line.removeprefix("corrected: ")
        elif cases and not comments and line.startswith("  "):
            cases[-1].wanted(as_released=False).append(line[2:])
        else:
            message = f"{path}:{number}: this line is no comment, command or answer"
            raise SystemExit(message)
    return cases


def write(path: Path, cases: list[Case]) -> None:
    """Write a transcript."""
    lines = []
    for case in cases:
        lines += [*case.comments, f"$ {case.command[0]}", *(f"> {line}" for line in case.command[1:])]
        lines += [f"  {line}" for line in case.answer]
        if case.reason is not None:
            lines += [f"corrected: {case.reason}", *(f"  {line}" for line in case.corrected)]
    path.write_text("".join(f"{line.rstrip(' ')}\n" for line in lines))


def answer(output: str, status: int) -> list[str]:
    """Return the lines of an output that are not empty, one for a JSON document, and the status of a failure."""
    document = parse(output)
    lines = [line.rstrip(" ") for line in output.split("\n")] if document is None else [show(document)]
    return [line.replace("\r", "␍") for line in lines if line] + ([f"[exit {status}]"] if status else [])


def common(one: list[str], other: list[str], *, may_grow: bool) -> list[str] | None:
    """Return what two answers to one command share, or None if their lengths differ and must not."""
    paired = list(map(common_line, one, other)) if len(one) == len(other) else None
    # Nothing is left of a pair if each answer has gained another line.
    if may_grow and (paired is None or "{}" in paired or ANY in paired):
        return [line for line in one if line in other]
    return paired


def common_line(one: str, other: str) -> str:
    """Replace the values or words in which two lines differ."""
    if one == other:
        return one
    if parse(one) is not None and parse(other) is not None:
        return show(common_value(parse(one), parse(other)))
    if len(one.split()) != len(other.split()):
        return ANY
    return " ".join(a if a == b else ANY for a, b in zip(one.split(), other.split(), strict=True))


def common_value(one: object, other: object) -> object:
    """Replace the values in which two documents differ."""
    if isinstance(one, dict) and isinstance(other, dict):
        return {name: common_value(value, other[name]) for name, value in one.items() if name in other}
    if isinstance(one, list) and isinstance(other, list) and len(one) == len(other):
        return list(map(common_value, one, other))
    return one if one == other else ANY


def has_items(now: list[Any], before: list[Any], has: Any, *, may_grow: bool) -> bool:  # noqa: ANN401
    """Say whether a list has the items of an earlier one, in their order."""
    rest = iter(now)
    return (may_grow or len(now) == len(before)) and all(
        any(has(new, old, may_grow=may_grow) for new in rest) for old in before
    )


def has_line(now: str, before: str, *, may_grow: bool) -> bool:
    """Say whether a line has all of an earlier one."""
    if parse(before) is not None:
        return has_value(parse(now), parse(before), may_grow=may_grow)
    if ANY not in before:
        return now == before
    # The width of a column depends on the words that differ.
    pattern = ".*".join(map(re.escape, " ".join(before.split()).split(ANY)))
    return re.fullmatch(pattern, " ".join(now.split())) is not None


def has_value(now: object, before: object, *, may_grow: bool) -> bool:
    """Say whether a document has all of an earlier one. Objects may have more members, but records no more fields."""
    if isinstance(now, dict) and isinstance(before, dict):
        if isinstance(now.get("fields"), dict) and isinstance(before.get("fields"), dict):  # noqa: SIM102
            if now["fields"].keys() != before["fields"].keys():
                return False
        # A page token is opaque: programs only send it back.
        if all(isinstance(one.get("next_page_token"), str) for one in (now, before)):
            before = before | {"next_page_token": ANY}
        return all(name in now and has_value(now[name], old, may_grow=may_grow) for name, old in before.items())
    if isinstance(now, list) and isinstance(before, list):
        return has_items(now, before, has_value, may_grow=may_grow)
    # To Python 1, 1.0 and true are equal, but not to a typed client.
    return before == ANY or (type(now) is type(before) and now == before)


def parse(text: str) -> object:
    """Return the object or list that a text is in JSON, or None."""
    try:
        document = json.loads(text)
    except ValueError:
        return None
    return document if isinstance(document, dict | list) else None


def show(document: object) -> str:
    """Return JSON on one line."""
    return json.dumps(document, ensure_ascii=False, separators=(",", ":"))
