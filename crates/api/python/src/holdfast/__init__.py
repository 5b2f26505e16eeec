"""A client of Holdfast: typed tables, found by their fields and followed as they change.

It turns to another node or region when one does not answer, and sees its own writes everywhere.
"""

from holdfast.cluster import AsyncCluster, Cluster, connect, connect_async
from holdfast.errors import HoldfastError, OutcomeUnknownError, UnavailableError, UnreachableError
from holdfast.table import AsyncTable, Change, Page, Record, Table
from holdfast.values import literal

__all__ = [
    "AsyncCluster",
    "AsyncTable",
    "Change",
    "Cluster",
    "HoldfastError",
    "OutcomeUnknownError",
    "Page",
    "Record",
    "Table",
    "UnavailableError",
    "UnreachableError",
    "connect",
    "connect_async",
    "literal",
]
