// The client as plain JavaScript runs it, against the cluster of the environment. It needs an administrator's token.

import assert from "node:assert/strict";
import { test } from "node:test";
import { connect } from "holdfast";

const KEYS = Array.from({ length: 32 }, (_, number) => `k${number}`);
const LARGE = 1767089700123456789n;
const name = `t${process.pid}`;
const cluster = connect({ timeoutMs: 60_000 });
const fields = ["text", "int", "float", "time", "bytes", "list", "map"].map((kind) => ({ name: `a_${kind}`, kind }));
const table = await cluster.createTable("acme", { name, fields, history_days: 1 });

test("a misplaced condition, option or key throws, and nothing is written", async () => {
  const etag = await table.create("x", { a_text: "fresh" });
  const [set, when] = [{ a_text: "stale" }, { if: 'a_text = "other"' }];
  for (const wrong of [
    () => table.upsert("x", set, { etag: "old" }),
    () => table.update("x", set, { only_if: when.if }),
    () => table.update("x", set, {}, when),
    () => table.update("x", set, { etag: 0 }),
    () => table.replace("x", set, "old"),
    () => table.delete("x", "old"),
    () => table.create("y", set, when),
    () => table.insert(set, { key: "y" }),
    () => table.change({ history_days: 0 }, { dry_run: true }),
    () => table.find(undefined, { filter: when.if }).next(),
    () => table.find(undefined, { limit: NaN }).next(),
    () => table.follow({ filter: when.if }).next(),
    () => cluster.transact("acme", [{ op: "delete", table: name, key: "x" }], when),
    () => cluster.sql("acme", "SELECT 1", { time_zone: "UTC" }),
    () => cluster.send("GET", "/v1/me", { header: {} }),
    () => table.delete("x", 7),
    ...[undefined, null, {}, 1.5, NaN, 2 ** 53].flatMap((key) => [
      () => table.upsert(key, set),
      () => table.lookup([key]),
    ]),
  ]) {
    await assert.rejects(async () => wrong(), TypeError, String(wrong));
  }
  assert.deepEqual([await table.count(), (await table.get("x")).etag], [1, etag]);
});

test("an integer is accepted as a key, and a record as an etag", async () => {
  await table.create(7, { a_int: 1 });
  const record = await table.get("7", { level: "local" });
  await table.update(7, { a_int: 2 }, record);
  await assert.rejects(table.delete(7, record), { kind: "precondition-failed" });
});

test("large integers are never rounded", async () => {
  const values = { a_text: `\\":${LARGE}`, a_int: LARGE, a_float: 2 ** 60, a_list: [-LARGE, 1], a_map: { set: LARGE } };
  const key = await table.insert(values);
  const body = new TextEncoder().encode(`{"set": {"a_list": [${-LARGE}, 1], "a_map": {"set": ${LARGE}}}}`).buffer;
  const headers = { "content-type": "application/json", "if-match": "*" };
  await cluster.send("PATCH", `${table.path}/records/${key}`, { body, headers });
  await table.replace(key, (await table.get(key)).fields);
  assert.deepEqual((await table.lookup([key])).get(key).fields, values);
  assert.deepEqual(await cluster.sql("acme", `SELECT max(a_int) AS most FROM ${name}`), [{ most: LARGE }]);
  await assert.rejects(table.insert({ a_int: Number(LARGE) }), /rounded/);
  await assert.rejects(table.insert({ a_list: [Number(LARGE)] }), /rounded/);
  await assert.rejects(table.export({ a_int: Number(LARGE) }).next(), /rounded/);
});

test("the consistency token covers all writes when responses arrive out of order", async () => {
  let others;
  const delayed = async (url, request) => {
    const response = await fetch(url, request);
    if (url.endsWith("/first")) others = await Promise.all(KEYS.map((key) => shared.upsert(key, { a_text: key })));
    return response;
  };
  const own = connect({ fetch: delayed, timeoutMs: 60_000 });
  const shared = own.table("acme", name);
  await shared.create("first", { a_int: 1 });
  const { body } = await own.send("GET", `${table.path}/changes?wait=0`);
  assert.deepEqual([others.length, body.changes], [KEYS.length, []]);
});

test("cancelled requests and abandoned iterators leave the client usable", async () => {
  const position = await table.position();
  for (const [ms, key] of KEYS.entries()) {
    const etag = await table.upsert(key, { a_int: ms });
    await assert.rejects(table.follow(undefined, { signal: AbortSignal.timeout(ms) }).next(), { name: "TimeoutError" });
    await assert.rejects(table.delete(key, { signal: AbortSignal.abort() }), { name: "AbortError" });
    for (const items of [table.find(), table.export(), table.follow(position)]) await items.next();
    assert.equal((await table.get(key)).etag, etag);
  }
});

