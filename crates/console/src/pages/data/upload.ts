// Writes the rows of an import in transactions, and finds the rows that the node refuses.

import { isProblem } from "../../api/client";
import { asError } from "../../lib/load";
import { type TablePath, transact } from "./requests";
import type { Entry, Fault } from "./rows";

const BATCH_ROWS = 100;
/** The number of refused rows after which an import stops. */
const REFUSALS_MAX = 100;
/** Problems that a row causes, and after which nothing was written. */
const OF_A_ROW = ["invalid", "conflict", "not-found", "precondition-required", "too-large"];

export interface Progress {
  written: number;
  faults: Fault[];
  /** The reason why the import has stopped early, and where. */
  stop?: string;
}

export async function upload(
  { tenant, table }: TablePath,
  entries: Entry[],
  replaces: boolean,
  report: (progress: Progress) => void,
  signal: AbortSignal,
) {
  const progress: Progress = { written: 0, faults: [] };
  const operation = ({ key, fields }: Entry) =>
    ({ op: "put", table, key, fields, overwrite: replaces && key !== undefined }) as const;

  /** Halves a refused batch until single rows are left. */
  async function write(batch: Entry[]) {
    const [line = 0, lastLine] = [batch[0]?.line, batch.at(-1)?.line];
    if (progress.faults.length >= REFUSALS_MAX) {
      progress.stop ??= `Stopped before line ${line}, because ${REFUSALS_MAX} rows were refused.`;
    }
    if (signal.aborted) progress.stop ??= `Stopped before line ${line}.`;
    if (progress.stop) return;
    try {
      await transact(tenant, batch.map(operation));
      progress.written += batch.length;
    } catch (error) {
      const { message } = asError(error);
      if (!OF_A_ROW.some((kind) => isProblem(error, kind))) {
        progress.stop = `Stopped at lines ${line} to ${lastLine}: ${message}. No later line was written.`;
      } else if (batch.length > 1) {
        await write(batch.slice(0, batch.length >> 1));
        await write(batch.slice(batch.length >> 1));
      } else {
        const exists = isProblem(error, "precondition-required");
        progress.faults.push({ line, reason: exists ? "a record with this key exists already" : message });
      }
    }
  }

  for (let start = 0; start < entries.length && !progress.stop; start += BATCH_ROWS) {
    await write(entries.slice(start, start + BATCH_ROWS));
    report({ ...progress });
  }
}
