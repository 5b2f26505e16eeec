"""Prints the queries of PostgreSQL's regression tests as main.py prints its own.

They come from Debian's source package, unless HOLDFAST_SQL_REGRESS names the folder src/test/regress.
Each line is the JSON of one query, with the tables that it names.
"""

# ruff: noqa: ANN001, ANN201, D103, INP001, S603, S607, S608, T201
import json
import os
import platform
import re
import subprocess
import sys
import tempfile
import zlib
from pathlib import Path

from postgres import server

# The files about queries and about the types that Holdfast has. The first makes tables for all others.
FILES = """test_setup aggregates arrays boolean case create_index date expressions float4 float8 groupingsets horology
    incremental_sort int2 int4 int8 interval join json jsonb limit memoize numeric numerology partition_aggregate
    partition_join regex rowtypes select select_distinct select_distinct_on select_having select_implicit strings
    subselect text time timestamp timestamptz tsrf union varchar window with"""
ROWS_MAX = 64
TOKEN = re.compile(
    r"""(?P<skipped>--[^\n]*|^\\(?!set\ filename)[^\n]*)|^\\set\ filename[^\n']*'/(?P<file>[^']*)'
    |(?P<end>(?<=stdin);\n(?P<data>.*?)^\\\.|;|\\g\w*[^\n]*)
    |/\*.*?\*/|\be'(?:[^'\\]|\\.|'')*'|'[^']*'|"[^"]*"|(?P<tag>\$[a-z_]*\$).*?(?P=tag)|\w+|.""",
    re.DOTALL | re.IGNORECASE | re.MULTILINE | re.VERBOSE,
)
QUERY = re.compile(r"[(\s]*(select|values|with)\b", re.IGNORECASE)
# Nothing else is run, so that the files reach nothing but their tables.
CHANGE = re.compile(r"(create|drop|alter) +(temp\w* +)?(table|view)\b|insert|update|delete|truncate", re.IGNORECASE)
LEFT_OUT = re.compile(r"\b(pg_\w+|random|generate_series|now|current_\w+|localtime\w*|repeat|into)\b", re.IGNORECASE)


def download(folder, psql):
    """Unpack the tests of the installed version. The machine's own lists of packages stay as they are."""
    major = int(psql("SHOW server_version_num")) // 10_000
    release = platform.freedesktop_os_release()["VERSION_CODENAME"]
    (folder / "sources.list").write_text(f"deb-src http://deb.debian.org/debian {release} main\n")
    (folder / "lists/partial").mkdir(parents=True)
    places = {"Etc::SourceList": "sources.list", "Etc::SourceParts": "lists/partial", "State::Lists": "lists"}
    apt = ["apt-get", "-qq", f"-oDir::Cache={folder}", *(f"-oDir::{key}={folder / to}" for key, to in places.items())]
    for command in (["update"], ["source", "--download-only", f"postgresql-{major}"]):
        subprocess.run(apt + command, check=True, cwd=folder, stdout=sys.stderr)
    archive = next(folder.glob("*.orig.tar.bz2"))
    subprocess.run(["tar", "-xf", archive, "--wildcards", "*/src/test/regress"], check=True, cwd=folder)
    return next(folder.glob("*/src/test/regress"))


def statements(folder, name):
    """Yield the statements of a file, with INSERT in place of COPY."""
    text, file = "", None
    for token in TOKEN.finditer((folder / "sql" / f"{name}.sql").read_text()):
        file = token["file"] or file
        if token["end"]:
            if copy := re.fullmatch(r"\s*copy (.*) from (stdin|:'filename')", text, re.IGNORECASE):
                lines = (folder / file).read_text() if token["data"] is None else token["data"]
                for line in lines.splitlines()[:ROWS_MAX]:
                    values = ("NULL" if one == r"\N" else f"$v${one}$v$" for one in line.split("\t"))
                    yield f"INSERT INTO {copy[1]} VALUES ({', '.join(values)})"
            yield text.strip()
            text = ""
        elif not token["skipped"] and not token["file"]:
            text += token[0]


def main(folder, psql):
    known = Path(__file__).with_name("differences.txt").read_text().split()
    psql(Path(__file__).with_name("regress.sql").read_text())
    for name in FILES.split():
        script = ["SET client_min_messages = error"]
        if name != "test_setup":
            script.append(f"CREATE SCHEMA of_{name}; SET search_path = of_{name}, public")
        for text in statements(folder, name):
            if QUERY.match(text) and not LEFT_OUT.search(text):
                label = f"{name}:{zlib.crc32(text.encode()):08x}"
                if label not in known:
                    script.append(f"SELECT compared($query$/* {label} */ {text}$query$, {ROWS_MAX})")
            elif CHANGE.match(text):
                # Only the first rows of a table are compared.
                short = re.sub(r"(generate_series *\([01], *)\d{3,}", rf"\g<1>{ROWS_MAX}", text)
                script.append(f"CALL attempt($query${short}$query$)")
        for line in filter(None, psql(";\n".join(script)).split("\n")):
            case = json.loads(line) | {"parameters": [], "zone": "UTC"}
            for table in case["tables"].values():
                for row in table["rows"]:
                    cells = zip(row, table["columns"], strict=True)
                    row[:] = [float(one) if one and kind == "float" else one for one, (_, kind) in cells]
            print(json.dumps({"seed": 0, "tables": case.pop("tables"), "cases": [case]}), flush=True)


with server() as client, tempfile.TemporaryDirectory() as temporary:
    main(Path(os.environ.get("HOLDFAST_SQL_REGRESS") or download(Path(temporary), client)), client)
