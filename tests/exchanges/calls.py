"""The calls of a hosted exchange as they happened, and the places in which it may stand."""
# ruff: noqa: ANN001, ANN201, ANN204, D102, INP001, PLR2004, S311

import datetime as dt
import itertools
import os
import random
from dataclasses import dataclass, replace
from zoneinfo import ZoneInfo

SEED = int(os.environ.get("HOLDFAST_SEED", "1"))
HOUR, DAY = 3600, 86400
TENANTS = ["acme", "birch", "cedar"]
EXTENSIONS = [str(number) for number in range(101, 113)]
INBOUND = ["in", "group", "queue", "conference", "voicemail"]
TRANSFERS = ["blind", "attended"]
KINDS = ["out", "internal", "forward", "follow", *TRANSFERS, *INBOUND]
# Numbers without their last four digits. `~` stands for the beginning of a number at home.
HOME, CUBA, TURKEY, CHINA, TUNISIA = "~", "+535234", "+90212555", "+86105555", "+2167155"
USUAL = ["+44207946", "+3319900", "+4144555", "+3120555", "+3491555", "+4685550", "+322555", "+453255"]
# The alerts that the frauds must raise: the rule, the tenant, and the extension or the caller's country.
FRAUDS = {
    "forward": ("toll_fraud_costly_calls", "acme", "107"),
    "follow": ("toll_fraud_costly_calls", "birch", "108"),
    "blind": ("toll_fraud_costly_calls", "cedar", "109"),
    "attended": ("toll_fraud_costly_calls", "acme", "110"),
    "guest": ("toll_fraud_costly_calls", "platform", "-"),
    "prefixes": ("toll_fraud_costly_calls", "birch", "111"),
    "parallel": ("toll_fraud_parallel_calls", "cedar", "112"),
    "one_ring": ("one_ring_calls", "birch", "216"),
    "habit": ("unusual_minutes_abroad", "acme", "101"),
}


@dataclass(frozen=True)
class Call:
    """A call. `caller` calls in and `number` leaves by the trunk; without `talk`, nobody answers."""

    start: int
    kind: str
    tenant: str
    extension: str
    caller: str = ""
    number: str = ""
    ring: int = 4
    talk: int = 0
    # Which of the place's ways to dial abroad is used.
    prefix: int = 0
    fraud: str = ""

    @property
    def dial(self):
        """When the last party begins to ring."""
        return self.start + (20 if self.kind in TRANSFERS else 0)

    @property
    def answer(self):
        return self.dial + self.ring

    @property
    def end(self):
        return self.answer + self.talk


