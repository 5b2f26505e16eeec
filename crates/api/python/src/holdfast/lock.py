"""The lock of all state that threads share. It is never held while a request waits."""

import os
import threading

LOCK = threading.RLock()

if hasattr(os, "register_at_fork"):
    # A child would wait for ever for a thread that only its parent has.
    os.register_at_fork(before=LOCK.acquire, after_in_parent=LOCK.release, after_in_child=LOCK.release)
