"""Runs programs."""
# ruff: noqa: ANN001, ANN002, ANN003, ANN201, D103, INP001, S101, S603

import contextlib
import json
import os
import subprocess
import time
from pathlib import Path

ROOT = Path(__file__).parents[2]
BINARY = os.environ["HOLDFAST_BINARY"]


def holdfast(*arguments, **more):
    done = subprocess.run([BINARY, *arguments], capture_output=True, text=True, timeout=300, check=False, **more)
    assert done.returncode == 0, done.stderr
    return done.stdout


@contextlib.contextmanager
def running(*command, **more):
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, **more) as process:
        try:
            yield process
        finally:
            process.terminate()


@contextlib.contextmanager
def node(folder, role):
    """Run a node, and yield a function that runs commands in this role."""
    with running(BINARY, "dev", "--json", "--keep", folder / "cluster", stdout=subprocess.PIPE) as process:
        told = json.loads(process.stdout.readline())
        access = {"api": told["api"], "ca": told["ca"]} | told[role]
        variables = {f"HOLDFAST_{key.upper()}": value for key, value in access.items()} | {"HOME": str(folder)}
        if "token" not in access:
            holdfast("login", access["login"], "--totp", holdfast("totp", access["totp"]).strip(), env=variables)
        yield lambda command, *more: json.loads(holdfast(*command.split(), *more, "--json", env=variables))


def until(ask, seconds=30):
    """Return the first answer that is true, or the last one."""
    deadline = time.monotonic() + seconds
    while not (answer := ask()) and time.monotonic() < deadline:
        time.sleep(seconds / 100)
    return answer
