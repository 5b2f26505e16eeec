// Access to a cluster: sessions, tables, transactions, SQL, and requests to any route.

import { Bucket } from "./bucket.js";
import { Delivery, type Route } from "./delivery.js";
import { HoldfastError } from "./errors.js";
import { Kinds, read } from "./kinds.js";
import { Nodes } from "./nodes.js";
import { advance } from "./position.js";
import { type Answer, IDEMPOTENCY_KEY, isRead, newKey, type Options, type Outgoing, takesKey } from "./request.js";
import type { Input, Method, Output, Path, Schema } from "./routes.js";
import { type Abortable, type Fields, SCAN, type Sent, Table } from "./table.js";
import { json, only, parameter, segment, type Value } from "./values.js";

const SETTINGS = ["regions", "token", "timeoutMs", "discover", "patient", "fetch", "typed", "largeIntegers"];

export interface Settings {
  /** The addresses of each region's nodes, the nearest region first. */
  regions: readonly (readonly string[])[];
  /** The secret of a service account, or the token of a session. */
  token?: string;
  /** The time limit of a request; 10 seconds by default. */
  timeoutMs?: number;
  /** Whether the client also uses the nodes that the cluster names, as by default. Turn it off behind a load balancer. */
  discover?: boolean;
  /** Whether the client tries until the time is over, as by default, or asks each node once at most. */
  patient?: boolean;
  /** Replaces the global `fetch`. */
  fetch?: typeof fetch;
  /** Whether times are read as a `Date` and bytes as a `Uint8Array`, and every `bigint` is written as a number. */
  typed?: boolean;
  /** The type of whole numbers from 2^53 on: `bigint` by default, or `number`, which rounds them, as in the third release. */
  largeIntegers?: "bigint" | "number";
}

interface SqlOptions extends Abortable {
  /** The values of `$1`, `$2` and so on; an array among them is for `= ANY($1)`. */
  parameters?: readonly (Value | Uint8Array | readonly Value[])[];
  timeZone?: string;
  /** The default is that of the cluster. */
  dialect?: "postgresql" | "legacy";
  /** The registered recipient for whom the result leaves: the server checks, inspects and logs the transfer. */
  recipient?: string;
}

type Rest<Given> = object extends Given ? [given?: Given] : [given: Given];

export class Cluster {
  token: string | undefined;
  /** The position of this client. Every response is at least as new, in every region. */
  seen: string | undefined;
  #route: Route;
  #kinds: Kinds;
  #rounds: boolean;
  /** The requests for which writes wait. */
  readonly #ahead = new Set<Promise<unknown>>();

