// Conditions, values and columns arrive whole, or the client throws. No test opens a connection.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { Cluster } from "../dist/index.js";
import { Nodes } from "../dist/nodes.js";

/** Returns a client that records its requests, and gets this body for each. */
function client(body = {}) {
  const sent = [];
  const fetch = async (url, request) => {
    const headers = new Headers(request.headers);
    sent.push({ query: new URL(url).searchParams, headers, body: request.body && JSON.parse(request.body) });
    return Response.json(body, { headers: { "holdfast-session": "Ag" } });
  };
  const cluster = new Cluster({ regions: [["https://e1"]], fetch });
  return { cluster, calls: cluster.table("acme", "calls"), sent };
}

test("an empty condition throws before sending", async () => {
  const { calls, sent } = client();
  for (const when of [{ if: "" }, { if: " " }, { if: {} }, { etag: "" }]) {
    await assert.rejects(calls.update("c", {}, when), /is empty/);
    await assert.rejects(calls.replace("c", {}, when), /is empty/);
    await assert.rejects(calls.delete("c", when), /is empty/);
  }
  await assert.rejects(calls.upsert("c", {}, { if: "" }), /is empty/);
  assert.deepEqual(sent, []);
});

test("a value that JSON would lose throws at any depth", async () => {
  const { calls, sent } = client();
  const invalidDay = { toJSON: () => null, valueOf: () => NaN };
  const opaque = [new Set([1]), new Map(), () => 1, new Error("x"), /x/, new Blob(["x"]), [1].values()];
  for (const value of [new Date("x"), invalidDay, NaN, Infinity, -Infinity, [undefined], ...opaque]) {
    for (const at of [value, [value], { deep: { value } }]) await assert.rejects(calls.insert({ at }), TypeError);
  }
  await assert.rejects(calls.update("c", {}, { add: { seconds: NaN } }), /seconds: NaN/);
  assert.deepEqual(sent, []);
});

test("valid values and a condition are sent", async () => {
  const { calls, sent } = client();
  const set = { at: new Date(0), big: 1n, raw: [Uint8Array.of(97), Buffer.from("a")], none: null, absent: undefined };
  await calls.update("c", set, { if: { state: "ringing" } });
  const expected = { at: "1970-01-01T00:00:00.000Z", big: "1", raw: ["YQ==", "YQ=="], none: null };
  assert.deepEqual(sent[0].body, { set: expected, if: 'state = "ringing"' });
});

test("a list in a filter becomes an IN clause", async () => {
  const { calls, sent } = client();
  await calls.count({ queue: ["sales", "b*", null], seconds: 1n });
  assert.equal(sent[0].query.get("filter"), String.raw`queue IN ("sales", "b\\*", null) AND seconds = 1`);
});

test("an invalid filter or list of keys throws", async () => {
  const { calls, sent } = client();
  for (const queue of [undefined, {}, [[1]], [undefined], NaN, new Date("x")]) {
    await assert.rejects(calls.count({ queue }), TypeError);
  }
  for (const filter of [null, false, [], new Map()]) await assert.rejects(calls.count(filter), /a filter cannot/);
  await assert.rejects(calls.count({ queue: [] }), /list for queue is empty/);
  await assert.rejects(calls.lookup("key"), /must be an array/);
  assert.deepEqual(sent, []);
});

test("the consistency token never goes back", async () => {
  let step;
  const fetch = async () => new Response(null, { headers: { "holdfast-session": step.token } });
  const cluster = new Cluster({ regions: [["https://e1"]], fetch });
  for (step of JSON.parse(readFileSync(new URL("../../tests/positions.json", import.meta.url)))) {
    await cluster.table("acme", "calls").delete("c");
    assert.equal(cluster.seen, step.seen, step.case);
  }
});

test("a node list of a lower epoch adds nodes and drops none", async () => {
  let epoch, names, running;
  const fetch = async (url) => {
    if (new URL(url).host !== running) throw new Error("connect refused");
    const nodes = names.map((name) => ({ region: "e", url: `https://${name}` }));
    return Response.json({ epoch, region: "e", nodes }, { headers: { "holdfast-topology": epoch } });
  };
  const cluster = new Cluster({ regions: [["https://e1"]], token: "secret", patient: false, fetch });
  [epoch, names, running] = [9, ["e1", "e2"], "e1"];
  await cluster.send("GET", "/v1/me");
  [epoch, names] = [2, ["e1", "e3"]];
  for (running of ["e1", "e3", "e2"]) await cluster.send("GET", "/v1/me");
});

