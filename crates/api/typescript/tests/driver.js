// Carries out the commands of tests/tests/black_box/failover.rs, a line of JSON each: driver.js TABLE

import { createInterface } from "node:readline";
import { connect, HoldfastError, OutcomeUnknownError } from "holdfast";

const cluster = connect({ timeoutMs: 60_000 });
const table = cluster.table("acme", process.argv[2]);
let followed = [];

async function keys(records) {
  const found = [];
  for await (const { key } of records) found.push(key);
  return found;
}

async function follow(changes, into) {
  for await (const { id, position } of changes) into.push({ id, position });
}

const commands = {
  get: async (key) => (await table.get(key))?.fields ?? null,
  get_elsewhere: (tenant, name) => cluster.table(tenant, name).get("c"),
  create: (key, fields) => table.create(key, fields).then(() => null),
  visit: (key, name) => table.update(key, { name }, { add: { visits: 1 } }).then(() => null),
  upsert: (key, filter) => table.upsert(key, {}, { add: { visits: 1 }, if: filter }).then(() => null),
  insert: (fields) => table.insert(fields).then(async (key) => (await table.get(key)).fields),
  lookup: async (wanted) => [...(await table.lookup(wanted)).keys()],
  find: (filter) => keys(table.find(filter)),
  export: (filter) => keys(table.export(filter)),
  transact: async (operations) => (await cluster.transact("acme", operations)).length,
  sql: async (sql) => (await cluster.sql("acme", sql)).map(Object.values),
  rename: (field) => table.change({ rename_fields: { [field]: "other" } }),
  position: () => table.position(),
  follow(position) {
    followed = [];
    follow(cluster.copy().table("acme", process.argv[2]).follow(position), followed);
    return null;
  },
  followed: () => followed,
};

for await (const line of createInterface({ input: process.stdin })) {
  const [name, ...given] = JSON.parse(line);
  try {
    console.log(JSON.stringify(await commands[name](...given)));
  } catch (error) {
    if (!(error instanceof HoldfastError || error instanceof OutcomeUnknownError)) throw error;
    console.log(JSON.stringify({ failed: error.status ?? "unknown" }));
  }
}
process.exit();
