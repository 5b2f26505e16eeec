// A tenant's table: its records, changes and fields.

import { HoldfastError } from "./errors.js";
import type { Answer, Options } from "./request.js";
import type { Schema } from "./routes.js";
import { conditionText, type Filter, filterText, segment } from "./values.js";

/** The time limit of a request that may read whole tables: enough for two nodes to try. */
export const SCAN = { timeoutMs: 60_000 };
/** The time that a node waits for changes. */
const WAIT_SECONDS = 10;
/** The limits of a follower's request. */
const FOLLOW = { timeoutMs: 60_000, attemptMs: 15_000 };
/** The number of changes that are recognised if they come again. */
const KNOWN_MAX = 10_000;
const PAGE_RECORDS = 500;

export type Fields = Record<string, unknown>;

/** A record. Its `etag` changes with each write. */
export interface TableRecord<F = Fields> {
  key: string;
  fields: F;
  etag: string;
  updated_ms: number;
}

export interface Change<F = Fields> {
  /** The id, the same in every region. */
  id: string;
  key: string;
  region: string;
  changed_ms: number;
  /** The fields that were written; none for a deletion. */
  changed: string[];
  /** The record when the change was delivered; `null` if it had been deleted. */
  record: TableRecord<F> | null;
  /** With a filter: false if the change has taken the record out of it. */
  matches?: boolean;
  /** With `images`: the record just before and after the change. */
  old?: TableRecord<F> | null;
  new?: TableRecord<F> | null;
  /** Whether the region cannot show the record as it was: there are no images, and `matches` is about `record`. */
  images_missing?: boolean;
  /** A later `follow` from here has all changes after this one. It may repeat some. */
  position: string;
}

/** The parts of a request besides method and path. */
export interface Sent extends Options {
  query?: Record<string, unknown>;
  body?: unknown;
}

interface Sender {
  send<Body>(method: string, path: string, sent?: Sent): Promise<Answer<Body>>;
}

/** Values to write. A time may be a `Date`, a whole number a `bigint`, and bytes a `Uint8Array`. */
type Written<F> = { [Name in keyof F]?: F[Name] | Date | bigint | Uint8Array | null };
type Amounts<F> = { [Name in keyof F]?: number };

/** A write is refused with the kind `precondition-failed` unless the record has this etag, and matches this filter. */
interface Conditions {
  etag?: string;
  if?: Filter;
}

interface Listing {
  /** The fields to return; all by default. */
  fields?: string[];
  /** With `text`, whole numbers and times are texts, which keeps numbers beyond 2^53 exact. */
  values?: "number" | "text";
  signal?: AbortSignal;
}

function unchanged(etag?: string) {
  if (etag === "") throw new RangeError("`etag` is empty: give the record's etag, or leave it out");
  return { "if-match": etag ? `"${etag}"` : "*" };
}

const positionOf = ({ headers }: Answer) => headers.get("holdfast-session") ?? "";

/** A table. Methods throw `HoldfastError` if a request is refused; writes return the new etag. */
export class Table<F extends object = Fields> {
  readonly path: string;
  readonly #cluster: Sender;

  constructor(cluster: Sender, tenant: string, name: string) {
    this.#cluster = cluster;
    this.path = `/v1/tenants/${segment(tenant)}/tables/${segment(name)}`;
  }

  /** Returns a record, or `null` if the table has none with this key. */
  async get(key: string, { signal, ...query }: Listing = {}): Promise<TableRecord<F> | null> {
    try {
      return await this.#ask("GET", `/records/${segment(key)}`, { query, signal });
    } catch (error) {
      if (!(error instanceof HoldfastError) || error.status !== 404) throw error;
      // The first release names the object in `detail` only.
      if ((error.problem.object ?? error.detail.split(" ").at(-1)) === "record") return null;
      throw error;
    }
  }

  /** Returns the records that exist with these keys, 500 at most, all of one moment. */
  async lookup(keys: string[]): Promise<Map<string, TableRecord<F>>> {
    if (!Array.isArray(keys)) throw new TypeError("`keys` must be an array: put a single one in brackets");
    if (keys.length === 0) return new Map();
    const { records } = await this.#ask<{ records: TableRecord<F>[] }>("POST", "/lookup", { body: { keys } });
    return new Map(records.map((record) => [record.key, record]));
  }

  /** Creates a record. Refused with the kind `precondition-failed` if it exists. */
  create(key: string, fields: Written<F>): Promise<string> {
    return this.#write("PUT", key, { body: { fields }, headers: { "if-none-match": "*" } });
  }

