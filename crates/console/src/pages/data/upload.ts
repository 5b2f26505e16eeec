// Writes the rows of an import in transactions, or has the node check them, and finds the rows that it refuses.

import { isProblem, type Schema } from "../../api/client";
import { asError } from "../../lib/load";
import { type Operation, transact } from "./requests";
import type { Entry, Existing, Fault } from "./rows";
import type { TableView } from "./values";

const BATCH_ROWS = 100;
/** The number of refused rows after which an import stops. */
const REFUSALS_MAX = 100;
/** Problems that a row causes, and after which nothing was written. */
const OF_A_ROW = ["invalid", "conflict", "not-found", "precondition-required", "too-large"];
/** The refusals of a comparison by a cluster that is being upgraded, and by a node that is not yet. */
const OLD_NODES = /requires all nodes of the cluster to be upgraded|^query: /;

export interface Job {
  tenant: string;
  table: TableView;
  existing: Existing;
  isDry: boolean;
}

export interface Progress {
  isDry: boolean;
  written: number;
  /** Of the written records, those that are known to be new, changed and the same. */
  created: number;
  changed: number;
  same: number;
  /** The number of values that are removed or reset, by field. */
  lost: Map<string, number>;
  faults: Fault[];
  /** The reason why the import has stopped early, and where. */
  stop?: string;
}

export async function upload(job: Job, entries: Entry[], report: (progress: Progress) => void, signal: AbortSignal) {
  const { tenant, table, existing, isDry } = job;
  const progress: Progress = { isDry, written: 0, created: 0, changed: 0, same: 0, lost: new Map(), faults: [] };
  let query: { compare?: boolean; dry_run?: boolean } | undefined = isDry ? { dry_run: true } : { compare: true };
  /** The keys of the records that a dry run would have created. */
  const pending = new Set<unknown>();

  function operation({ key, fields: given }: Entry): Operation {
    const fields = { ...given };
    // A dry run has not stored an earlier row. A reference of a record to itself holds as well.
    for (const { name, references } of table.fields)
      if (references === table.name && pending.has(fields[name])) fields[name] = key;
    // A bare key says nothing about fields, so a record that exists keeps its own.
    const isBare = Object.values(fields).every((value) => value === undefined);
    return key !== undefined && (isBare || existing === "merge" || existing === "clear")
      ? { op: "patch", table: table.name, key, set: fields, create: true }
      : { op: "put", table: table.name, key, fields, overwrite: existing === "replace" && key !== undefined };
  }

  function add(batch: Entry[], { created, changed, same, lost }: Schema<"Comparison">) {
    progress.created += created.length;
    progress.changed += changed;
    progress.same += same;
    for (const [name, values] of Object.values(lost).flatMap((fields) => Object.entries(fields)))
      progress.lost.set(name, (progress.lost.get(name) ?? 0) + values);
    for (const index of created) {
      const key = batch[index]?.key;
      if (isDry && key) pending.add(key);
    }
  }

  /** Halves a refused batch until single rows are left. */
  async function write(batch: Entry[]) {
    const [line = 0, lastLine] = [batch[0]?.line, batch.at(-1)?.line];
    if (progress.faults.length >= REFUSALS_MAX) {
      progress.stop ??= `Stopped before line ${line}, because ${REFUSALS_MAX} rows were refused.`;
    }
    if (signal.aborted) progress.stop ??= `Stopped before line ${line}.`;
    if (progress.stop) return;
    try {
      const { comparison } = await transact(tenant, batch.map(operation), query);
      progress.written += batch.length;
      if (comparison) add(batch, comparison);
    } catch (error) {
      const { message } = asError(error);
      const isOld = query !== undefined && OLD_NODES.test(message);
      if (isOld && !isDry) {
        query = undefined;
        await write(batch);
      } else if (isOld || !OF_A_ROW.some((kind) => isProblem(error, kind))) {
        progress.stop = `Stopped at lines ${line} to ${lastLine}: ${message}.${isDry ? "" : " No later line was written."}`;
      } else if (batch.length > 1) {
        await write(batch.slice(0, batch.length >> 1));
        await write(batch.slice(batch.length >> 1));
      } else {
        const exists = isProblem(error, "precondition-required");
        progress.faults.push({ line, reason: exists ? "a record with this key exists already" : message });
      }
    }
  }

  const rows = isDry ? withoutRepeats(table, entries, progress.faults) : entries;
  report({ ...progress });
  for (let start = 0; start < rows.length && !progress.stop; start += BATCH_ROWS) {
    await write(rows.slice(start, start + BATCH_ROWS));
    report({ ...progress });
  }
}

/** Refuses rows with the unique values of an earlier one, which a dry run does not store. */
function withoutRepeats({ indexes }: TableView, entries: Entry[], faults: Fault[]): Entry[] {
  const unique = indexes
    .filter(({ unique }) => unique)
    .map(({ fields }) => ({ fields, lines: new Map<string, number>() }));
  return entries.filter(({ line, fields: row }) =>
    unique.every(({ fields, lines }) => {
      const values = fields.map((column) => row[column.replace(/^fold\(|\)?( desc)?$/g, "")]);
      if (values.some((value) => value == null)) return true;
      const first = lines.get(JSON.stringify(values));
      if (first) faults.push({ line, reason: `line ${first} has the same ${fields.join(", ")}, which must be unique` });
      else lines.set(JSON.stringify(values), line);
      return !first;
    }),
  );
}
