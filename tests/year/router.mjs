// A customer's router: reads callers and writes calls. It gets lists of happenings as lines, and responds to each.
import { createInterface } from "node:readline";
import { connect } from "../../crates/api/typescript/dist/index.js";

const [tenant, cluster] = [process.argv[2], connect()];
const [callers, calls] = ["callers", "call_log"].map((table) => cluster.table(tenant, table));

async function play({ act, key, start_s, caller, queue, agent, seconds, recording }) {
  if (act === "lookup") return callers.get(key);
  const fields = { at: start_s * 1000, caller: caller.name, phones: caller.phones, subject: caller.key, queue };
  return calls.insert({ ...fields, agent, seconds, recording, state: agent ? "ended" : "missed" });
}

for await (const line of createInterface({ input: process.stdin })) {
  const done = await Promise.allSettled(JSON.parse(line).map(play));
  console.log(JSON.stringify(done.flatMap(({ status, reason }) => (status === "rejected" ? [`${reason}`] : []))));
}