  /** Creates a record, and returns the key that it was given. */
  async insert(fields: Written<F>): Promise<string> {
    return (await this.#ask<{ key: string }>("POST", "/records", { body: { fields } })).key;
  }

  /** Gives an existing record exactly these fields. */
  async replace(key: string, fields: Written<F>, when: Conditions = {}): Promise<string> {
    const query = { if: conditionText(when.if) };
    return this.#write("PUT", key, { body: { fields }, query, headers: unchanged(when.etag) });
  }

  /** Sets some fields of an existing record, and adds to its counters. */
  async update(key: string, set: Written<F>, options: Conditions & { add?: Amounts<F> } = {}): Promise<string> {
    const body = { set, increment: options.add, if: conditionText(options.if) };
    return this.#write("PATCH", key, { body, headers: unchanged(options.etag) });
  }

  /** Like `update`, but creates the record if there is none. */
  async upsert(key: string, set: Written<F>, options: { add?: Amounts<F>; if?: Filter } = {}): Promise<string> {
    return this.#write("PATCH", key, {
      body: { set, increment: options.add, if: conditionText(options.if), create: true },
    });
  }

  async delete(key: string, when: Conditions = {}): Promise<void> {
    const sent = { query: { if: conditionText(when.if) }, headers: unchanged(when.etag) };
    await this.#ask("DELETE", `/records/${segment(key)}`, sent);
  }

  /** Yields the records that match, up to `limit`. A filter and an order need an index; `prefix` is that of the keys. */
  find(
    filter?: Filter,
    { limit = Infinity, signal, ...query }: Listing & { order?: string; prefix?: string; limit?: number } = {},
  ): AsyncGenerator<TableRecord<F>> {
    const size = Math.min(limit, PAGE_RECORDS);
    return this.#pages("/records", { query: { ...query, filter: filterText(filter), limit: size }, signal }, limit);
  }

  /** Yields the records that match, all of one moment. It needs no index. */
  export(filter?: Filter, { signal, ...query }: Listing = {}): AsyncGenerator<TableRecord<F>> {
    return this.#pages("/export", { ...SCAN, query: { ...query, filter: filterText(filter) }, signal }, Infinity);
  }

  async count(filter?: Filter): Promise<number> {
    return (await this.#ask<{ count: number }>("GET", "/count", { query: { filter: filterText(filter) } })).count;
  }

  /** Returns the present position for `follow`. Take it before you list records, so that nothing is missed. */
  async position(): Promise<string> {
    return positionOf(await this.#cluster.send("GET", `${this.path}/records`, { query: { limit: 1 } }));
  }

  /** Yields the changes after a position, or from now on, as they happen. It goes on in another region. */
  async *follow(
    position?: string,
    { filter, signal, ...rest }: Listing & { filter?: Filter; images?: boolean } = {},
  ): AsyncGenerator<Change<F>, never> {
    const query = { ...rest, filter: filterText(filter), wait: WAIT_SECONDS };
    const known = new Set<string>();
    for (let at = position ?? (await this.position()); ; ) {
      const sent = { ...FOLLOW, query, signal, headers: { "holdfast-session": at } };
      const answer = await this.#cluster.send<{ changes: Change<F>[] }>("GET", `${this.path}/changes`, sent);
      const { changes } = answer.body;
      for (const change of changes) {
        if (known.has(change.id)) continue;
        known.add(change.id);
        if (known.size > KNOWN_MAX) known.delete(known.values().next().value ?? "");
        yield { ...change, position: change === changes.at(-1) ? positionOf(answer) : at };
      }
      at = positionOf(answer);
    }
  }

  describe(): Promise<Schema<"TableView">> {
    return this.#ask("GET", "");
  }

  /** Changes fields, indexes and settings. `dryRun` only lists the records in the way; with `check` they refuse it. */
  change(
    changes: Schema<"TableChanges">,
    options: { dryRun?: boolean; check?: boolean } = {},
  ): Promise<Schema<"TableView">> {
    const query = { dry_run: options.dryRun || undefined, check: options.check };
    return this.#ask("PATCH", "", { ...SCAN, body: changes, query });
  }

  async drop(): Promise<void> {
    await this.#ask("DELETE", "");
  }

  async #ask<Body>(method: string, below: string, sent?: Sent): Promise<Body> {
    return (await this.#cluster.send<Body>(method, this.path + below, sent)).body;
  }

  async #write(method: string, key: string, sent: Sent): Promise<string> {
    return (await this.#ask<{ etag: string }>(method, `/records/${segment(key)}`, sent)).etag;
  }

  async *#pages(below: string, sent: Sent, limit: number): AsyncGenerator<TableRecord<F>> {
    type Page = { records: TableRecord<F>[]; next_page_token: string | null };
    for (let left = limit, token: string | null = null; left > 0; ) {
      const page: Page = await this.#ask("GET", below, { ...sent, query: { ...sent.query, page_token: token } });
      yield* page.records.slice(0, left);
      left -= page.records.length;
      token = page.next_page_token;
      if (!token) return;
    }
  }
}
