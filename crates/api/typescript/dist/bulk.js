// Writes of many records: in batches, without the records that are refused, and with a report.
import { HoldfastError } from "./errors.js";
const BATCH_RECORDS = 100;
/** In UTF-16 units, of which each has up to three bytes. */
const BATCH_LENGTH = 256 * 1024;
const OPERATION = /^operations\[(\d+)\][.:]? ?/;
/** The kinds of refusals that need not hold for other records. */
const OF_A_RECORD = ["invalid", "conflict", "too-large", "not-instructed"];
/** A bulk write has refused records, or has stopped early; then `cause` says why. */
export class BulkError extends Error {
    name = "BulkError";
    report;
    constructor(message, report, options) {
        super(message, options);
        this.report = report;
    }
}
/** Writes all items in their order. `prepare` throws `TypeError` or `RangeError` for one that cannot be sent. */
export async function writeAll(items, prepare, send) {
    const report = { keys: [], refused: [], done: 0 };
    const byIndex = (one, other) => one.index - other.index;
    let [batch, length, count] = [[], 0, 0];
    try {
        for await (const item of items) {
            const index = count++;
            const operation = await prepare(item).catch((error) => {
                if (!(error instanceof TypeError || error instanceof RangeError))
                    throw error;
                report.refused.push({ index, reason: error.message });
            });
            if (!operation)
                continue;
            const isRepeated = operation.key !== undefined && batch.some(({ key }) => key === operation.key);
            if (batch.length === BATCH_RECORDS || length + operation.text.length > BATCH_LENGTH || isRepeated) {
                await write(batch, send, report);
                [batch, length] = [[], 0];
            }
            batch.push({ ...operation, index });
            length += operation.text.length;
        }
        await write(batch, send, report);
    }
    catch (cause) {
        report.refused = report.refused.filter(({ index }) => index < report.done).sort(byIndex);
        throw new BulkError(`stopped after ${report.done} records: ${cause.message}`, report, { cause });
    }
    report.done = count;
    const [first] = report.refused.sort(byIndex);
    if (!first)
        return report;
    throw new BulkError(`${report.refused.length} of ${count} records were refused; at ${first.index}: ${first.reason}`, report);
}
async function write(all, send, report) {
    for (let batch = all; batch.length > 0;) {
        const outcome = await send(batch.map(({ text }) => text)).catch((error) => {
            if (error instanceof HoldfastError && (OF_A_RECORD.includes(error.kind) || isGone(error)))
                return error;
            throw error;
        });
        if (Array.isArray(outcome)) {
            report.keys.push(...batch.map(({ key }, at) => outcome[at]?.key ?? key ?? ""));
            report.done = (batch.at(-1)?.index ?? 0) + 1;
            return;
        }
        const reasons = blamed(outcome, batch.length);
        if (reasons.size === 0) {
            if (outcome.kind !== "too-large")
                throw outcome;
            await write(batch.splice(0, batch.length >> 1), send, report);
        }
        batch = batch.filter(({ index, key }, at) => {
            const reason = reasons.get(at);
            if (reason !== undefined && !isGone(outcome))
                report.refused.push({ index, key, reason });
            return reason === undefined;
        });
    }
}
/** The error of an operation names its object in `detail` only. */
const isGone = ({ status, detail }) => status === 404 && detail.endsWith(" record");
/** Returns the reason for each operation that an error names. */
function blamed({ problem, detail }, count) {
    const reasons = new Map();
    for (const { at, message } of problem.violations ?? []) {
        const index = OPERATION.exec(at)?.[1];
        if (index)
            reasons.set(Number(index), `${at.replace(OPERATION, "") || "record"}: ${message}`);
    }
    const at = problem.operation ?? (count === 1 ? 0 : undefined);
    return reasons.size > 0 || at === undefined ? reasons : reasons.set(at, detail.replace(OPERATION, ""));
}
