"""Writes calls as the exchanges would. Each form yields its lines, with the time at which they are written."""
# ruff: noqa: ANN001, ANN003, ANN201, ANN204, D102, D107, INP001, S311

import datetime as dt
import itertools
import json
import random
import uuid
from dataclasses import replace
from urllib.parse import quote

from calls import EXTENSIONS, SEED, TENANTS, TRANSFERS

EXCHANGE, TRUNK, OFFICE, GUEST = "192.0.2.1", "192.0.2.7", "198.51.100.20", "203.0.113.9"
SERVICES = {"group": "600", "queue": "400", "conference": "800"}
# Whom extensions call, and whom a guest claims to be.
COLLEAGUE = "106"


def rung(call):
    """Return the extensions that ring, each with its view of the call."""
    count = {"group": 12, "queue": 4}.get(call.kind)
    names = EXTENSIONS[:count] if count else [call.extension]
    return [(name, call if name == call.extension else replace(call, talk=0)) for name in names]


def times(call):
    """Return the start, the answer if there is one, and the end of the last party's leg."""
    return call.dial, call.talk and call.answer, call.end


def handover(call):
    """Return when the extension leaves a call that it transfers."""
    return call.dial if call.kind == "blind" else call.answer + 2


class Form:
    """An exchange in a place."""

    in_utc = False

    def __init__(self, place):
        self.place, self.serial, self.random = place, itertools.count(1), random.Random(SEED)

    def domain(self, tenant):
        return f"{tenant}.pbx.example" if tenant in TENANTS else ""

    def own_number(self, call):
        return self.place.whole(f"~0{TENANTS.index(call.tenant)}{call.extension[1:]}")

    def stamp(self, time):
        return f"{dt.datetime.fromtimestamp(time, dt.UTC) if self.in_utc else self.place.local(time):%F %T}"

    def lines(self, calls, jitter=0):
        """Return times and lines in the order of writing, each delayed by up to `jitter` seconds."""
        lines = [line for call in calls for line in self.write(call, self.place.dialled(call.number, call.prefix))]
        return sorted(lines, key=lambda line: line[0] + self.random.uniform(0, jitter))

    def description(self):
        keys = {"type": "exchange", "inputs": ["calls"], "time_zone": self.place.zone, "trunks": ["voipco", TRUNK]}
        keys |= {"records_in_utc": self.in_utc} | {f"dial_plan.{key}": value for key, value in self.place.plan.items()}
        keys |= {f'domains."{self.domain(tenant)}"': tenant for tenant in TENANTS}
        return "[transforms.pbx]\n" + "".join(f"{key} = {json.dumps(value)}\n" for key, value in keys.items())


