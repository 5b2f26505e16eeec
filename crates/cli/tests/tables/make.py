"""Writes one table with the programs that people use: as Parquet, and as CSV.

Run it in this folder, with pandas, pyarrow, duckdb and polars installed.
"""

from __future__ import annotations

from datetime import UTC, date, datetime
from decimal import Decimal

import duckdb
import pandas as pd
import polars as pl
import pyarrow as pa
import pyarrow.parquet as pq

AT = datetime(2026, 12, 18, 1, 2, 3, 456000, tzinfo=UTC)
ROWS = {
    "id": ["a", "b", "c"],
    "active": [True, False, None],
    "small": [1, -2, None],
    "large": [7, 2**32 - 1, 0],
    "huge": [7, 2**64 - 1, 0],
    "price": [Decimal("12.50"), Decimal("-0.01"), None],
    "ratio": [0.1, 2.0, None],
    "at": [AT, AT.replace(year=1969), None],
    "seen": [AT.replace(tzinfo=None), AT.replace(tzinfo=None, hour=0, minute=0, second=0, microsecond=0), None],
    "day": [date(2026, 12, 18), date(1969, 7, 20), None],
    "kind": ["x", "y", "x"],
    "note": ['a "b", c', "ü\n=1", None],
    "tags": [["a", 'b"'], [], None],
}
TYPES = {
    "small": pa.int8(),
    "large": pa.uint32(),
    "huge": pa.uint64(),
    "price": pa.decimal128(10, 2),
    "ratio": pa.float32(),
    "kind": pa.dictionary(pa.int8(), pa.string()),
    "tags": pa.list_(pa.string()),
}


def main() -> None:
    """Write all files."""
    table = pa.table({name: pa.array(values, TYPES.get(name)) for name, values in ROWS.items()})

    # pandas has no missing whole numbers by default, and makes floating-point numbers of their columns.
    frame = table.to_pandas().set_index(pd.Index([5, 6, 9]))
    frame.to_parquet("pandas.parquet")
    frame.drop(columns="tags").to_csv("pandas.csv")

    # Spark stores times in this old form.
    pq.write_table(table, "spark-times.parquet", use_deprecated_int96_timestamps=True, compression="gzip")

    waits = pa.array([[{"wait": 95_000}]], pa.list_(pa.struct([("wait", pa.duration("ms"))])))
    pq.write_table(pa.table({"key": ["a"], "tags": waits}), "waits.parquet")

    duckdb.sql("SET TimeZone = 'UTC'")
    duckdb.sql("COPY (FROM \"table\") TO 'duckdb.parquet' (COMPRESSION lz4_raw)")
    duckdb.sql("COPY (SELECT * EXCLUDE tags FROM \"table\") TO 'duckdb.csv'")

    polars = pl.DataFrame(table)
    polars.write_parquet("polars.parquet")
    polars.drop("tags").write_csv("polars.csv")


if __name__ == "__main__":
    main()
