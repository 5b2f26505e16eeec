// Access to a cluster: sessions, tables, transactions, SQL, and requests to any route.
import { Delivery } from "./delivery.js";
import { HoldfastError } from "./errors.js";
import { Nodes } from "./nodes.js";
import { IDEMPOTENCY_KEY, isRead, newKey, takesKey } from "./request.js";
import { SCAN, Table } from "./table.js";
import { json, segment } from "./values.js";
export class Cluster {
    token;
    /** The position of this client. Every response is at least as new, in every region. */
    seen;
    #route;
    constructor({ regions, token, timeoutMs = 10_000, discover = true, patient = true, fetch: send }) {
        const wrong = regions.flat().find((url) => !url.startsWith("https://") && url !== globalThis.location?.origin);
        if (wrong !== undefined) {
            throw new TypeError(`${wrong}: HTTPS is required: use an address such as https://eu-1.example.com:8443`);
        }
        this.token = token;
        this.#route = {
            nodes: new Nodes(regions),
            fetch: send ?? ((...all) => fetch(...all)),
            discover,
            patient,
            timeoutMs,
        };
    }
    /** Returns a client for a task that runs beside this one: the position that it reaches is its own. */
    copy() {
        const other = new Cluster({ regions: [], token: this.token });
        other.seen = this.seen;
        other.#route = this.#route;
        return other;
    }
    /** Begins a session. `code` is the one-time code, if the user has a second factor. */
    async login(login, password, code) {
        this.token = undefined;
        this.seen = undefined;
        this.token = (await this.request("POST", "/v1/sessions", { body: { login, password, totp: code } })).token;
    }
    /** Returns a tenant's table. `F` is the type of its fields. */
    table(tenant, name) {
        return new Table(this, tenant, name);
    }
    tables(tenant) {
        return this.request("GET", "/v1/tenants/{tenant}/tables", { path: { tenant } });
    }
    /** Creates a table. Refused with the kind `conflict` if it exists. */
    async createTable(tenant, table) {
        await this.request("POST", "/v1/tenants/{tenant}/tables", { path: { tenant }, body: table });
        return this.table(tenant, table.name);
    }
    /** Carries out all operations or none, and returns the result of each. */
    async transact(tenant, operations) {
        const given = { path: { tenant }, body: { operations } };
        return (await this.request("POST", "/v1/tenants/{tenant}/transactions", given)).results;
    }
    /**
     * Runs a `SELECT` over a tenant's tables, and returns its rows by column name.
     * Throws `RangeError` if they are too many, or if two columns have the same name.
     */
    async sql(tenant, sql, options) {
        const sent = { ...SCAN, body: { sql, time_zone: options?.timeZone } };
        const { columns, rows, truncated } = (await this.send("POST", `/v1/tenants/${segment(tenant)}/sql`, sent))
            .body;
        if (truncated)
            throw new RangeError(`the result is cut after ${rows.length} rows: narrow the query, or add LIMIT`);
        const repeated = columns.find(({ name }, at) => columns.findIndex((other) => other.name === name) < at);
        if (repeated)
            throw new RangeError(`several columns are named "${repeated.name}": give each its own name with AS`);
        return rows.map((row) => Object.fromEntries(columns.map(({ name }, at) => [name, row[at]])));
    }
    /** Sends a request to a route of the API, with the types of its document, and returns the body of the response. */
    async request(method, route, ...[given]) {
        const { path, ...sent } = (given ?? {});
        const filled = route.replace(/{(\w+)}/g, (_, name) => segment(String(path?.[name] ?? "")));
        return (await this.send(method, filled, sent)).body;
    }
    /** Sends a request to any path. A body becomes JSON, unless it is an `ArrayBuffer`. */
    async send(method, path, sent = {}) {
        const request = this.#prepare(method, path, sent);
        const answer = await new Delivery(this.#route, request).run();
        // A read that began at an earlier position, as those of a follower do, must not take this client back.
        if (!isRead(request) || !this.seen || this.seen === request.headers.get("holdfast-session")) {
            this.seen = answer.headers.get("holdfast-session") ?? this.seen;
        }
        if (answer.status >= 400)
            throw new HoldfastError(answer.status, answer.body);
        return answer;
    }
    #prepare(method, path, { query = {}, body, ...options }) {
        const given = Object.entries(query).filter(([, value]) => value !== undefined && value !== null);
        const search = new URLSearchParams(given.map(([name, value]) => [name, String(value)])).toString();
        const headers = new Headers(options.headers);
        const content = body === undefined || body instanceof ArrayBuffer ? body : json(body);
        const request = { ...options, method, path: search ? `${path}?${search}` : path, headers, body: content };
        const defaults = {
            authorization: this.token && `Bearer ${this.token.trim()}`,
            "holdfast-session": this.seen,
            "content-type": typeof content === "string" && "application/json",
            [IDEMPOTENCY_KEY]: takesKey(request) && newKey(),
        };
        for (const [name, value] of Object.entries(defaults))
            if (value && !headers.has(name))
                headers.set(name, value);
        return request;
    }
}
/**
 * Connects as Node's environment says. `HOLDFAST_API` has the addresses of nodes, with commas inside a region and spaces
 * between regions; `HOLDFAST_TOKEN` is as for the command line. `HOLDFAST_DISCOVER=no` keeps to these addresses.
 */
export function connect(settings = {}) {
    const { env = {} } = globalThis.process ?? {};
    const regions = settings.regions ?? env.HOLDFAST_API?.match(/\S+/g)?.map((region) => region.split(","));
    if (!regions) {
        throw new TypeError("HOLDFAST_API is not set: set it to node addresses, such as https://eu-1.example.com:8443");
    }
    return new Cluster({ token: env.HOLDFAST_TOKEN, discover: env.HOLDFAST_DISCOVER !== "no", ...settings, regions });
}
