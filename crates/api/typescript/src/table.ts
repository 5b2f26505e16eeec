// A tenant's table: its records, changes and fields.

import { type Many, type Report, writeAll } from "./bulk.js";
import { HoldfastError } from "./errors.js";
import { FOLLOW, follow, positionOf, WAIT_SECONDS } from "./feed.js";
import type { Kinds } from "./kinds.js";
import type { Answer, Options } from "./request.js";
import type { Schema } from "./routes.js";
import { conditionText, type Filter, filterText, json, keyText, only, segment } from "./values.js";

/** The time limit of a request that may read whole tables: enough for two nodes to try. */
export const SCAN = { timeoutMs: 60_000 };
const PAGE_RECORDS = 500;
/** The time after which an export reads its next page early. A node keeps the snapshot for a minute after each page. */
const READ_AHEAD_MS = 15_000;
/** The time limit for ending an export early. After a failure, the node ends it by itself. */
const RELEASE = { timeoutMs: 2_000 };
const LISTING = ["fields", "values", "signal"];
const FINDING = [...LISTING, "order", "prefix", "limit", "level", "from", "to"];

export type Fields = Record<string, unknown>;

/** A record. Its `etag` changes with each write. */
export interface TableRecord<F = Fields> {
  key: string;
  fields: F;
  etag: string;
  updated_ms: number;
}

/** A page of records. It can be short or empty before the last one. */
export interface Page<F = Fields> {
  records: TableRecord<F>[];
  /** The `after` of the next page; `null` if this is the last one. */
  next: string | null;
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
  /** With `restrictions`: whether a restriction has begun or ended; absent for a write. */
  restricted?: boolean;
  /** A later `follow` from here has all changes after this one. It may repeat some. */
  position: string;
}

/** The parts of a request besides method and path. */
export interface Sent extends Options {
  query?: Record<string, unknown>;
  body?: unknown;
  /** Runs before the request is sent, and stops it with an error. */
  check?: () => Promise<unknown>;
  /** Whether later writes of this client wait for the response. */
  ahead?: boolean;
}

export interface Sender {
  readonly kinds?: Kinds;
  readonly rounds?: boolean;
  send<Body>(method: string, path: string, sent?: Sent): Promise<Answer<Body>>;
}

/** Values to write. A time may be a `Date`, a whole number a `bigint`, and bytes a `Uint8Array`. */
type Written<F> = { [Name in keyof F]?: F[Name] | Date | bigint | Uint8Array | null };
type Amounts<F> = { [Name in keyof F]?: number };

export type Abortable = Pick<Options, "signal">;

/** A write is refused with the kind `precondition-failed` unless the record has this etag, and matches this filter. */
interface Conditions extends Abortable {
  etag?: string;
  if?: Filter;
}

interface Listing extends Abortable {
  /** The fields to return; all by default. */
  fields?: string[];
  /** With `text`, whole numbers and times are texts. Otherwise a whole number beyond 2^53 is a `bigint`. */
  values?: "number" | "text";
}

interface Finding extends Listing {
  order?: string;
  prefix?: string;
  limit?: number;
}

interface Following extends Listing {
  filter?: Filter;
  images?: boolean;
  restrictions?: boolean;
  live?: boolean;
  /** Gets the position to resume from whenever the loop has handled all changes that have arrived, also while the table is quiet. */
  onPosition?: (position: string) => unknown;
}

/** Returns the options of a write that takes an etag. A record may stand for its own. */
function conditions<Given extends Conditions>(given: Given, surplus: unknown[], ...others: string[]): Given {
  const ofRecord = given?.etag && "updated_ms" in given ? ["key", "fields", "updated_ms"] : [];
  return writing(given, surplus, "etag", "if", ...others, ...ofRecord);
}

/** Returns the options of a write. An argument after them may be a condition, which must not be dropped. */
function writing<Given extends Abortable>(given: Given, surplus: unknown[], ...names: string[]): Given {
  const isIndex = typeof given === "number";
  // Only `map` and `forEach` give a number, with the array after it.
  if (isIndex && !Array.isArray(surplus[0])) throw new TypeError("options cannot be a number: give an object");
  if (!isIndex && surplus.length > 0)
    throw new TypeError("there are too many arguments: give all options in one object");
  return only(given, ...names, "signal");
}

