"""Runs moto, the S3 server for the backups."""
# ruff: noqa: INP001

import copy
import sys
from types import SimpleNamespace

import moto.s3.models
import moto.server

# To list the versions of one file, moto copies the content of the whole bucket. After a year, requests time out.
moto.s3.models.copy = SimpleNamespace(
    copy=copy.copy, deepcopy=lambda value: value if isinstance(value, list) else copy.deepcopy(value)
)
moto.server.main(sys.argv[1:])
