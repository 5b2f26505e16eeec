"""A client of Holdfast: typed tables, found by their fields and followed as they change.

It turns to another node or region when one does not answer, and sees its own writes everywhere.
"""

from holdfast.bucket import AsyncBucket, Bucket, RecordingChange
from holdfast.bulk import BulkError, Refusal, Report
from holdfast.cluster import AsyncCluster, Cluster, connect, connect_async
from holdfast.errors import HoldfastError, OutcomeUnknownError, UnavailableError, UnreachableError
from holdfast.table import AsyncTable, Change, Page, Record, Table
from holdfast.values import literal

__all__ = [
    "AsyncBucket",
    "AsyncCluster",
    "AsyncTable",
    "Bucket",
    "BulkError",
    "Change",
    "Cluster",
    "HoldfastError",
    "OutcomeUnknownError",
    "Page",
    "Record",
    "RecordingChange",
    "Refusal",
    "Report",
    "Table",
    "UnavailableError",
    "UnreachableError",
    "connect",
    "connect_async",
    "literal",
]