function unchanged(etag?: string) {
  if (typeof (etag ?? "") !== "string") throw new TypeError("`etag` must be a text: give the record's etag");
  if (etag === "") throw new RangeError("`etag` is empty: give the record's etag, or leave it out");
  return { "if-match": etag ? `"${etag}"` : "*" };
}

/** A table. Methods throw `HoldfastError` if a request is refused; writes return the new etag. */
export class Table<F extends object = Fields> {
  readonly path: string;
  readonly #cluster: Sender;
  readonly #tenant: string;
  readonly #name: string;

  constructor(cluster: Sender, tenant: string, name: string) {
    this.#cluster = cluster;
    this.#tenant = tenant;
    this.#name = name;
    this.path = `/v1/tenants/${segment(tenant)}/tables/${segment(name)}`;
  }

  /** Returns a record, or `null` if the table has none with this key. */
  async get(key: string, options: Listing = {}): Promise<TableRecord<F> | null> {
    const { signal, ...query } = only(options, ...LISTING, "level", "at");
    try {
      const record = await this.#ask<TableRecord<F>>("GET", `/records/${segment(key)}`, { query, signal });
      await this.#convert([record], { query, signal });
      return record;
    } catch (error) {
      if (!(error instanceof HoldfastError) || error.status !== 404) throw error;
      // The first release names the object in `detail` only.
      if ((error.problem.object ?? error.detail.split(" ").at(-1)) === "record") return null;
      throw error;
    }
  }

  /** Returns the records that exist with these keys, 500 at most, all of one moment. */
  async lookup(keys: string[], options: Listing = {}): Promise<Map<string, TableRecord<F>>> {
    const { signal, ...query } = only(options, ...LISTING, "level");
    if (!Array.isArray(keys)) throw new TypeError("`keys` must be an array: put a single one in brackets");
    if (keys.length === 0) return new Map();
    const sent = { body: { keys: Array.from(keys, keyText) }, query, signal };
    const { records } = await this.#ask<{ records: TableRecord<F>[] }>("POST", "/lookup", sent);
    await this.#convert(records, sent);
    return new Map(records.map((record) => [record.key, record]));
  }

  /** Creates a record. Refused with the kind `precondition-failed` if it exists. */
  async create(key: string, fields: Written<F>, options: Abortable = {}, ...surplus: never[]): Promise<string> {
    const { signal } = writing(options, surplus);
    return this.#write("PUT", key, fields, { body: { fields }, headers: { "if-none-match": "*" }, signal });
  }

  /** Creates a record, and returns the key that it was given. */
  async insert(fields: Written<F>, options: Abortable = {}): Promise<string> {
    const { signal } = only(options, "signal");
    return (await this.#ask<{ key: string }>("POST", "/records", this.#checked(fields, { body: { fields }, signal })))
      .key;
  }

  /** Gives an existing record exactly these fields. */
  async replace(key: string, fields: Written<F>, when: Conditions = {}, ...surplus: never[]): Promise<string> {
    const { etag, signal } = conditions(when, surplus);
    const query = { if: conditionText(when.if) };
    return this.#write("PUT", key, fields, { body: { fields }, query, headers: unchanged(etag), signal });
  }

  /** Sets some fields of an existing record, and adds to its counters. */
  async update(
    key: string,
    set: Written<F>,
    options: Conditions & { add?: Amounts<F> } = {},
    ...surplus: never[]
  ): Promise<string> {
    const { etag, signal } = conditions(options, surplus, "add");
    const body = { set, increment: options.add, if: conditionText(options.if) };
    return this.#write("PATCH", key, set, { body, headers: unchanged(etag), signal });
  }

  /** Like `update`, but creates the record if there is none. */
  async upsert(
    key: string,
    set: Written<F>,
    options: Abortable & { add?: Amounts<F>; if?: Filter } = {},
    ...surplus: never[]
  ): Promise<string> {
    const { add, signal } = writing(options, surplus, "add", "if");
    const body = { set, increment: add, if: conditionText(options.if), create: true };
    return this.#write("PATCH", key, set, { body, signal });
  }

  async delete(key: string, when: Conditions = {}, ...surplus: never[]): Promise<void> {
    const { etag, signal } = conditions(when, surplus);
    const sent = { query: { if: conditionText(when.if) }, headers: unchanged(etag), signal };
    await this.#ask("DELETE", `/records/${segment(key)}`, sent);
  }

  /** Creates any number of records with generated keys. Throws `BulkError` unless all are written. */
  async insertMany(records: Many<Written<F>>, options: Abortable = {}): Promise<Report> {
    return this.#bulk(records, (fields) => ({ op: "put", fields }), options);
  }

  /** Does as `upsert` does for each key and its fields, in order. Throws `BulkError` unless all are written. */
  async upsertMany(records: Many<readonly [string, Written<F>]>, options: Abortable = {}): Promise<Report> {
    return this.#bulk(records, ([key, set]) => ({ op: "patch", key: keyText(key), set, create: true }), options);
  }

  /** Deletes those of these records that exist. Throws `BulkError` if one stays. */
  async deleteMany(keys: Many<string>, options: Abortable = {}): Promise<Report> {
    return this.#bulk(keys, (key) => ({ op: "delete", key: keyText(key), if_match: "*" }), options);
  }

  /** Yields the records that match, up to `limit`. A filter and an order need an index; `prefix` is that of the keys. */
  find(filter?: Filter, options: Finding = {}): AsyncGenerator<TableRecord<F>> {
    only(options, ...FINDING);
    const { limit = Infinity, signal, ...query } = options;
    if (limit === null || Number.isNaN(Number(limit))) throw new TypeError("`limit` must be a number");
    const size = Math.min(limit, PAGE_RECORDS);
    return this.#found({ query: { ...query, filter: filterText(filter), limit: size }, signal }, limit);
  }

  /** Returns a page of `find`, of up to 500 records. `after` is the `next` of the previous page. */
  async page(filter?: Filter, options: Finding & { after?: string | null } = {}): Promise<Page<F>> {
    const { after, signal, limit = PAGE_RECORDS, ...query } = only(options, ...FINDING, "after");
    const { records, next } = await this.#page(
      "/records",
      { query: { ...query, filter: filterText(filter), limit }, signal },
      after,
    );
    return { records, next };
  }