test("SQL binds parameters as values", async () => {
  const values = { a_text: `' OR "key" = $2`, a_int: LARGE, a_time: new Date(86_400_000) };
  const key = await table.insert(values);
  const query = `SELECT key FROM ${name} WHERE a_text = $1 AND a_int = $2 AND a_time = $3 AND key = ANY($4)`;
  const run = (...parameters) => cluster.sql("acme", query, { parameters });
  for (const wrong of [NaN, undefined, 2 ** 53]) await assert.rejects(run(wrong), /cannot be sent|rounded/);
  assert.deepEqual(await run(...Object.values(values), [key, "other"]), [{ key }]);
  assert.deepEqual(await cluster.sql("acme", "SELECT $1 < $2 AS x", { parameters: [9n, 10n] }), [{ x: true }]);
});

test("typed values round-trip through every kind of read", async () => {
  const typed = connect({ timeoutMs: 60_000, typed: true });
  const calls = await typed.createTable("acme", { name: `${name}_typed`, fields, history_days: 1 });
  const changes = calls.follow(undefined, { images: true });
  const values = {
    a_time: new Date(1_799_000_001_123),
    a_bytes: Uint8Array.of(0, 255),
    a_list: [LARGE],
    a_map: { id: LARGE },
  };
  const written = { ...values };
  const creating = calls.create("a", written);
  written.a_list = [];
  await creating;
  const { value: change } = await changes.next();
  const { a_time, a_bytes } = values;
  const [{ value: exported }, { records }] = [await calls.export({ a_time, a_bytes }).next(), await calls.page()];
  const found = [
    await calls.get("a"),
    (await calls.lookup(["a"])).get("a"),
    exported,
    ...records,
    change.record,
    change.new,
  ];
  assert.deepEqual(
    found.map((record) => record.fields),
    Array(6).fill(values),
  );
  const query = `SELECT a_time, a_bytes FROM ${name}_typed WHERE a_time = $1 AND a_bytes = $2`;
  assert.deepEqual(await typed.sql("acme", query, { parameters: [a_time, a_bytes] }), [{ a_time, a_bytes }]);
  assert.equal((await cluster.table("acme", `${name}_typed`).get("a")).fields.a_time, a_time.getTime());
  await calls.update("a", { a_list: Float64Array.of(0.5) });
  assert.deepEqual((await calls.get("a")).fields.a_list, [0.5]);
  await assert.rejects(calls.insert({ a_text: Buffer.from("Anna") }), /decode/);
  await assert.rejects(calls.insert({ a_bytes: "Anna" }), /encode/);
});

test("a time in seconds throws in a typed client, and warns once in an untyped one", async ({ mock }) => {
  const [set, typed] = [{ a_time: 1_799_000_001 }, connect({ timeoutMs: 60_000, typed: true })];
  const warn = mock.method(console, "warn", () => {});
  for (const key of [await table.insert(set), await table.insert(set)])
    assert.deepEqual((await table.get(key)).fields, set);
  assert.equal(warn.mock.calls.filter((call) => /looks like seconds/.test(call.arguments[0])).length, 1);
  await assert.rejects(typed.table("acme", name).insert(set), /looks like seconds/);
  await assert.rejects(typed.transact("acme", [{ op: "patch", table: name, key: "x", set }]), /looks like seconds/);
  await table.insert({ a_int: set.a_time, a_time: set.a_time * 1000 });
});

test("a bulk write skips and reports refused records", async () => {
  const many = await cluster.createTable("acme", { name: `${name}-many`, fields });
  const key = (at) => `k${String(at).padStart(3, "0")}`;
  const records = Array.from({ length: 250 }, (_, at) => [key(at), { a_int: at, a_text: "ä".repeat(at < 40 && 9000) }]);
  records.splice(7, 3, ["k007", { a_int: "seven" }], [null, { a_int: 8 }], ["k009", { a_float: NaN }]);
  records.push(["k249", { a_int: LARGE }], ["large", { a_text: "x".repeat(2_000_000) }]);
  const { report } = await many.upsertMany(records.values()).catch((error) => error);
  assert.deepEqual([report.refused.map(({ index }) => index), report.done], [[7, 8, 9, 251], 252]);
  assert.deepEqual([report.keys.length, await many.count(), await many.count({ key: "k249" })], [248, 247, 1]);
  const last = (await many.page('key > "k247"')).records.map((record) => record.fields.a_int);
  assert.deepEqual(last, [248, LARGE]);
  assert.deepEqual((await many.deleteMany(["k007", "k000", "k001", "k000"])).keys, ["k000", "k001"]);
  const { keys } = await many.insertMany([{ a_int: 0 }, { a_int: 1 }]);
  assert.equal((await many.get(keys[1])).fields.a_int, 1);
  await assert.rejects(cluster.table("acme", "absent").deleteMany(["a"]), /stopped after 0 records: 404/);
});
