"""A PostgreSQL in a temporary folder, with the functions of reference.sql."""

# ruff: noqa: ANN001, ANN201, ANN202, INP001, S603
import os
import shutil
import subprocess
import sys
import tempfile
from contextlib import contextmanager
from pathlib import Path


@contextmanager
def server():
    """Yield a function that runs a script in a new session, and returns its output."""
    initdb = max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None) or shutil.which("initdb")
    programs = Path(initdb or sys.exit("there is no initdb: install PostgreSQL")).parent
    # PostgreSQL refuses to run as root.
    user = "nobody" if os.getuid() == 0 else None

    def run(program, options, text=None):
        command = [programs / program, *options]
        return subprocess.check_output(command, input=text, encoding="utf-8", user=user, cwd=folder)

    def psql(text):
        return run("psql", ["-XqAt", "-v", "ON_ERROR_STOP=1", "-h", folder, "postgres"], text)

    with tempfile.TemporaryDirectory() as folder:
        if user:
            shutil.chown(folder, user)
        run("initdb", ["--no-sync", "--auth=trust", "--locale=C.UTF-8", "data"])
        run("pg_ctl", ["start", "-D", "data", "-l", "log", "-o", f"-F -h '' -k {folder} -c jit=off"])
        try:
            psql(Path(__file__).with_name("reference.sql").read_text())
            yield psql
        finally:
            run("pg_ctl", ["stop", "-D", "data", "-m", "immediate"])
