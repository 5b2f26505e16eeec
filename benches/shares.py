#!/usr/bin/env python3
"""Say which parts of a node take the processor's time, from `perf script -F comm,ip,sym` on standard input."""

import re
import sys
from collections import Counter

# A sample belongs to the first part that names one of its frames.
PARTS: list[tuple[str, str]] = [
    ("reading events for detection and the archive", r"detection::|incidents::|archive::|parquet|arrow"),
    ("state machines: evaluating and writing", r"machine::log::evaluate|machine::log::apply|consensus::state"),
    ("writing and syncing the log", r"storage::rocks::log"),
    ("links between nodes", r"quinn|transport::"),
    ("openraft", r"openraft::|consensus::"),
    ("HTTP, TLS, sessions, policy", r"store::records|replica::auth|hyper|axum|api::|rustls"),
    ("other work of the node", r"(node|replica|store|iam|siem|backup)::"),
    ("tokio", r"tokio::runtime"),
]


def part(frames: str) -> str:
    """Return the part that a call stack belongs to."""
    return next((name for name, pattern in PARTS if re.search(pattern, frames)), "other")


def main() -> None:
    """Print the share of each part, the largest first."""
    samples = [block.split("\n", 1)[1] for block in sys.stdin.read().strip().split("\n\n") if "\n" in block]
    counts = Counter(map(part, samples))
    for name, count in counts.most_common():
        print(f"| {name} | {100 * count / len(samples):.0f} % |")


if __name__ == "__main__":
    main()