class Asterisk(Form):
    """`Master.csv` with `usegmtime` and `newcdrcolumns`. Each customer has a context, and endpoints like `acme-101`."""

    program, in_utc, is_freepbx = "asterisk", True, False

    def domain(self, tenant):
        return f"customer-{tenant}" if tenant in TENANTS else ""

    def channel(self, device):
        return f"{device}-{next(self.serial):08x}"

    def phone(self, call, extension):
        return f"PJSIP/{extension}" if self.is_freepbx else f"PJSIP/{call.tenant}-{extension}"

    def chain(self, channel, dst, hops, last, span, application=None):
        """Yield the records of a `Dial` that passes local channels, and ends at a device with a dial string."""
        device, data = last
        for hop in hops if self.is_freepbx else []:
            local = self.channel(f"Local/{hop}")
            yield channel, dst, f"{local};1", application or f"Dial Local/{hop}/n,20,tr", span
            channel, dst, application = f"{local};2", hop.partition("@")[0], None
        yield channel, dst, self.channel(device), application or f"Dial {data},300,Tb(func-apply-sipheaders^s^1)", span

    def pairs(self, call, number):
        """Yield channel, dst, dstchannel, application and times for each pair of channels."""
        kind, extension, span = call.kind, call.extension, times(call)
        phone, out = self.phone(call, extension), ("PJSIP/voipco", f"PJSIP/{number}@voipco")
        first = self.channel("PJSIP/voipco" if call.caller else "PJSIP/anonymous" if kind == "guest" else phone)
        if kind in TRANSFERS:
            yield from self.chain(first, extension, [], [phone] * 2, (call.start, call.start + 3, handover(call)))
        match kind:
            case "out" | "guest" | "blind":
                yield from self.chain(first, number, [], out, span)
            case "internal":
                yield from self.chain(first, COLLEAGUE, [], [self.phone(call, COLLEAGUE)] * 2, span)
            case "forward":
                yield from self.chain(first, extension, [f"{number}@from-internal"], out, span)
            case "follow":
                hops = [f"{name}@from-internal" for name in [f"FMPR-{extension}", f"FMGL-{number}#", number]]
                both = f"Dial Local/{hops[0]}&Local/{hops[1]},27" if self.is_freepbx else f"Dial {phone}&{out[1]},27"
                yield from self.chain(first, extension, hops[:1], [phone] * 2, (call.start, 0, call.answer), both)
                yield from self.chain(first, extension, hops[1:], out, span, both)
            case "attended":
                (asking,) = self.chain(self.channel(phone), number, [], out, (*span[:2], handover(call)))
                yield asking
                # The record with the minutes still has the first call's number and application.
                yield first, extension, asking[2], f"Dial {phone},300", (handover(call), handover(call), call.end)
            case "voicemail":
                yield from self.chain(first, extension, [], [phone] * 2, (call.start, 0, call.answer))
                yield first, f"vmu{extension}", "", f"VoiceMail {extension}@default,u", (call.answer, *span[1:])
            case "conference":
                other, joined = self.channel(phone), (call.answer, *span[1:])
                yield first, SERVICES[kind], other, "ConfBridge 800,,,", span
                yield other, SERVICES[kind], "", "ConfBridge 800,,,", joined
            case _:
                everyone = "&".join(self.phone(call, name) for name, _ in rung(call))
                application = "Queue 400,t,,,300" if kind == "queue" else f"Dial {everyone},20,tr"
                for name, view in rung(call):
                    hops, last = [f"{name}@from-queue"] if kind == "queue" else [], [self.phone(call, name)] * 2
                    yield from self.chain(first, SERVICES.get(kind, name), hops, last, times(view), application)

    def write(self, call, number):
        pairs, ids = list(self.pairs(call, number)), {}
        for channel, dst, other, application, (start, answer, end) in pairs:
            own = ids.setdefault(channel, f"{start}.{next(self.serial)}")
            source, account, context = self.place.dialled(call.caller), "", self.domain(call.tenant)
            if channel.startswith(self.phone(call, call.extension)):
                source = self.own_number(call) if self.is_freepbx and dst == number else call.extension
            if self.is_freepbx:
                contexts = {"600": "ext-group", "400": "ext-queues", "800": "ext-meetme", number: "from-internal"}
                account, context = context, contexts.get(dst, "ext-local")
            if call.kind == "guest":
                source, context = COLLEAGUE, "public"
            name, data = application.split()
            row = [account, source, dst, context, f'"" <{source}>', channel, other, name, data[:79], self.stamp(start)]
            row += [self.stamp(answer) if answer else None, self.stamp(end), end - start, answer and end - answer]
            row += ["ANSWERED" if answer else "NO ANSWER", "DOCUMENTATION", own, ""]
            row += [] if self.is_freepbx else ["", ids[pairs[0][0]], next(self.serial)]
            cells = ("" if cell is None else json.dumps(cell).replace('\\"', '""') for cell in row)
            # A channel's records are written when it hangs up.
            yield max(pair[4][2] for pair in pairs if pair[0] == channel), ",".join(cells)


class FreePbx(Asterisk):
    """`Master.csv` with local times, local channels and no `linkedid`. Each customer has an account code."""

    in_utc, is_freepbx = False, True


