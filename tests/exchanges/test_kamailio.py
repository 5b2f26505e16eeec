"""A real Kamailio with `holdfast.cfg` writes the fields that `records.py` imitates."""
# ruff: noqa: ANN001, ANN201, ANN202, D103, INP001, PLR2004, S101, S324

import contextlib
import hashlib
import re
import shutil
import socket

import pytest
from bed import ROOT, running, until

PHONE, TRUNK, CALLER = "127.0.0.2", "127.0.0.3", "127.0.0.4"
FORWARDED = f"domain=b.example sent=0053 peer={TRUNK} by=101"


@pytest.fixture
def log(tmp_path):
    for name in ["deploy/kamailio/holdfast.cfg", "tests/exchanges/kamailio.cfg"]:
        shutil.copy(ROOT / name, tmp_path)
    path, command = tmp_path / "log", "kamailio -f kamailio.cfg -DD -E -m 16 -M 4 -Y . -w ."
    with path.open("w") as file, running(*command.split(), cwd=tmp_path, stderr=file):
        assert until(lambda: "<script>: ready" in path.read_text()), path.read_text()
        yield path.read_text


@pytest.fixture
def parties():
    with contextlib.ExitStack() as stack:
        parties = {host: stack.enter_context(socket.socket(type=socket.SOCK_DGRAM)) for host in [PHONE, TRUNK, CALLER]}
        for host, party in parties.items():
            party.bind((host, 5060))
            party.settimeout(20)
        yield parties


def send(party, *lines: str):
    contact = f"Contact: <sip:{party.getsockname()[0]}>"
    party.sendto("\r\n".join([*lines, contact, "Content-Length: 0\r\n\r\n"]).encode(), ("127.0.0.1", 5060))


def receive(party, start):
    while not (message := party.recv(65535).decode()).startswith(start):
        pass
    return message


def credentials(challenge, uri):
    def md5(text):
        return hashlib.md5(text.encode()).hexdigest()

    nonce = re.search('nonce="(.*?)"', challenge)[1]
    response = md5(f"{md5('102:realm.example:right')}:{nonce}:{md5(f'INVITE:{uri}')}")
    return f'Digest username="102", realm="realm.example", nonce="{nonce}", uri="{uri}", response="{response}"'


@pytest.mark.parametrize(
    ("user", "replies", "fields"),
    [
        ("101@", {PHONE: 200}, f"to=101 domain=a.example sent=101 peer={PHONE}"),
        ("", {PHONE: 200}, f"domain=a.example peer={PHONE}"),
        ("1%20by=2@", {PHONE: 200}, f"domain=a.example sent=1%2520by%3d2 peer={PHONE}"),
        pytest.param("1" * 8000 + "@", {PHONE: 200}, f"sent={'1' * 64} peer={PHONE}", id="long"),
        ("login@", {PHONE: 200}, f"user=102 domain=realm.example sent=login peer={PHONE}"),
        ("managed@", {PHONE: 200}, f"sent=managed peer={PHONE}"),
        ("refused@", {}, "to=refused domain=a.example"),
        ("rewrite@", {TRUNK: 200}, f"to=rewrite domain=a.example sent=%2b53 peer={TRUNK}"),
        ("fork@", {TRUNK: 180, PHONE: 200}, f"sent=fork peer={PHONE}"),
        ("fork@", {PHONE: 180, TRUNK: 200}, f"sent=0053 peer={TRUNK}"),
        ("forward@", {PHONE: 486, TRUNK: 200}, FORWARDED),
        ("forward@", {PHONE: 180, TRUNK: 200}, FORWARDED),
        ("forward@", {PHONE: 486, TRUNK: 486}, FORWARDED),
    ],
)
def test_log_line_describes_forwarded_call(log, parties, user, replies, fields):
    caller, uri, to = parties[CALLER], f"sip:{user}a.example", "To: <sip:1@a.example>"

    def request(number, method, target, *headers: str):
        own = [f"Via: SIP/2.0/UDP {CALLER};branch=z9hG4bK{method}{number}", "From: <sip:102@c.example>;tag=a"]
        send(caller, f"{method} {target} SIP/2.0", *own, "Call-ID: call", f"CSeq: {number} {method}", *headers)

    request(1, "INVITE", uri, to)
    if user == "login@":
        request(2, "INVITE", uri, to, f"Proxy-Authorization: {credentials(receive(caller, 'SIP/2.0 407'), uri)}")
    for host, code in replies.items():
        echo = re.findall(r"\n((?:Via|From|Call-ID|CSeq|Record-Route):.*)\r", receive(parties[host], "INVITE"))
        send(parties[host], f"SIP/2.0 {code} Reply", *echo, f"{to};tag={host}")
        if code == 200:
            route = re.search(r"Record-(Route:.*)\r", receive(caller, "SIP/2.0 200"))[1]
            for number, method in [(1, "ACK"), (3, "BYE")]:
                request(number, method, f"sip:{host}", route, f"{to};tag={host}")
                receive(parties[host], method)
    lines = until(lambda: re.findall("holdfast: call .*", log()), 10)
    assert [line[-len(fields) :] for line in lines] == [fields], log()
    assert "ERROR" not in log()
    assert "own onsend_route" in log() or not replies


@pytest.mark.parametrize(
    "uri", [f"{'1' * 9000}@a.example", f"0053@a.example;x={'1' * 9000}"], ids=["user", "parameter"]
)
def test_call_that_cannot_be_logged_is_refused(log, parties, uri):
    for name, target in [("long", uri), ("plain", "101@a.example")]:
        own = [f"Via: SIP/2.0/UDP {CALLER};branch=z9hG4bK{name}", "From: <sip:102@c.example>;tag=a", f"Call-ID: {name}"]
        send(parties[CALLER], f"INVITE sip:{target} SIP/2.0", *own, "To: <sip:1@a.example>", "CSeq: 1 INVITE")
        receive(parties[CALLER], "SIP/2.0 500" if name == "long" else "SIP/2.0 100")
    assert "Call-ID: plain" in receive(parties[PHONE], "INVITE")
    assert f"Malformed SIP request from {CALLER}:5060" in log()
