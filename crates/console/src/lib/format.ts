// Times, numbers and values as text. Times are in UTC, like those of logs and of the command line.

export const MINUTE_MS = 60_000;
export const HOUR_MS = 60 * MINUTE_MS;
export const DAY_MS = 24 * HOUR_MS;

const numbers = new Intl.NumberFormat("en", { maximumFractionDigits: 1 });

export const number = (value: number) => numbers.format(value);

export const count = (value: number, noun: string) => `${number(value)} ${noun}${value === 1 ? "" : "s"}`;

/** Mends "1 records" in a text of the node. Nodes store and compare such texts, so they cannot reword them. */
export const singular = (text: string) =>
  text.replace(
    /(?<=^|[ (])1 (record|recording|match|request)e?s\b( are\b)?/g,
    (_, noun, verb) => `1 ${noun}${verb ? " is" : ""}`,
  );

/** Returns `2026-12-18 01:00:00`, or the number itself if no date has it. */
export const time = (ms: number) => new Date(ms).toJSON()?.slice(0, 19).replace("T", " ") ?? String(ms);

/** Reads the value of a `datetime-local` input as UTC. */
export const parseTime = (value?: string) => (value ? Date.parse(`${value}Z`) : undefined);

export const inputTime = (ms: number) => time(ms).replace(" ", "T");

export function duration(ms: number): string {
  if (ms < 1000) return `${Math.round(ms)} ms`;
  if (ms < MINUTE_MS) return `${number(ms < 10_000 ? ms / 1000 : Math.floor(ms / 1000))} s`;
  if (ms < HOUR_MS) return `${Math.floor(ms / MINUTE_MS)} min`;
  if (ms > 3 * DAY_MS) return `${Math.floor(ms / DAY_MS)} d`;
  const minutes = Math.floor((ms % HOUR_MS) / MINUTE_MS);
  return `${Math.floor(ms / HOUR_MS)} h${minutes ? ` ${minutes} min` : ""}`;
}

export function bytes(value: number): string {
  const units = ["B", "kB", "MB", "GB", "TB"];
  const power = units.findLastIndex((_, power) => !power || value >= 1000 ** power);
  return `${number(value / 1000 ** power)} ${units[power]}`;
}

export const words = (name: string) => name.replaceAll("_", " ");

export const shortId = (id: string) => id.slice(0, 8);

/** Returns any JSON value as text; nothing for a missing one. */
export const text = (value: unknown) => (typeof value === "string" ? value : (JSON.stringify(value) ?? ""));