class FusionPbx(Form):
    """`mod_json_cdr` with `log-b-leg`: a record for each channel."""

    program = "freeswitch"

    def leg(self, name, flow, span, parent=None, **variables):
        """Add a channel. `flow` has its destinations, the oldest first."""
        own = str(uuid.UUID(int=self.random.getrandbits(128), version=4))
        variables = {"uuid": own, "direction": "outbound" if parent else "inbound", "channel_name": name} | variables
        origin = parent["callflow"][0]["caller_profile"] if parent else {}
        common = {"uuid": own, "chan_name": name}
        common["caller_id_number"] = origin.get("caller_id_number") or variables.get("sip_from_user", self.caller)
        common["network_addr"] = origin.get("network_addr") or variables.get("sip_network_ip", TRUNK)
        profiles = [
            common | {"destination_number": number, "rdnis": before, "context": self.context}
            for before, number in itertools.pairwise([origin.get("rdnis", ""), *flow])
        ]
        if parent:
            variables |= dict.fromkeys(["originator", "originating_leg_uuid"], origin["uuid"])
            variables["call_direction"] = parent["variables"].get("call_direction", "")
            plain = {key: value for key, value in origin.items() if key != "originatee"}
            if span[1]:
                origin["originatee"] = {"originatee_caller_profiles": [dict(profiles[0])]}
                parent["variables"]["bridge_uuid"], variables["bridge_uuid"] = own, origin["uuid"]
            profiles[0]["originator"] = {"originator_caller_profiles": [plain]}
        elif name.startswith("sofia/external"):
            profiles[0]["context"] = "public"
        for key, time in zip(["start", "answer", "end"], span, strict=True):
            variables |= {f"{key}_epoch": time, f"{key}_stamp": self.stamp(time) if time else ""}
        variables |= {"duration": span[2] - span[0], "billsec": span[1] and span[2] - span[1]}
        flow = [{"profile_index": str(n), "caller_profile": profile} for n, profile in enumerate(profiles, 1)]
        self.legs.append({"variables": variables, "callflow": flow[::-1]})
        return self.legs[-1]

    def arrive(self, user, address, flow, span, direction):
        """Add the channel of a caller."""
        side, host = ("internal", self.context) if address == OFFICE else ("external", address)
        more = {"sip_from_user": user, "sip_from_host": host, "sip_req_user": flow[0], "sip_network_ip": address}
        if address == OFFICE:
            more |= {"sip_auth_username": user, "sip_auth_realm": host, "user_name": user, "sip_authorized": "true"}
        return self.leg(f"sofia/{side}/{user}@{host}", flow, span, call_direction=direction, **more)

    def ring(self, parent, name, span, **more):
        if parent:
            parent["variables"] |= {"last_app": "bridge", "last_arg": f"user/{name}@{self.context}"}
        more |= {"sip_network_ip": OFFICE, "sip_to_user": name, "dialed_user": name}
        self.leg(f"sofia/internal/{name}@{OFFICE}:5060", [name], span, parent, **more)

    def leave(self, parent, number, span):
        parent["variables"] |= {"last_app": "bridge", "last_arg": f"sofia/gateway/voipco/{number}"}
        more = {"sip_gateway_name": "voipco", "sip_network_ip": TRUNK, "sip_to_user": number}
        return self.leg(f"sofia/external/{number}", [number], span, parent, **more)

    def inbound(self, call, number):
        kind, extension, span = call.kind, call.extension, times(call)
        onward = {"forward": [number], "blind": [number], "voicemail": [f"*99{extension}"]}.get(kind, [])
        flow = [self.own_number(call), SERVICES.get(kind, extension), *onward]
        whole = (call.start, call.start + 3, call.end) if kind in TRANSFERS else span
        first = self.arrive(self.caller, TRUNK, flow, whole, "outbound" if number in onward else "inbound")
        variables = first["variables"]
        if number in onward:
            variables |= {"profile_start_epoch": call.dial, "bridge_epoch": span[1]}
        if kind in TRANSFERS or kind in {"follow", "voicemail"}:
            desk = (*whole[:2], handover(call)) if kind in TRANSFERS else (call.start, 0, call.answer)
            self.ring(first | {"callflow": first["callflow"][-2:]}, extension, desk)
        match kind:
            case "forward" | "blind":
                self.leave(first, number, span)
            case "attended":
                asking = self.arrive(extension, OFFICE, [number], (*span[:2], handover(call)), "outbound")
                last = self.leave(asking, number, span)["variables"]
                variables["bridge_uuid"], last["bridge_uuid"] = last["uuid"], variables["uuid"]
            case "follow":
                variables["last_arg"] += f",[call_direction=inbound,leg_timeout=30]loopback/{number}"
                near = self.leg(f"loopback/{number}-a", [number], span, first, loopback_leg="A")["variables"]
                ids = {"other_loopback_leg_uuid": near["uuid"], "other_loopback_from_uuid": variables["uuid"]}
                far = self.leg(
                    f"loopback/{number}-b", [number], span, loopback_leg="B", call_direction="inbound", **ids
                )
                near["other_loopback_leg_uuid"] = far["variables"]["uuid"]
                self.leave(far, number, span)
            case "queue":
                variables |= {"last_app": "callcenter", "last_arg": f"400@{self.context}", "cc_side": "member"}
                agent = {"direction": "outbound", "cc_side": "agent", "cc_member_session_uuid": variables["uuid"]}
                for name, view in rung(call):
                    self.ring(None, name, times(view), **agent)
            case "voicemail" | "conference":
                variables |= {"last_app": kind, "last_arg": f"{flow[1]}@{self.context}"}
            case _:
                for name, view in rung(call):
                    self.ring(first, name, times(view))

    def write(self, call, number):
        domain, span = self.domain(call.tenant), times(call)
        self.legs, self.context, self.caller = [], domain or "public", self.place.whole(call.caller)
        if call.caller:
            self.inbound(call, number)
        elif call.kind == "guest":
            self.leave(self.arrive(COLLEAGUE, GUEST, [number], span, "inbound"), number, span)
        elif number:
            self.leave(self.arrive(call.extension, OFFICE, [number], span, "outbound"), number, span)
        else:
            self.ring(self.arrive(call.extension, OFFICE, [COLLEAGUE], span, "local"), COLLEAGUE, span)
        lost = "NO_ANSWER" if call.kind == "voicemail" else "LOSE_RACE" if call.talk else "ORIGINATOR_CANCEL"
        for leg in self.legs:
            variables = leg["variables"]
            variables |= {"domain_name": domain, "hangup_cause": "NORMAL_CLEARING" if variables["billsec"] else lost}
            encoded = {key: quote(str(value)) for key, value in variables.items() if value != ""}
            yield variables["end_epoch"], json.dumps(leg | {"variables": encoded}, separators=(",", ":"))


