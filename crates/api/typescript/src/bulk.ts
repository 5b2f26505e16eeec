// Writes of many records: in batches, without the records that are refused, and with a report.

import { HoldfastError } from "./errors.js";

const BATCH_RECORDS = 100;
/** In UTF-16 units, of which each has up to three bytes. */
const BATCH_LENGTH = 256 * 1024;
const OPERATION = /^operations\[(\d+)\][.:]? ?/;
/** The kinds of refusals that need not hold for other records. */
const OF_A_RECORD = ["invalid", "conflict", "too-large", "not-instructed"];

export type Many<Item> = Iterable<Item> | AsyncIterable<Item>;

/** A record that was not written. `index` is its place in the input, from 0. */
export interface Refusal {
  index: number;
  key?: string;
  reason: string;
}

/** The result of a bulk write. */
export interface Report {
  /** The keys of the records that were written or deleted, in the order of the input. */
  keys: string[];
  refused: Refusal[];
  /** The number of records at the beginning of the input that are dealt with. */
  done: number;
}

/** A bulk write has refused records, or has stopped early; then `cause` says why. */
export class BulkError extends Error {
  override readonly name = "BulkError";
  readonly report: Report;

  constructor(message: string, report: Report, options?: ErrorOptions) {
    super(message, options);
    this.report = report;
  }
}

/** An operation of a transaction, in JSON. */
export interface Operation {
  key?: string;
  text: string;
}

type Batch = (Operation & { index: number })[];
type Send = (operations: string[]) => Promise<{ key?: string | null }[]>;

/** Writes all items in their order. `prepare` throws `TypeError` or `RangeError` for one that cannot be sent. */
export async function writeAll<Item>(
  items: Many<Item>,
  prepare: (item: Item) => Promise<Operation>,
  send: Send,
): Promise<Report> {
  const report: Report = { keys: [], refused: [], done: 0 };
  const byIndex = (one: Refusal, other: Refusal) => one.index - other.index;
  let [batch, length, count]: [Batch, number, number] = [[], 0, 0];
  try {
    for await (const item of items) {
      const index = count++;
      const operation = await prepare(item).catch((error) => {
        if (!(error instanceof TypeError || error instanceof RangeError)) throw error;
        report.refused.push({ index, reason: error.message });
      });
      if (!operation) continue;
      const isRepeated = operation.key !== undefined && batch.some(({ key }) => key === operation.key);
      if (batch.length === BATCH_RECORDS || length + operation.text.length > BATCH_LENGTH || isRepeated) {
        await write(batch, send, report);
        [batch, length] = [[], 0];
      }
      batch.push({ ...operation, index });
      length += operation.text.length;
    }
    await write(batch, send, report);
  } catch (cause) {
    report.refused = report.refused.filter(({ index }) => index < report.done).sort(byIndex);
    throw new BulkError(`stopped after ${report.done} records: ${(cause as Error).message}`, report, { cause });
  }
  report.done = count;
  const [first] = report.refused.sort(byIndex);
  if (!first) return report;
  throw new BulkError(
    `${report.refused.length} of ${count} records were refused; at ${first.index}: ${first.reason}`,
    report,
  );
}

async function write(all: Batch, send: Send, report: Report): Promise<void> {
  for (let batch = all; batch.length > 0; ) {
    const outcome = await send(batch.map(({ text }) => text)).catch((error) => {
      if (error instanceof HoldfastError && (OF_A_RECORD.includes(error.kind) || isGone(error))) return error;
      throw error;
    });
    if (Array.isArray(outcome)) {
      report.keys.push(...batch.map(({ key }, at) => outcome[at]?.key ?? key ?? ""));
      report.done = (batch.at(-1)?.index ?? 0) + 1;
      return;
    }
    const reasons = blamed(outcome, batch.length);
    if (reasons.size === 0) {
      if (outcome.kind !== "too-large") throw outcome;
      await write(batch.splice(0, batch.length >> 1), send, report);
    }
    batch = batch.filter(({ index, key }, at) => {
      const reason = reasons.get(at);
      if (reason !== undefined && !isGone(outcome)) report.refused.push({ index, key, reason });
      return reason === undefined;
    });
  }
}

/** The error of an operation names its object in `detail` only. */
const isGone = ({ status, detail }: HoldfastError) => status === 404 && detail.endsWith(" record");

/** Returns the reason for each operation that an error names. */
function blamed({ problem, detail }: HoldfastError, count: number): Map<number, string> {
  const reasons = new Map<number, string>();
  for (const { at, message } of problem.violations ?? []) {
    const index = OPERATION.exec(at)?.[1];
    if (index) reasons.set(Number(index), `${at.replace(OPERATION, "") || "record"}: ${message}`);
  }
  const at = problem.operation ?? (count === 1 ? 0 : undefined);
  return reasons.size > 0 || at === undefined ? reasons : reasons.set(at, detail.replace(OPERATION, ""));
}