  constructor(settings: Settings) {
    // Programs pass their whole configuration.
    const unknown = Object.keys(settings).filter((name) => !SETTINGS.includes(name));
    if (unknown.length > 0) console.warn(`these are no settings of a client, and are ignored: ${unknown.join(", ")}`);
    const { largeIntegers = "bigint" } = only(settings, ...SETTINGS, ...unknown);
    if (!["bigint", "number"].includes(largeIntegers)) throw new TypeError('large integers are "bigint" or "number"');
    this.#rounds = largeIntegers === "number";
    const { regions, token, timeoutMs = 10_000, discover = true, patient = true, fetch: send } = settings;
    const wrong = regions.flat().find((url) => !url.startsWith("https://") && url !== globalThis.location?.origin);
    if (wrong !== undefined) {
      throw new TypeError(`${wrong}: HTTPS is required: use an address such as https://eu-1.example.com:8443`);
    }
    this.token = token;
    this.#kinds = new Kinds(settings.typed ?? false);
    this.#route = {
      nodes: new Nodes(regions),
      fetch: send ?? ((...all) => fetch(...all)),
      discover,
      patient,
      timeoutMs,
    };
  }

  /** Returns a client with a position of its own. Both share what they learn of the nodes. */
  copy(): Cluster {
    const other = new Cluster({ regions: [], token: this.token });
    other.seen = this.seen;
    other.#route = this.#route;
    other.#kinds = this.#kinds;
    other.#rounds = this.#rounds;
    return other;
  }

  /** The kinds of the fields of the tables that this client has used. */
  get kinds(): Kinds {
    return this.#kinds;
  }

  /** Whether large integers are read and written as numbers. */
  get rounds(): boolean {
    return this.#rounds;
  }

  /** Begins a session. `code` is the one-time code, if the user has a second factor. */
  async login(login: string, password: string, code?: string): Promise<void> {
    this.token = undefined;
    this.seen = undefined;
    this.token = (await this.request("POST", "/v1/sessions", { body: { login, password, totp: code } })).token;
  }

  /** Returns a tenant's table. `F` is the type of its fields. */
  table<F extends object = Fields>(tenant: string, name: string): Table<F> {
    return new Table(this, tenant, name);
  }

  /** Returns a tenant's bucket of recordings. */
  bucket(tenant: string, name: string): Bucket {
    return new Bucket(this, tenant, name);
  }

  tables(tenant: string): Promise<Schema<"TableList">> {
    return this.request("GET", "/v1/tenants/{tenant}/tables", { path: { tenant } });
  }

  /** Creates a table. Refused with the kind `conflict` if it exists. */
  async createTable<F extends object = Fields>(
    tenant: string,
    table: Schema<"NewTable">,
    options: Abortable = {},
  ): Promise<Table<F>> {
    await this.request("POST", "/v1/tenants/{tenant}/tables", {
      ...only(options, "signal"),
      path: { tenant },
      body: table,
    });
    this.#kinds.forget();
    return this.table(tenant, table.name);
  }

  /** Carries out all operations or none, and returns the result of each. */
  async transact(
    tenant: string,
    operations: Schema<"OperationBody">[],
    options: Abortable = {},
  ): Promise<Schema<"OperationResult">[]> {
    const { signal } = only(options, "signal");
    const checkOne = ({ table, fields, set }: { table: string; fields?: unknown; set?: unknown }) =>
      table &&
      this.#kinds.check((path) => this.send("GET", path, { signal }), this.table(tenant, table).path, fields ?? set);
    const given = {
      signal,
      path: { tenant },
      body: { operations },
      check: () => Promise.all(operations.map(checkOne)),
    };
    return (await this.request("POST", "/v1/tenants/{tenant}/transactions", given)).results;
  }

  /**
   * Runs a `SELECT` over a tenant's tables, and returns its rows by column name.
   * Throws `RangeError` if they are too many, or if two columns have the same name.
   */
  async sql<Row extends object = Fields>(tenant: string, sql: string, options?: SqlOptions): Promise<Row[]> {
    type Result = { columns: { name: string; kind: string }[]; rows: unknown[][]; truncated: boolean };
    const given = only(options ?? {}, "parameters", "timeZone", "dialect", "recipient", "signal");
    const { parameters = [], timeZone, dialect, recipient, signal } = given;
    if (!Array.isArray(parameters)) throw new TypeError("`parameters` must be an array, with the value of $1 first");
    const values = parameters.length > 0 ? parameter(parameters) : undefined;
    const body = { sql, time_zone: timeZone, dialect, parameters: values };
    const headers = recipient === undefined ? undefined : { "holdfast-recipient": recipient };
    const sent = { ...SCAN, body, headers, signal };
    const { columns, rows, truncated } = (await this.send<Result>("POST", `/v1/tenants/${segment(tenant)}/sql`, sent))
      .body;
    if (truncated) throw new RangeError(`the result is cut after ${rows.length} rows: narrow the query, or add LIMIT`);
    const repeated = columns.find(({ name }, at) => columns.findIndex((other) => other.name === name) < at);
    if (repeated) throw new RangeError(`several columns are named "${repeated.name}": give each its own name with AS`);
    const cell = (kind: string, value: unknown) => (this.#kinds.typed ? read(kind, value) : value);
    return rows.map(
      (row) => Object.fromEntries(columns.map(({ name, kind }, at) => [name, cell(kind, row[at])])) as Row,
    );
  }

  /** Sends a request to a route of the API, with the types of its document, and returns the body of the response. */
  async request<M extends Method, P extends Path<M>>(
    method: M,
    route: P,
    ...[given]: Rest<Input<M, P> & Options>
  ): Promise<Output<M, P>> {
    const { path, ...sent } = (given ?? {}) as Sent & { path?: Record<string, unknown> };
    const filled = route.replace(/{(\w+)}/g, (_, name) => segment(path?.[name]));
    return (await this.send<Output<M, P>>(method, filled, sent)).body;
  }

  /** Sends a request to any path. A body becomes JSON, unless it is an `ArrayBuffer`. */
  async send<Body = unknown>(method: string, path: string, sent: Sent = {}): Promise<Answer<Body>> {
    only(sent, "query", "body", "headers", "timeoutMs", "attemptMs", "signal", "node", "check", "ahead");
    // Before anything waits, because the caller may change its values afterwards.
    const request = this.#prepare(method, path, sent);
    if (sent.check) await sent.check();
    if (this.#ahead.size > 0 && !isRead(request)) await Promise.allSettled(this.#ahead);
    const delivery = new Delivery(this.#route, request).run();
    if (sent.ahead) this.#ahead.add(delivery);
    const answer = await delivery.finally(() => this.#ahead.delete(delivery));
    const token = answer.headers.get("holdfast-session");
    if (token) this.seen = advance(this.seen, token);
    if (answer.status >= 400) throw new HoldfastError(answer.status, answer.body);
    if (answer.status === 202) warnIfUnconfirmed(answer.body ?? {});
    return answer as Answer<Body>;
  }

  #prepare(method: string, path: string, { query = {}, body, ...options }: Sent): Outgoing {
    const given = Object.entries(query).filter(([, value]) => value !== undefined && value !== null);
    const search = new URLSearchParams(
      given.map(([name, value]) => [name, value instanceof Date ? value.toISOString() : String(value)]),
    ).toString();
    const headers = new Headers(options.headers);
    const rounds = this.#rounds;
    const content = body === undefined || body instanceof ArrayBuffer ? body : json(body, this.#kinds.typed, rounds);
    const request = { ...options, method, path: search ? `${path}?${search}` : path, headers, body: content, rounds };
    const defaults = {
      authorization: this.token && `Bearer ${this.token.trim()}`,
      "holdfast-session": this.seen,
      "content-type": typeof content === "string" && "application/json",
      [IDEMPOTENCY_KEY]: takesKey(request) && newKey(),
    };
    for (const [name, value] of Object.entries(defaults)) if (value && !headers.has(name)) headers.set(name, value);
    return request;
  }
}

/** The change has happened: after an error, a program would repeat it. */
function warnIfUnconfirmed({
  durable,
  fields,
  name,
  pending_regions,
}: Partial<Schema<"TableView"> & { durable: string }>) {
  if (durable === "locally") console.warn("no other region has confirmed a write: it would be lost with its region");
  if (fields && pending_regions?.length)
    console.warn(`the change of the table ${name} does not hold yet in ${pending_regions.join(", ")}`);
}

/**
 * Connects as Node's environment says. `HOLDFAST_API` has the addresses of nodes, with commas inside a region and spaces
 * between regions; `HOLDFAST_TOKEN` is as for the command line. `HOLDFAST_DISCOVER=no` keeps to these addresses,
 * and `HOLDFAST_LARGE_INTEGERS` is the default of `largeIntegers`.
 */
export function connect(settings: Partial<Settings> = {}): Cluster {
  const { env = {} } = (globalThis as { process?: { env?: Record<string, string | undefined> } }).process ?? {};
  const regions =
    only(settings, ...Object.keys(settings)).regions ??
    env.HOLDFAST_API?.match(/\S+/g)?.map((region) => region.split(","));
  if (!regions) {
    throw new TypeError("HOLDFAST_API is not set: set it to node addresses, such as https://eu-1.example.com:8443");
  }
  const largeIntegers = (env.HOLDFAST_LARGE_INTEGERS || undefined) as Settings["largeIntegers"];
  const usual = { token: env.HOLDFAST_TOKEN, discover: env.HOLDFAST_DISCOVER !== "no", largeIntegers };
  return new Cluster({ ...usual, ...settings, regions });
}
