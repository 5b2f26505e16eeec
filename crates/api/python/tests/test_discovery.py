"""The nodes that a client asks, and their order, while the topology changes. No test opens a connection."""

from __future__ import annotations

import asyncio
import os
import ssl
import unittest
from typing import TYPE_CHECKING
from unittest import mock

import holdfast
from holdfast.cluster import Answer
from holdfast.connections import Streams
from holdfast.nodes import Nodes

if TYPE_CHECKING:
    from holdfast.connections import Message
    from holdfast.schema import NodeList

RECORD = "/v1/tenants/acme/tables/contacts/records/anna"


def listing(epoch: int, names: str, region: str = "e") -> NodeList:
    """Return a list of nodes. The first letter of a name is its region."""
    return {
        "epoch": epoch,
        "region": region,
        "nodes": [{"name": name, "region": name[0], "url": f"https://{name}"} for name in names.split()],
        "authorities": [],
    }


class Order(unittest.TestCase):
    """The order alone."""

    def test_node_list_follows_topology_and_retains_balancer(self) -> None:
        nodes = Nodes.of([["https://balancer", "https://e1/"]])
        for epoch, names, order in [
            (2, "e1 e2 u1", "balancer e1 e2 u1"),
            (4, "e2 u1", "balancer e2 u1"),
            (3, "e1", "balancer e2 e1 u1"),
            (3, "e1", "balancer e2 e1 u1"),
            (4, "e2 u1", "balancer e2 u1"),
            (5, "", "balancer e2 u1"),
            (6, "u1", "u1 balancer e2"),
            (7, "e3 u1", "balancer e3 u1"),
        ]:
            nodes.learn(0, listing(epoch, names))
            self.assertEqual(" ".join(url.removeprefix("https://") for _, url in nodes.walk()), order, epoch)

    def test_known_leader_is_preferred_until_it_fails(self) -> None:
        nodes = Nodes.of([["a", "b"]])
        for leader, asked, first in [("stranger", [], "a"), ("b", [], "b"), ("b", ["b"], "a"), ("b", [], "a")]:
            nodes.prefer(0, "a", leader, asked)
            self.assertEqual(next(nodes.walk()), (0, first))