test("duplicate column names throw", async () => {
  const { cluster } = client({ columns: [{ name: "key" }, { name: "key" }], rows: [["a", "b"]], truncated: false });
  await assert.rejects(cluster.sql("acme", "SELECT a.key, b.key FROM a, b"), /"key".* AS/);
});

test("a bigint in a list or map is sent as a text, unless the client is typed", async () => {
  const { calls, sent } = client();
  await calls.insert({ list: [1n, 2n ** 53n + 1n], map: { id: 2n } });
  assert.deepEqual(sent[0].body.fields, { list: ["1", "9007199254740993"], map: { id: "2" } });
});

test("an unknown setting and a time outside the range of Date warn", async ({ mock }) => {
  const warn = mock.method(console, "warn", () => {});
  const fetch = async () => Response.json({ columns: [{ name: "at", kind: "time" }], rows: [[9e15]] });
  const cluster = new Cluster({ regions: [["https://e1"]], fetch, typed: true, timeout: 1 });
  assert.deepEqual(await cluster.sql("acme", "SELECT at FROM calls"), [{ at: 9e15 }]);
  assert.match(warn.mock.calls.map((call) => call.arguments[0]).join(), /ignored: timeout,a Date cannot hold/);
});

test("a slow export prefetches and stays on one node", async ({ mock }) => {
  const asked = [];
  let nowMs = 0;
  mock.method(performance, "now", () => nowMs);
  const fetch = async (url) => {
    asked.push(new URL(url));
    const page = { records: ["a", "b", "c"].map((key) => ({ key })), next_page_token: "t" };
    return Response.json(page, { headers: { "holdfast-leader": "https://e2" } });
  };
  const records = new Cluster({ regions: [["https://e1", "https://e2"]], fetch }).table("acme", "calls").export();
  const next = async () => (await records.next()).value.key;
  assert.deepEqual([await next(), await next(), asked.length], ["a", "b", 1]);
  nowMs = 20_000;
  assert.deepEqual([await next(), asked.length], ["c", 2]);
  await records.return();
  assert.deepEqual(
    asked.map(({ host, search }) => host + search),
    ["e1", "e1?page_token=t", "e1?end=true&page_token=t"],
  );
});

test("a feed reports its position after the changes are handled", async () => {
  const pages = Object.entries({ quiet: [], first: [{ id: "1" }], second: [{ id: "2" }] });
  const respond = ([at, changes]) => Response.json({ changes }, { headers: { "holdfast-session": at } });
  const calls = new Cluster({ regions: [["https://e1"]], fetch: async () => respond(pages.shift()) }).table("a", "b");
  const kept = [];
  const changes = calls.follow("start", { onPosition: (position) => kept.push(position) });
  assert.deepEqual([(await changes.next()).value.id, kept], ["1", ["start", "quiet"]]);
  assert.deepEqual([(await changes.next()).value.id, kept.at(-1)], ["2", "first"]);
});

test("a change that other regions have not confirmed warns", async ({ mock }) => {
  const warn = mock.method(console, "warn", () => {});
  const bodies = [{ durable: "locally" }, { name: "calls", fields: [], pending_regions: ["us"] }];
  const fetch = async () => Response.json(bodies.shift(), { status: 202 });
  const calls = new Cluster({ regions: [["https://e1"]], fetch }).table("acme", "calls");
  await calls.upsert("c", { a: 1 });
  await calls.change({ strong: true });
  assert.match(warn.mock.calls.map((call) => call.arguments[0]).join(), /lost with its region.*not hold yet in us/);
});

test("a query sends the recipient header", async () => {
  const { cluster, sent } = client({ columns: [], rows: [] });
  for (const recipient of ["billing", undefined]) {
    await cluster.sql("acme", "SELECT 1", { recipient });
    assert.equal(sent.pop().headers.get("holdfast-recipient"), recipient ?? null);
  }
});

test("a stale feed warns and continues", async ({ mock }) => {
  const warn = mock.method(console, "warn", () => {});
  const { calls } = client({ changes: [{ id: "1", key: "c" }], stale: true });
  assert.equal((await calls.follow("Ag", { filter: "a = 1" }).next()).value.key, "c");
  assert.match(warn.mock.calls[0].arguments[0], /calls may be wrong/);
});

test("a known leader is preferred until it fails", () => {
  const nodes = new Nodes([["a", "b"]]);
  const after = (leader, asked) => {
    nodes.prefer(nodes.walk().next().value[0], "a", leader, asked);
    return nodes.walk().next().value[1];
  };
  assert.deepEqual([after("stranger"), after("b"), after("b", ["b"]), after("b")], ["a", "b", "a", "a"]);
});
