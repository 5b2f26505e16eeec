"""The order in which nodes are asked: the one that answered last first, and the nearest region again after a while.

Nodes that the cluster names are added to those that the client was given. Regions keep their places.
"""

from __future__ import annotations

import time
from dataclasses import dataclass
from typing import TYPE_CHECKING

from holdfast.lock import LOCK

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from holdfast.schema import NodeList

HOME_SECONDS = 30.0
"""The time after which the nearest region is tried again, if it did not answer."""


@dataclass
class _Region:
    urls: tuple[str, ...]
    name: str | None = None
    """The name, once the cluster has told it."""
    has_left: bool = False
    """Whether the last list has none of its nodes."""


@dataclass
class Nodes:
    """The addresses of all nodes, by region, the nearest one first. The copies of a client share it, in any thread."""

    regions: list[_Region]
    epoch: int = 0
    """The epoch of the last list."""
    named: frozenset[str] = frozenset()
    """The addresses that any list has had."""
    first: tuple[int, float] = (0, 0.0)
    """The place of the region that is asked first, and the time since which it is."""
    authorities: tuple[str, ...] = ()
    """The authorities of the last list."""
    has_gone_back: bool = False
    """Whether `epoch` is lower than the one before: its node lags, or the cluster was restored."""
    avoided: frozenset[str] = frozenset()
    """The leaders that have failed while another node responded. This client may have no route to them."""

    @classmethod
    def of(cls, regions: Sequence[Sequence[str]]) -> Nodes:
        """Begin with the addresses that the client was given."""
        return cls([_Region(tuple(url.rstrip("/") for url in urls)) for urls in regions])

    def walk(self, first: str | None = None) -> Iterator[tuple[int, str]]:
        """Yield each node once, with the place of its region; also those that are learnt meanwhile."""
        asked: set[tuple[int, str]] = set()
        while left := [node for node in self._order() if node not in asked]:
            node = min(left, key=lambda node: node[1] != first)
            asked.add(node)
            yield node

    def _order(self) -> list[tuple[int, str]]:
        with LOCK:
            if time.monotonic() - self.first[1] > HOME_SECONDS:
                self.first = (0, time.monotonic())
            places = sorted(range(len(self.regions)), key=lambda at: (self.regions[at].has_left, at != self.first[0]))
            return [(place, url) for place in places for url in self.regions[place].urls]

    def prefer(self, place: int, url: str, leader: str | None = None, asked: Sequence[str] = ()) -> None:
        """Begin the next request with the node that answered, or with the leader that it has named."""
        with LOCK:
            region = self.regions[place]
            self.avoided = self.avoided.union(one for one in asked if one == leader) - {url}
            first = leader if leader in region.urls and leader not in self.avoided else url
            region.urls = tuple(sorted(region.urls, key=lambda other: other != first))
            if place != self.first[0]:
                self.first = (place, time.monotonic())

    def learn(self, place: int, listed: NodeList) -> bool:
        """Take the list that a node of the region at `place` has sent. Return false if it is empty.

        An address that the cluster has never named stays, because it may be that of a load balancer.
        The list of an epoch that has gone back only adds nodes and authorities.
        """
        with LOCK:
            return self._learn(place, listed)

    def _learn(self, place: int, listed: NodeList) -> bool:
        names = {node["url"]: node["region"] for node in listed["nodes"] if str(node["url"]).startswith("https://")}
        self.regions[place].name = self.regions[place].name or listed["region"]
        if not names:
            return False
        if listed["epoch"] != self.epoch:
            self.has_gone_back = listed["epoch"] < self.epoch
        kept = self.authorities if self.has_gone_back else ()
        self.authorities = tuple(dict.fromkeys([*kept, *listed["authorities"]]))
        self.epoch, self.named = listed["epoch"], self.named.union(names)
        for url, name in names.items():
            if known := next((region for region in self.regions if url in region.urls), None):
                known.name = known.name or name
            elif known := next((region for region in self.regions if region.name == name), None):
                known.urls += (url,)
            else:
                self.regions.append(_Region((url,), name))
        for region in self.regions:
            region.has_left = region.name is not None and region.name not in names.values()
            # A write whose outcome is unknown can only be repeated in its region, so that keeps its nodes.
            if not region.has_left and not self.has_gone_back:
                region.urls = tuple(url for url in region.urls if url in names or url not in self.named)
        return True
