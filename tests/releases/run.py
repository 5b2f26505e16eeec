"""Checks a program against the corpora of the releases, or records their answers. README.md describes them."""
# ruff: noqa: INP001, T201

import argparse
import re
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import bed
import transcript

# The second of two recordings runs so much later, so that times differ in all of their parts below the day.
LATER_S = 3_661
# The number of releases that are checked side by side.
AT_ONCE = 2


def check(release: Path, files: list[Path], program: Path, *, as_released: bool) -> int:
    """Print each answer that differs, and return their number."""
    failed = 0
    with bed.start(release, program) as cluster:
        for file in files:
            cases, began, name = transcript.read(file), time.monotonic(), f"{release.name}/{file.name}"
            reports = [
                f"{name}:{case.line}: {report(case, given, messages, as_released=as_released)}"
                for case, (given, messages) in zip(cases, cluster.play(file.stem, cases), strict=True)
                if not case.holds(given, as_released=as_released)
            ]
            outcome = f"{name}: {len(cases)} commands, {len(reports)} differ, {time.monotonic() - began:.1f} s\n"
            sys.stdout.write("".join([*reports, outcome]))
            failed += len(reports)
    return failed


def report(case: transcript.Case, given: list[str], messages: str, *, as_released: bool) -> str:
    """Describe an answer that differs."""
    was, now = case.differences(given, as_released=as_released)
    parts = {"was ": was, "is  ": now, "said": messages.splitlines()}
    lines = [f"  {label} {line}\n" for label, part in parts.items() for line in part]
    return "$ " + "\n> ".join(case.command) + "\n" + "".join(lines)


def record(release: Path, files: list[Path], program: Path) -> None:
    """Run the transcripts on two clusters, and write into them what both have answered."""
    transcripts, runs = {file: transcript.read(file) for file in files}, []
    # In both orders, so that no answer keeps the traces of another transcript.
    for later_s, order in (0, files), (LATER_S, files[::-1]):
        with bed.start(release, program, later_s) as cluster:
            runs.append({file: cluster.play(file.stem, transcripts[file]) for file in order})
    for file, cases in transcripts.items():
        for case, (one, said), (other, said_too) in zip(cases, runs[0][file], runs[1][file], strict=True):
            answer = transcript.common(one, other, may_grow=case.may_grow)
            if answer is None:
                sys.exit(f"{release.name}/{file.name}:{case.line}: two runs differ:\n{one}\n{said}{other}\n{said_too}")
            # A slip in a command must not pass for an answer.
            if answer and re.match(r"\[exit |[45]\d\d ", answer[-1]):
                print(f"{release.name}/{file.name}:{case.line}: recorded as a failure: {said.strip()}")
            case.answer = answer
        transcript.write(file, cases)


def main() -> None:
    """Do what the command line says."""
    parser = argparse.ArgumentParser(prog="tests/releases/run", description=__doc__)
    parser.add_argument("program", type=Path, help="holdfast, with holdfast-search beside it")
    parser.add_argument("only", nargs="*", metavar="COMMIT[/FILE]", help="a release or a transcript; by default all")
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--record", action="store_true", help="the program is that of the release: write its answers")
    mode.add_argument("--as-released", action="store_true", help="the same, but check: expect no corrected answer")
    options = parser.parse_intermixed_args()
    releases: dict[Path, list[Path]] = {}
    for pattern in options.only or ["*"]:
        files = sorted(bed.HERE.glob(pattern if "/" in pattern else f"{pattern}/*.t"))
        if not files:
            parser.error(f"there is no transcript in {pattern}")
        for file in files:
            releases.setdefault(file.parent, []).append(file)
    if (options.record or options.as_released) and len(releases) > 1:
        parser.error("name the release of this program")
    program = options.program.resolve(strict=True)
    if options.record:
        record(*releases.popitem(), program)
        return
    # Each stored cluster has ports of its own. The newest ones take longest, and so begin.
    newest = sorted(releases, key=lambda release: (release / "clock").read_text(), reverse=True)
    with ThreadPoolExecutor(AT_ONCE) as pool:
        checks = [pool.submit(check, one, releases[one], program, as_released=options.as_released) for one in newest]
    failed = sum(one.result() for one in checks)
    sys.exit(f"{failed} answers differ" if failed else 0)


if __name__ == "__main__":
    main()
