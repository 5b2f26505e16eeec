"""Writes the same records to the table `calls` and to SQLite, and compares the answers to random queries."""

# ruff: noqa: ANN001, ANN003, ANN201, ANN202, B905, D103, D401, INP001, PLR2004, RUF005, S101, S311, S608
import http.client
import json
import os
import random
import re
import sqlite3
import ssl
import unicodedata
from urllib.parse import urlencode, urlsplit

QUERIES = 300
VALUES = {
    "queue": ["sales", "sales-de", "Support", "ü", ""],
    "at": [-(2**63), -1, 0, 1, 255, 256, 2**63 - 1],
    "score": [-1.5, 0.0, 0.25, 1e9],
    "name": ["Anna", "anna", "Änne Müller", "Müller-Groß, Anne", "GROSS", "Zoë", "Ann"],
}
PHONES = ["+4930123", "+49301", "+41", "112"]
ORDERS = [
    ["queue", "at desc"],
    ["queue desc", "at"],
    ["at"],
    ["score", "queue desc"],
    ["fold(name) desc"],
    ["name", "at"],
    [],
]
dice = random.Random(45)


def fold(text):
    if text is None:
        return None
    return "".join(one for one in unicodedata.normalize("NFKD", text.casefold()) if not unicodedata.combining(one))


def sql(value):
    return "'" + value + "'" if isinstance(value, str) else json.dumps(value)


def comparison():
    """Returns a condition that an index narrows, as a filter and in SQL, where it is never null."""
    field = dice.choice(list(VALUES))
    value, other, name = dice.choice(VALUES[field]), dice.choice(VALUES[field] + [None]), dice.choice(VALUES["name"])
    sign, start, phone = dice.choice(["<", "<=", ">", ">="]), name[: dice.randint(1, 4)], dice.choice(PHONES)
    member = "EXISTS (SELECT 1 FROM json_each(phones) WHERE value GLOB '{}')"
    return dice.choice(
        [
            (f"{field} = {json.dumps(other)}", f"{field} IS {sql(other)}"),
            (
                f"{field} IN ({json.dumps(value)}, {json.dumps(other)})",
                f"({field} IS {sql(value)} OR {field} IS {sql(other)})",
            ),
            (f"{field} {sign} {json.dumps(value)}", f"coalesce({field} {sign} {sql(value)}, 0)"),
            (f'name = "{start}*"', f"coalesce(name GLOB '{start}*', 0)"),
            (f'fold(name) = "{start}*"', f"coalesce(fold(name) GLOB '{fold(start)}*', 0)"),
            (f'fold(name) = "{name}"', f"fold(name) IS '{fold(name)}'"),
            (f'phones:"{phone}"', member.format(phone)),
            (f'phones:"{phone}*"', member.format(phone + "*")),
            (f'words(name):"{start}"', f"words(name) GLOB '* {fold(start).strip()}*'"),
        ]
    )


def condition(depth):
    if depth == 0 or dice.random() < 0.25:
        return comparison()
    word = dice.choice(["AND", "OR", "OR", "AND NOT"])
    return tuple(f"({one} {word} {other})" for one, other in zip(condition(depth - 1), condition(depth - 1)))


def main():
    context = ssl.create_default_context(cafile=os.environ["HOLDFAST_CA"])
    connection = http.client.HTTPSConnection(urlsplit(os.environ["HOLDFAST_API"]).netloc, context=context, timeout=30)
    headers = {"authorization": "Bearer " + os.environ["HOLDFAST_TOKEN"], "content-type": "application/json"}

    def ask(path, body=None, **query):
        path = "/v1/tenants/acme/" + path + ("?" + urlencode(query) if query else "")
        connection.request("POST" if body else "GET", path, body and json.dumps(body).encode(), headers)
        response = connection.getresponse()
        answer = json.load(response)
        assert response.status == 200, (query, answer)
        return answer

    database = sqlite3.connect(":memory:")
    database.create_function("fold", 1, fold)
    database.create_function("words", 1, lambda text: " " + " ".join(re.findall(r"\w+", fold(text or ""))))
    database.execute("CREATE TABLE calls (key, queue, at, score, name, phones)")
    operations = []
    for number in range(60):
        fields = {field: dice.choice(values + [None]) for field, values in VALUES.items()}
        phones = dice.choices(PHONES, k=dice.randrange(4))
        database.execute(
            "INSERT INTO calls VALUES (?, ?, ?, ?, ?, ?)", [f"k{number}", *fields.values(), json.dumps(phones)]
        )
        operations.append({"op": "put", "table": "calls", "key": f"k{number}", "fields": {**fields, "phones": phones}})
    ask("transactions", {"operations": operations})

    matched = 0
    for number in range(QUERIES):
        (text, where), order = condition(2), ",".join(dice.choice(ORDERS) + [dice.choice(["key", "key desc"])])
        expected = [key for (key,) in database.execute(f"SELECT key FROM calls WHERE {where} ORDER BY {order}")]
        query, found = {"filter": text, "order": order, "fields": "at", "limit": dice.choice([7, 20, 100])}, []
        while query.get("page_token", "") is not None:
            page = ask("tables/calls/records", **query)
            found += [record["key"] for record in page["records"]]
            query["page_token"] = page["next_page_token"]
        assert found == expected, (text, order, found, expected)
        if number % 5 == 0:
            assert ask("tables/calls/count", filter=text)["count"] == len(expected), text
        matched += bool(expected)
    assert matched > QUERIES / 2, matched


if __name__ == "__main__":
    main()
