#!/usr/bin/env python3
"""Writes report.xlsx and durations.parquet with XlsxWriter and PyArrow. Run it in this folder."""

from __future__ import annotations

from datetime import timedelta

import pyarrow as pa
import pyarrow.parquet as pq
import xlsxwriter


def main() -> None:
    """Write both files."""
    with xlsxwriter.Workbook("report.xlsx") as book:
        sheet = book.add_worksheet()
        sheet.write_row("A1", ["key", "name", "city"])
        sheet.write_column("A2", ["a", "b", "c"])
        sheet.write("B2", 4411, book.add_format({"num_format": '"+"0'}))
        sheet.merge_range("C2:C3", "Bern")
        sheet.write("B4", "=2*21")
    pq.write_table(pa.table({"key": ["a"], "calls": [timedelta(seconds=95)]}), "durations.parquet")


if __name__ == "__main__":
    main()
