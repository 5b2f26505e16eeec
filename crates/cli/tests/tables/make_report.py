#!/usr/bin/env python3
"""Writes report.xlsx, filtered.xlsx and durations.parquet with XlsxWriter and PyArrow. Run it in this folder."""

from __future__ import annotations

from datetime import timedelta

import pyarrow as pa
import pyarrow.parquet as pq
import xlsxwriter


def main() -> None:
    """Write the files."""
    with xlsxwriter.Workbook("report.xlsx") as book:
        sheet = book.add_worksheet()
        sheet.write_row("A1", ["key", "name", "city"])
        sheet.write_column("A2", ["a", "b", "c"])
        sheet.write("B2", 4411, book.add_format({"num_format": '"+"0'}))
        sheet.merge_range("C2:C3", "Bern")
        sheet.write("B4", "=2*21")
    with xlsxwriter.Workbook("filtered.xlsx") as book:
        book.add_worksheet("Notes").set_row(1, options={"hidden": True})
        sheet = book.add_worksheet()
        for row, cells in enumerate([["key", "city"], ["a", "Bern"], ["b", "York"], ["c", "York"]]):
            sheet.write_row(row, 0, cells)
        for row in (2, 3, 9):
            sheet.set_row(row, options={"hidden": True})
        sheet.set_column("B:D", options={"hidden": True})
    pq.write_table(pa.table({"key": ["a"], "calls": [timedelta(seconds=95)]}), "durations.parquet")


if __name__ == "__main__":
    main()