  /** Yields the records that match, all of one moment. It needs no index. The node keeps a snapshot until the loop ends. */
  export(filter?: Filter, options: Listing = {}): AsyncGenerator<TableRecord<F>> {
    const { signal, ...query } = only(options, ...LISTING, "limit");
    return this.#exported({ ...SCAN, query: { ...query, filter: filterText(filter) }, signal });
  }

  async count(filter?: Filter, options: Abortable = {}): Promise<number> {
    const sent = { ...only(options, "signal"), query: { filter: filterText(filter) } };
    return (await this.#ask<{ count: number }>("GET", "/count", sent)).count;
  }

  /** Returns the present position for `follow`. Take it before you list records, so that nothing is missed. */
  async position(options: Abortable = {}): Promise<string> {
    return this.#position(only(options, "signal"));
  }

  /**
   * Yields the changes after a position, or from this call on, as they happen. It goes on in another region.
   * With `live`, it is refused with the kind `changes-gone` or `behind` where a copy of the records would become wrong.
   * If that is left out, the feed warns on the console, and goes on.
   */
  follow(position?: string, options: Following = {}): AsyncGenerator<Change<F>, never> {
    if (typeof (position ?? "") !== "string") throw new TypeError("`position` must be a text: give options after it");
    only(options, ...LISTING, "filter", "images", "restrictions", "live", "limit", "onPosition");
    const { filter, signal, onPosition, ...rest } = options;
    const query = { ...rest, filter: filterText(filter), wait: WAIT_SECONDS };
    let wasStale = false;
    const request = async (headers: Record<string, string>) => {
      type Body = { changes: Change<F>[]; stale?: boolean };
      const sent = { ...FOLLOW, query, signal, headers };
      const answer = await this.#cluster.send<Body>("GET", `${this.path}/changes`, sent);
      const { changes, stale = false } = answer.body;
      const records = changes.flatMap((change) => [change.record ?? [], change.old ?? [], change.new ?? []].flat());
      await this.#convert(records, sent);
      if (stale && !wasStale) console.warn(`a copy of ${this.path} may be wrong from here on: list its records again`);
      wasStale = stale;
      return answer;
    };
    return follow(position ?? this.#position({ signal, ahead: true }), request, onPosition);
  }

  describe(): Promise<Schema<"TableView">> {
    return this.#ask("GET", "");
  }

  /** Changes fields, indexes and settings. `dryRun` only lists the records in the way; with `check` they refuse it. */
  async change(
    changes: Schema<"TableChanges">,
    options: Abortable & { dryRun?: boolean; check?: boolean } = {},
  ): Promise<Schema<"TableView">> {
    const { dryRun, check, signal } = only(options, "dryRun", "check", "signal");
    const query = { dry_run: dryRun || undefined, check };
    const changed = await this.#ask<Schema<"TableView">>("PATCH", "", { ...SCAN, body: changes, query, signal });
    this.#cluster.kinds?.forget();
    return changed;
  }

  async drop(options: Abortable = {}): Promise<void> {
    await this.#ask("DELETE", "", only(options, "signal"));
  }

  async #ask<Body>(method: string, below: string, sent?: Sent): Promise<Body> {
    return (await this.#cluster.send<Body>(method, this.path + below, sent)).body;
  }

  async #write(method: string, key: string, fields: object, sent: Sent): Promise<string> {
    return (await this.#ask<{ etag: string }>(method, `/records/${segment(key)}`, this.#checked(fields, sent))).etag;
  }

  #bulk<Item>(
    items: Many<Item>,
    operationOf: (item: Item) => { op: string; key?: string; fields?: object; set?: object },
    options: Abortable,
  ): Promise<Report> {
    const { signal } = only(options, "signal");
    if (typeof items !== "object" || !(Symbol.iterator in items || Symbol.asyncIterator in items)) {
      throw new TypeError("give an array, a Map or an iterator; Object.entries() makes one of an object");
    }
    const { kinds, rounds } = this.#cluster;
    const prepare = async (item: Item) => {
      const operation = operationOf(item);
      const text = json({ ...operation, table: this.#name }, kinds?.typed, rounds);
      await kinds?.check(this.#describer({ signal }), this.path, operation.fields ?? operation.set);
      return { key: operation.key, text };
    };
    return writeAll(items, prepare, async (operations) => {
      const body = new TextEncoder().encode(`{"operations":[${operations}]}`).buffer;
      const sent = { ...SCAN, body, headers: { "content-type": "application/json" }, signal };
      const path = `/v1/tenants/${segment(this.#tenant)}/transactions`;
      return (await this.#cluster.send<{ results: Schema<"OperationResult">[] }>("POST", path, sent)).body.results;
    });
  }

  #describer({ signal }: Sent) {
    return (path: string) => this.#cluster.send<Schema<"TableView">>("GET", path, { signal });
  }

  #checked(fields: object, sent: Sent): Sent {
    return { ...sent, check: async () => this.#cluster.kinds?.check(this.#describer(sent), this.path, fields) };
  }

  async #convert(records: TableRecord<F>[], sent: Sent): Promise<void> {
    if (sent.query?.values !== "text") await this.#cluster.kinds?.read(this.#describer(sent), this.path, records);
  }

  async #position(sent: Sent): Promise<string> {
    return positionOf(await this.#cluster.send("GET", `${this.path}/records`, { ...sent, query: { limit: 1 } }));
  }

  async #page(below: string, sent: Sent, after?: string | null): Promise<Page<F> & { node?: string }> {
    type Body = { records: TableRecord<F>[]; next_page_token: string | null };
    const { body, node } = await this.#cluster.send<Body>("GET", this.path + below, {
      ...sent,
      query: { ...sent.query, page_token: after },
    });
    await this.#convert(body.records, sent);
    return { records: body.records, next: body.next_page_token, node };
  }

  async *#found(sent: Sent, limit: number): AsyncGenerator<TableRecord<F>> {
    for (let left = limit, after: string | null = null; left > 0; ) {
      const page: Page<F> = await this.#page("/records", sent, after);
      yield* page.records.slice(0, left);
      left -= page.records.length;
      after = page.next;
      if (!after) return;
    }
  }

  async *#exported(sent: Sent): AsyncGenerator<TableRecord<F>> {
    // Only the node of the first page has the snapshot.
    let page = await this.#page("/export", sent);
    const records = page.records;
    try {
      for (let readMs = performance.now(); records.length > 0 || page.next; ) {
        if (page.next && (records.length === 0 || performance.now() - readMs >= READ_AHEAD_MS)) {
          page = await this.#page("/export", { ...sent, node: page.node }, page.next);
          readMs = performance.now();
          records.push(...page.records);
        }
        const record = records.shift();
        if (record) yield record;
      }
    } finally {
      const ended = { ...RELEASE, node: page.node, query: { ...sent.query, end: true } };
      if (page.next) await this.#page("/export", ended, page.next).catch(() => {});
    }
  }
}
