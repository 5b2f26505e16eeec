// The kinds of fields: they turn the JSON of a response into values of JavaScript, and show the slips of a write.

import { HoldfastError } from "./errors.js";
import type { Answer } from "./request.js";
import type { Schema } from "./routes.js";

/** The time after which a table is described again. */
const KNOWN_MS = 60_000;
/** The years 2001 to 2065, in seconds. As milliseconds, these are three weeks of 1970. */
const PRESENT = { from: 1e9, to: 3e9 };
const UNITS = { seconds: 1, microseconds: 1e6, nanoseconds: 1e9 };
const QUARTER_HOUR_MS = 900_000;
/** The types in a response of the kinds that are no texts there. */
const FORMS: Record<string, string[]> = {
  bool: ["boolean"],
  int: ["number", "bigint"],
  float: ["number", "bigint"],
  time: ["number", "bigint"],
  list: ["object"],
  map: ["object"],
};

type OfTable = Map<string, string>;
type Describe = (path: string) => Promise<Answer<Schema<"TableView">>>;

/** Returns a value of a response in the type of its kind, or, with a warning, as it is if that type cannot hold it. */
export function read(kind: string | undefined, value: unknown): unknown {
  if (kind === "time" && (typeof value === "number" || typeof value === "bigint")) {
    const time = new Date(Number(value));
    if (!Number.isNaN(time.getTime())) return time;
    console.warn("a Date cannot hold a time, so it stays a number of milliseconds");
  }
  if (kind !== "bytes" || typeof value !== "string") return value;
  try {
    return Uint8Array.from(atob(value), (letter) => letter.charCodeAt(0));
  } catch {
    return value;
  }
}

const fits = (kind: string | undefined, value: unknown) =>
  kind !== undefined && (value === null || (FORMS[kind] ?? ["string"]).includes(typeof value));

/** Returns the unit in which a value is a time of these years, unless that is the millisecond. */
function unitOf(value: unknown): string | undefined {
  if (typeof value === "object" || !/^\d{10,19}(\.\d*)?$/.test(String(value))) return undefined;
  const number = Number(value);
  // A birthday in 1970 begins at a full quarter of an hour, in every zone.
  if (number < PRESENT.to && number % QUARTER_HOUR_MS === 0) return undefined;
  return Object.entries(UNITS).find(([, scale]) => number >= PRESENT.from * scale && number < PRESENT.to * scale)?.[0];
}

/** Returns the kinds that would store something else for this value, each with an advice. */
function slipsOf([name, value]: [string, unknown], typed: boolean) {
  const unit = unitOf(value);
  const advices = {
    time: unit && `it counts milliseconds, and ${value} looks like ${unit}; give a Date`,
    text: typed && value instanceof Uint8Array && "decode the bytes",
    bytes: typed && typeof value === "string" && "encode the text",
  };
  return Object.entries(advices).flatMap(([kind, advice]) => (advice ? [{ name, kind, advice }] : []));
}

/** The kinds of the fields of the tables that a client has used, by their paths. */
export class Kinds {
  /** Whether results have the types of their kinds. */
  readonly typed: boolean;
  readonly #known = new Map<string, { untilMs: number; kinds: OfTable }>();
  /** The fields for which a slip was reported. */
  readonly #warned = new Set<string>();

  constructor(typed: boolean) {
    this.typed = typed;
  }

  forget() {
    this.#known.clear();
  }

  /** Gives the fields of records from a response the types of their kinds, if the client is typed. */
  async read(describe: Describe, path: string, records: { fields: object }[]): Promise<void> {
    if (!this.typed || records.length === 0) return;
    const named = records.flatMap(({ fields }) => Object.entries(fields));
    const kinds = await this.#of(describe, path, (kinds) => named.every(([name, one]) => fits(kinds.get(name), one)));
    for (const { fields } of records as { fields: Record<string, unknown> }[]) {
      for (const [name, value] of Object.entries(fields)) fields[name] = read(kinds.get(name), value);
    }
  }

  /**
   * Throws `RangeError` for a value that its field would take for another. Few values need the kinds for that.
   * A client that is not typed only warns: earlier releases wrote the value, and a program may read the same one back.
   */
  async check(describe: Describe, path: string, fields: unknown): Promise<void> {
    const slips = Object.entries(fields ?? {}).flatMap((field) => slipsOf(field, this.typed));
    if (slips.length === 0) return;
    const slipIn = (kinds: OfTable) => slips.find(({ name, kind }) => kinds.get(name) === kind);
    try {
      const slip = slipIn(await this.#of(describe, path, (kinds) => !this.typed || !slipIn(kinds)));
      if (!slip) return;
      const [field, message] = [
        `${path}/${slip.name}`,
        `${slip.name} is a field of the kind ${slip.kind}: ${slip.advice}`,
      ];
      if (this.typed) throw new RangeError(message);
      if (!this.#warned.has(field)) console.warn(message);
      this.#warned.add(field);
    } catch (error) {
      // The refusal of the write says more.
      if (!(error instanceof HoldfastError && ["not-found", "forbidden"].includes(error.kind))) throw error;
    }
  }

  /** Returns the kinds of a table's fields. Known ones that do not suit may be outdated. */
  async #of(describe: Describe, path: string, suits: (kinds: OfTable) => boolean): Promise<OfTable> {
    const known = this.#known.get(path);
    if (known && performance.now() < known.untilMs && suits(known.kinds)) return known.kinds;
    const kinds = new Map((await describe(path)).body.fields.map(({ name, kind }) => [name, kind]));
    this.#known.set(path, { untilMs: performance.now() + KNOWN_MS, kinds });
    return kinds;
  }
}
