"""The clock of all processes of the run, which clock.c shifts."""
# ruff: noqa: ANN001, ANN201, D103, INP001

import datetime as dt
import mmap
import os
import signal
import time
from pathlib import Path

HOUR, DAY = 3600, 86400
FILE = Path(os.environ["CLOCK_FILE"])


def now():
    return int(time.time())


def move(seconds, processes=()):
    """Move the clock on. These processes wake up, and find that their timers are due."""
    for process in processes:
        process.send_signal(signal.SIGSTOP)
        # Only a stop that has taken effect interrupts the waits of all threads.
        os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
    with FILE.open("r+b") as file, mmap.mmap(file.fileno(), 0) as shared, memoryview(shared).cast("q") as offset:
        offset[0] += seconds
    for process in processes:
        process.send_signal(signal.SIGCONT)


def date(days):
    """Return the date after so many days."""
    return f"{dt.datetime.now(dt.UTC) + dt.timedelta(days):%F}"


def real():
    """Return seconds that no step changes."""
    return os.times().elapsed