class Kamailio(Form):
    """The lines of `holdfast.cfg`: one for each dialog. A transfer is a second dialog."""

    program = "kamailio"

    def line(self, call, span, fields):
        (start, answer, end), call_id = span, f"{self.random.getrandbits(64):x}"
        head = {"code": 200 if answer else 487, "answer": answer, "end": end, "start": start, "call_id": call_id}
        fields = head | {"domain": self.domain(call.tenant) or EXCHANGE} | fields
        pairs = " ".join(f"{key}={quote(str(value)).lower()}" for key, value in fields.items() if value)
        return end, f" 1(812) NOTICE: {{1 {call_id}}} <script>: holdfast: call {pairs}"

    def write(self, call, number):
        extension = call.extension
        fields = own = {"ip": OFFICE, "from": extension, "to": number or COLLEAGUE, "user": extension}
        if call.kind == "guest":
            fields = {"ip": GUEST, "from": COLLEAGUE, "to": number}
        elif call.caller:
            fields = {"ip": TRUNK, "from": self.place.whole(call.caller), "to": self.own_number(call)}
        inside = {"sent": SERVICES.get(call.kind, extension) if call.caller else COLLEAGUE, "peer": OFFICE}
        if call.kind in TRANSFERS:
            yield self.line(call, (call.start, call.start + 3, handover(call)), fields | inside)
        if call.caller and number:
            fields = own if call.kind == "attended" else fields | {"by": extension}
        yield self.line(call, times(call), fields | ({"sent": number, "peer": TRUNK} if number else inside))


FORMS = {"asterisk": Asterisk, "freepbx": FreePbx, "fusionpbx": FusionPbx, "kamailio": Kamailio}
