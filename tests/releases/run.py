"""Checks a program against the corpora of the releases, or records their answers. README.md describes them."""
# ruff: noqa: INP001, T201

import argparse
import re
import sys
import time
from pathlib import Path

import bed
import transcript

# The second of two recordings runs so much later, so that times differ in all of their parts below the day.
LATER_S = 3_661


def check(release: Path, files: list[Path], program: Path, *, as_released: bool) -> int:
    """Print each answer that differs, and return their number."""
    failed = 0
    with bed.start(release, program) as cluster:
        for file in files:
            cases, began, failed_before = transcript.read(file), time.monotonic(), failed
            for case, (given, messages) in zip(cases, cluster.play(file.stem, cases), strict=True):
                if not case.holds(given, as_released=as_released):
                    failed += 1
                    print(f"{release.name}/{file.name}:{case.line}: $", "\n> ".join(case.command))
                    for label, lines in differences(case.wanted(as_released=as_released), given, messages):
                        print("".join(f"  {label} {line}\n" for line in lines), end="")
            outcome = f"{len(cases)} commands, {failed - failed_before} differ, {time.monotonic() - began:.1f} s"
            print(f"{release.name}/{file.name}: {outcome}")
    return failed


def differences(wanted: list[str], given: list[str], messages: str) -> list[tuple[str, list[str]]]:
    """Return the lines that only one of two answers has, or all lines if their order differs."""
    was, now = [line for line in wanted if line not in given], [line for line in given if line not in wanted]
    was, now = (was, now) if was or now else (wanted, given)
    return [("was ", was), ("is  ", now), ("said", messages.splitlines())]


def record(release: Path, files: list[Path], program: Path) -> None:
    """Run the transcripts on two clusters, and write into them what both have answered."""
    transcripts, runs = {file: transcript.read(file) for file in files}, []
    for later_s in (0, LATER_S):
        with bed.start(release, program, later_s) as cluster:
            runs.append({file: cluster.play(file.stem, cases) for file, cases in transcripts.items()})
    for file, cases in transcripts.items():
        for case, (one, said), (other, said_too) in zip(cases, runs[0][file], runs[1][file], strict=True):
            answer = transcript.common(one, other)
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
    program, failed = options.program.resolve(strict=True), 0
    for release, files in releases.items():
        if options.record:
            record(release, files, program)
        else:
            failed += check(release, files, program, as_released=options.as_released)
    sys.exit(f"{failed} answers differ" if failed else 0)


if __name__ == "__main__":
    main()
