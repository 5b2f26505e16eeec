"""Uploads that are signed correctly, and wrong otherwise. The node must have a `stall_seconds` of a few seconds."""
# ruff: noqa: ANN001, ANN201, D102, D103, INP001, PT009, S311

import base64
import contextlib
import http.client
import os
import random
import re
import socket
import ssl
import unittest
import zlib
from urllib.parse import urlsplit

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

MIB = 1 << 20
ENDPOINT = urlsplit(os.environ["AWS_ENDPOINT_URL"])
KEY = Credentials(os.environ["AWS_ACCESS_KEY_ID"], os.environ["AWS_SECRET_ACCESS_KEY"])
TRUST = ssl.create_default_context(cafile=os.environ["AWS_CA_BUNDLE"])
# It is long enough for every holder to have begun its file.
BODY = random.Random(1).randbytes(MIB)


def begin(length, headers=None, name="bad"):
    """Send the head of an upload, and return the connection."""
    path, headers = f"/recordings/{name}", {"x-amz-content-sha256": "UNSIGNED-PAYLOAD", **(headers or {})}
    request = AWSRequest("PUT", ENDPOINT.geturl() + path, {"host": ENDPOINT.netloc, "content-length": str(length)})
    for header, value in headers.items():
        request.headers[header] = value
    SigV4Auth(KEY, "s3", os.environ["AWS_DEFAULT_REGION"]).add_auth(request)
    plain = socket.create_connection((ENDPOINT.hostname, ENDPOINT.port), timeout=20)
    connection = TRUST.wrap_socket(plain, server_hostname=ENDPOINT.hostname)
    lines = [f"PUT {path} HTTP/1.1", *(f"{header}: {value}" for header, value in request.headers.items()), "", ""]
    connection.sendall("\r\n".join(lines).encode())
    return connection


def outcome(connection):
    """Return the status of the response, and the code of its error."""
    with connection:
        response = http.client.HTTPResponse(connection)
        response.begin()
        code = re.search(r"<Code>(\w+)</Code>", response.read().decode())
        return response.status, code and code[1]


def upload(body, headers, name="bad"):
    connection = begin(len(body), headers, name)
    connection.sendall(body)
    return outcome(connection)


def crc32(data):
    return base64.b64encode(zlib.crc32(data).to_bytes(4)).decode()


def chunked(size):
    return {
        "x-amz-content-sha256": "STREAMING-UNSIGNED-PAYLOAD-TRAILER",
        "content-encoding": "aws-chunked",
        "x-amz-decoded-content-length": str(size),
        "x-amz-trailer": "x-amz-checksum-crc32",
    }


def framed(data, checksum):
    trailer = f"x-amz-checksum-crc32:{checksum}\r\n" if checksum else ""
    return b"%x\r\n%b\r\n0\r\n%b\r\n" % (len(data), data, trailer.encode())


class BadUploads(unittest.TestCase):
    """The caller checks that only the name `good` has a version and files afterwards."""

    def test_valid_upload_is_stored(self):
        self.assertEqual(upload(framed(BODY, crc32(BODY)), chunked(MIB), "good"), (200, None))

    def test_mismatched_checksum_returns_400(self):
        wrong = [
            ("content-md5", base64.b64encode(bytes(16)).decode(), "BadDigest"),
            ("x-amz-checksum-crc32", crc32(b"other"), "BadDigest"),
            ("x-amz-content-sha256", "0" * 64, "XAmzContentSHA256Mismatch"),
        ]
        for header, value, code in wrong:
            self.assertEqual(upload(BODY, {header: value}), (400, code), header)
        self.assertEqual(upload(framed(BODY, crc32(b"other")), chunked(MIB)), (400, "BadDigest"))
        self.assertEqual(upload(framed(BODY, None), chunked(MIB)), (400, "MalformedTrailerError"))

    def test_short_body_returns_400(self):
        self.assertEqual(upload(framed(BODY, crc32(BODY)), chunked(MIB + 1)), (400, "IncompleteBody"))

    def test_cut_and_stalled_uploads_fail(self):
        cut, stalled = begin(2 * MIB), begin(2 * MIB)
        cut.sendall(BODY)
        stalled.sendall(BODY)
        cut.close()
        self.assertEqual(outcome(stalled), (400, "RequestTimeout"))

    def test_chunk_beyond_declared_size_is_refused_early(self):
        size = 1024 * MIB
        connection = begin(size + 100, chunked(17 * MIB))
        connection.sendall(b"%x\r\n" % size)
        # The node may close the connection once it has responded.
        with contextlib.suppress(OSError):
            for _ in range(18):
                connection.sendall(BODY)
        self.assertEqual(outcome(connection), (400, "IncompleteBody"))


if __name__ == "__main__":
    unittest.main()
