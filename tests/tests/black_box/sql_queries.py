"""Prints seeded random records, and random queries with the answers of SQLite, as JSON."""

# ruff: noqa: ANN001, ANN201, D103, INP001, PLR2004, S311, S608, T201
import json
import random
import sqlite3

draw = random.Random(45)
QUEUES = ["sales", "support", "billing", "Änne's", "a*"]


def maybe(value):
    return None if draw.random() < 0.15 else value


def time():
    return f"2026-12-{draw.randint(16, 19)}T{draw.randint(0, 23):02}:00:00Z"


def queue():
    return "'" + draw.choice(QUEUES).replace("'", "''") + "'"


def call():
    agent = maybe(f"a{draw.randint(0, 13)}")
    return {"queue": maybe(draw.choice(QUEUES)), "agent": agent, "secs": maybe(draw.randint(-5, 90)), "at": time()}


def condition(depth=2):
    if depth and draw.random() < 0.6:
        left, right = condition(depth - 1), condition(depth - 1)
        return draw.choice([f"({left} AND {right})", f"({left} OR {right})", f"({left} AND NOT ({right}))"])
    compare = draw.choice(["=", "<>", "<", "<=", ">", ">="])
    return draw.choice(
        [
            f"c.queue {compare} {queue()}",
            f"c.queue IN ({queue()}, {queue()})",
            f"c.secs {compare} {draw.randint(0, 90)}",
            f"{draw.randint(0, 90)} {compare} c.secs",
            f"c.at {compare} '{time()}'",
            f"c.at BETWEEN '2026-12-17T00:00:00Z' AND '{time()}'",
            f"c.key {compare} 'c{draw.randint(0, 299)}'",
            "c.agent IS NULL",
            f"c.agent IN (SELECT key FROM agents WHERE level > {draw.randint(0, 3)})",
        ]
    )


def query():
    join = draw.choice(["", "JOIN", "LEFT JOIN"])
    source = f"calls c {join} agents a ON a.key = c.agent" if join else "calls c"
    columns = ["c.queue", "c.secs / 30"] + (["a.team", "a.level"] if join else ["c.agent"])
    groups = draw.sample(columns, draw.randint(0, 2))
    totals = ["count(*)", "count(c.secs)", "count(DISTINCT c.agent)", "sum(c.secs)", "avg(c.secs)", "min(c.queue)"]
    selected = ", ".join(groups + draw.sample(totals, 3))
    grouping = f" GROUP BY {', '.join(groups)}{draw.choice(['', ' HAVING count(*) > 2'])}" if groups else ""
    return f"SELECT {selected} FROM {source} WHERE {condition()}{grouping}"


tables = {
    "calls": {f"c{n}": call() for n in range(300)},
    "agents": {f"a{n}": {"team": maybe(draw.choice("xyz")), "level": draw.randint(0, 4)} for n in range(12)},
}
database = sqlite3.connect(":memory:")
for name, records in tables.items():
    fields = ["key", *next(iter(records.values()))]
    database.execute(f"CREATE TABLE {name} ({', '.join(fields)})")
    rows = [[key, *values.values()] for key, values in records.items()]
    database.executemany(f"INSERT INTO {name} VALUES ({', '.join('?' * len(fields))})", rows)
queries = [query() for _ in range(24)]
print(json.dumps({"tables": tables, "queries": [[sql, database.execute(sql).fetchall()] for sql in queries]}))
