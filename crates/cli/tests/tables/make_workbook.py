#!/usr/bin/env python3
"""Writes contacts.xlsx and contacts.csv.gz. Run it in this folder."""

from __future__ import annotations

import gzip
import zipfile
from pathlib import Path

MAIN = 'xmlns="http://schemas.openxmlformats.org/spreadsheetml/2006/main"'
OFFICE = "http://schemas.openxmlformats.org/officeDocument/2006/relationships"
PACKAGE = 'xmlns="http://schemas.openxmlformats.org/package/2006/relationships"'
STYLES = (
    f'<styleSheet {MAIN}><numFmts><numFmt numFmtId="164" formatCode="00000"/></numFmts>'
    '<cellXfs><xf numFmtId="0"/><xf numFmtId="22"/><xf numFmtId="164"/></cellXfs></styleSheet>'
)


def text(value: str) -> str:
    """Return a cell with a text."""
    return f'<c t="inlineStr"><is><t>{value}</t></is></c>'


def number(value: str, style: int = 0) -> str:
    """Return a cell with a number."""
    return f'<c s="{style}"><v>{value}</v></c>'


SUM = "<c><f>0.1+0.2</f><v>0.30000000000000004</v></c>"
SHEETS = {
    "Notes": [[text("Nothing to import")]],
    "Contacts": [
        [text("All contacts")],
        [text(name) for name in ("key", "price", "at", "name", "city")],
        [number("441134960000"), SUM, number("46374.5", 1), text("Zoë"), number("1067", 2)],
        [number("8.9441000301234504E+19"), number("1")],
        [text("error"), '<c t="e"><f>1/0</f><v>#DIV/0!</v></c>'],
        [text("uncomputed"), "<c><f>1+1</f></c>"],
    ],
    "Old": [[text("key"), text("name")], [text("a"), text("Bob")]],
}


def main() -> None:
    """Write both files."""
    links, sheets = "", ""
    parts = {"xl/styles.xml": STYLES}
    for index, (name, rows) in enumerate(SHEETS.items(), 1):
        state = "hidden" if name == "Old" else "visible"
        sheets += f'<sheet name="{name}" sheetId="{index}" state="{state}" r:id="rId{index}"/>'
        links += f'<Relationship Id="rId{index}" Type="{OFFICE}/worksheet" Target="worksheets/sheet{index}.xml"/>'
        data = "".join(f"<row>{''.join(row)}</row>" for row in rows)
        parts[f"xl/worksheets/sheet{index}.xml"] = f"<worksheet {MAIN}><sheetData>{data}</sheetData></worksheet>"
    parts["xl/workbook.xml"] = f'<workbook {MAIN} xmlns:r="{OFFICE}"><sheets>{sheets}</sheets></workbook>'
    parts["xl/_rels/workbook.xml.rels"] = f"<Relationships {PACKAGE}>{links}</Relationships>"
    root = f'<Relationship Id="rId1" Type="{OFFICE}/officeDocument" Target="xl/workbook.xml"/>'
    parts["_rels/.rels"] = f"<Relationships {PACKAGE}>{root}</Relationships>"
    with zipfile.ZipFile("contacts.xlsx", "w") as book:
        for path, content in parts.items():
            book.writestr(zipfile.ZipInfo(path), content, zipfile.ZIP_DEFLATED)
    Path("contacts.csv.gz").write_bytes(gzip.compress("key;name\n1;Müller\n".encode("cp1252"), mtime=0))


if __name__ == "__main__":
    main()