@dataclass(frozen=True)
class Place:
    """A zone with its dial plan. The clocks go back on the second Sunday after `monday`."""

    zone: str
    monday: dt.date
    area: str
    abroad: list
    plan: dict

    def local(self, time):
        return dt.datetime.fromtimestamp(time, ZoneInfo(self.zone))

    def whole(self, number):
        return number.replace(HOME, f"+{self.plan['country']}{self.area}")

    def dialled(self, number, prefix=0):
        return number.replace(HOME, self.plan["national"] + self.area).replace("+", self.abroad[prefix])

    def weeks(self, monday=None):
        """Return the list of calls with Unix times."""
        first = dt.datetime.combine(monday or self.monday, dt.time(), ZoneInfo(self.zone))
        midnights = [int((first + dt.timedelta(day)).timestamp()) for day in range(21)]
        return [replace(call, start=midnights[call.start // DAY] + call.start % DAY) for call in Traffic().weeks()]


PLACES = {
    "berlin": Place(
        "Europe/Berlin",
        dt.date(2025, 10, 13),
        "302312",
        ["00", "0101300", "0107000"],
        {"country": "49", "international": ["00"], "national": "0", "skip": ["010XX"]},
    ),
    "new_york": Place(
        "America/New_York",
        dt.date(2025, 10, 20),
        "212555",
        ["011", "*67011", "1010288011"],
        {"country": "1", "international": ["011"], "national": "1", "skip": ["*67", "101XXXX"]},
    ),
    "sydney": Place(
        "Australia/Sydney",
        dt.date(2025, 3, 24),
        "25550",
        ["0011", "0015", "18310011"],
        {"country": "61", "international": ["0011", "0015"], "national": "0", "skip": ["1831"]},
    ),
}


class Traffic:
    """Draws calls. No number occurs twice, so each names its call."""

    def __init__(self):
        """Begin with the seed."""
        self.random, self.serial = random.Random(SEED), itertools.count(2000)

    def call(self, start, kind, tenant, extension, far, talk, **more: object):
        caller = "" if kind in {"out", "internal", "guest"} else far if kind in INBOUND else HOME
        number = "" if kind in {"internal", *INBOUND} else far
        caller, number = (head and f"{head}{next(self.serial)}" for head in [caller, number])
        return Call(start, kind, tenant, extension, caller, number, talk=talk, **more)

    def lookalikes(self, start, talk):
        """Yield honest calls that alert if records are counted, customers mixed, or clocks confused."""
        for index, tenant in enumerate(TENANTS):
            for turn in range(2):
                yield self.call(start + turn, ["out", "follow", "attended"][index], tenant, "105", CUBA, talk)
            yield self.call(start, ["group", "queue", "group"][index], tenant, "102", TURKEY, talk if index < 2 else 0)
        for turn in range(5):
            yield self.call(start + talk + 5 + turn * 4, "out", "acme", "102", TURKEY, 2, ring=1)

    def frauds(self, start, apart, talk):
        """Yield the frauds that need no history, each with the fewest calls that must alert."""
        for index, (fraud, (_, tenant, who)) in enumerate(FRAUDS.items()):
            first = start + index * apart
            if fraud == "parallel":
                yield from (self.call(first + n, "out", tenant, who, TURKEY, talk + 4, fraud=fraud) for n in range(4))
            elif fraud == "one_ring":
                yield from (self.call(first + n * 3, "in", tenant, "103", TUNISIA, 0, fraud=fraud) for n in range(10))
            elif fraud != "habit":
                for n in range(3):
                    kind, prefix = ("out", 1 + n % 2) if fraud == "prefixes" else (fraud, 0)
                    yield self.call(first + n * (talk + 5), kind, tenant, who, CUBA, talk, prefix=prefix, fraud=fraud)

    def weeks(self):
        """Yield three weeks, in seconds since a Monday began."""
        draw = self.random.randrange
        for day in (day * DAY for day in range(21) if day % 7 < 5):
            for tenant in TENANTS:
                for kind in [*KINDS, "out", "in"]:
                    talk = 0 if kind in {"out", "in", "group", "forward"} and draw(5) == 0 else draw(20, 400)
                    far = self.random.choice(USUAL) if draw(6) == 0 else HOME
                    start, extension = day + draw(8 * HOUR, 17 * HOUR), EXTENSIONS[draw(4)]
                    yield self.call(start, kind, tenant, extension, far, talk, ring=draw(3, 15))
                yield self.call(day + 9 * HOUR + draw(HOUR), "out", tenant, "101", USUAL[0], draw(60, 240))
            # What is fraud for 101 of one customer is the habit of another's.
            yield from self.busy_hour(day + 14 * HOUR, "birch")
            # Office hours, which in Sydney are night in UTC.
            yield from (self.call(day + 11 * HOUR + n * 200, "out", "cedar", "106", CHINA, 60) for n in range(10))
        # A hotline, in the night in which the clocks change.
        yield from (self.call(13 * DAY + n * 1700, "in", "acme", "104", HOME, 1500) for n in range(10))
        yield from self.lookalikes(9 * DAY + 10 * HOUR, 120)
        yield from self.frauds(15 * DAY + 10 * HOUR, 7 * HOUR, 400)
        yield from self.busy_hour(18 * DAY + 14 * HOUR, "acme", "habit")

    def busy_hour(self, start, tenant, fraud=""):
        return [self.call(start + n * 150, "out", tenant, "101", USUAL[n % 8], 800, fraud=fraud) for n in range(16)]

    def minute(self, start):
        """Return short calls of all kinds. They go on for three seconds after a transfer, the least that counts."""
        plain = [self.call(start + index, kind, "acme", "103", HOME, 5) for index, kind in enumerate(KINDS)]
        return [*plain, *self.lookalikes(start, 5), *self.frauds(start, 0, 5)]