class Requests(unittest.TestCase):
    """A client that was given one node."""

    def setUp(self) -> None:
        self.epoch, self.names = 1, "e1 e2"
        self.refusals: dict[str, tuple[int, str]] = {}
        self.asked: list[str] = []
        self.is_replicated = False
        self.enterContext(mock.patch("holdfast.connections.Pool.send", side_effect=self.respond))
        self.cluster = holdfast.Cluster([["https://e1"]], token="secret")  # noqa: S106

    def respond(self, url: str, message: Message, _seconds: float) -> Answer:
        path = message.path
        name, headers = url.removeprefix("https://"), {"holdfast-topology": str(self.epoch)}
        if path.endswith("/transactions"):
            self.asked.append(f"{name}!")
            return Answer(200, {"idempotency-replayed": "true"}, {}) if self.is_replicated else Answer(412, {}, {})
        self.asked.append(f"{name}?" if path == "/v1/nodes" else name)
        if path == "/v1/nodes":
            return Answer(200, headers, listing(self.epoch, self.names, name[0]))
        status, kind = self.refusals.get(name, (200, ""))
        return Answer(status, headers, {"type": f"https://holdfast.dev/problems/{kind}"})

    def write(self, cluster: holdfast.Cluster) -> str:
        """Return the nodes that a write asks; `?` marks a request for the list, and `!` one for the write's key."""
        self.asked.clear()
        cluster.request("PUT", RECORD)
        return " ".join(self.asked)

    def test_node_list_is_fetched_once_per_epoch(self) -> None:
        self.assertEqual([self.write(self.cluster), self.write(self.cluster)], ["e1 e1?", "e1"])
        self.refusals["e1"] = (503, "no-quorum")
        self.assertEqual(self.write(self.cluster.copy()), "e1 e2")

    def test_nodes_are_discovered_after_restore_lowers_epoch(self) -> None:
        self.epoch, self.names = 9, "e1"
        self.write(self.cluster)
        self.epoch, self.names = 2, "e1 e3"
        self.assertEqual(self.write(self.cluster), "e1 e1?")
        self.refusals["e1"] = (503, "no-quorum")
        self.assertEqual(self.write(self.cluster), "e1 e3")

    def test_client_copies_share_working_node(self) -> None:
        self.names, self.refusals["e1"] = "e1 u1", (503, "no-quorum")
        self.assertEqual([self.write(self.cluster.copy()), self.write(self.cluster.copy())], ["e1 e1? u1", "u1"])

    def test_client_copies_share_discovered_authorities(self) -> None:
        named = {**listing(1, "e1"), "authorities": ["next"]}
        with mock.patch("holdfast.connections.Pool.trust") as trust:
            self.enterContext(mock.patch(f"{__name__}.listing", return_value=named))
            self.write(self.cluster.copy())
            trust.reset_mock()
            self.assertEqual(self.write(self.cluster), "e1")
        trust.assert_called_with(("next",))

    def test_request_follows_moved_tenant_within_same_epoch(self) -> None:
        self.write(self.cluster)
        self.names, self.refusals["e1"] = "u1", (403, "forbidden")
        self.assertEqual([self.write(self.cluster), self.write(self.cluster)], ["e1 e1? u1", "u1"])

    def test_unrelated_403_is_not_retried(self) -> None:
        for self.names, kind in [("e1 e2", "forbidden"), ("u1", "approval-required")]:
            self.refusals["e1"] = (403, kind)
            with self.assertRaisesRegex(holdfast.HoldfastError, kind):
                self.write(holdfast.Cluster([["https://e1"]], token=self.cluster.token))
            self.assertEqual(self.asked, ["e1", "e1?"])

    def test_uncertain_write_is_retried_only_in_original_region(self) -> None:
        self.names, self.refusals = "u1", {"e1": (503, "timeout")}
        with self.assertRaises(holdfast.OutcomeUnknownError), mock.patch("time.sleep") as pause:
            # The second round ends the time.
            self.enterContext(mock.patch("time.monotonic", side_effect=lambda: 6.0 * pause.call_count))
            self.write(self.cluster)
        self.assertEqual(self.asked, ["e1", "e1?", "u1!", "u1!", "e1"])

    def test_replicated_write_is_confirmed_in_another_region(self) -> None:
        self.names, self.refusals, self.is_replicated = "e1 u1", {"e1": (503, "timeout")}, True
        self.assertEqual(self.write(self.cluster), "e1 e1? u1! u1")

    def test_environment_variable_disables_discovery(self) -> None:
        settings = {"HOLDFAST_API": "https://e1", "HOLDFAST_TOKEN": "secret", "HOLDFAST_DISCOVER": "no"}
        with mock.patch.dict(os.environ, settings, clear=True):
            self.assertEqual(self.write(holdfast.connect().copy()), "e1")


class Names(unittest.IsolatedAsyncioTestCase):
    """The look-up of host names."""

    async def test_dns_lookup_is_excluded_from_connect_timeout(self) -> None:
        async def look_up(*_: object, **__: object) -> list[tuple[tuple[str, int]]]:
            await asyncio.sleep(0.02)
            return [(("192.0.2.1", 1),), (("192.0.2.2", 1),)]

        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.enterContext(mock.patch.object(asyncio.get_running_loop(), "getaddrinfo", look_up))
        with mock.patch("asyncio.open_connection", side_effect=[ConnectionRefusedError, (None, None)]) as connect:
            await Streams().open("e1", 1, tls, 0.01)
        connect.assert_called_with("192.0.2.2", 1, ssl=tls, server_hostname="e1")


if __name__ == "__main__":
    unittest.main()
