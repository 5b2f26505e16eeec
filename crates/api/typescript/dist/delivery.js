// The course of a request: to one node after the other until one responds, and never twice if that could do harm.
import { HoldfastError, OutcomeUnknownError, UnavailableError } from "./errors.js";
import { attempt, IDEMPOTENCY_KEY, inquiry, isRead } from "./request.js";
/** The pause after all nodes were tried. The next ones are twice as long each, up to the limit. */
const PAUSE_MS = 50;
const PAUSE_MS_MAX = 800;
/** The shortest time limit of an attempt. */
const ATTEMPT_MS_MIN = 500;
/** The time limit of the client's own requests. */
const ASIDE_MS = 2_000;
/** The time that a node may need to refuse a write, because it first looks for the region that can carry it out. */
const REFUSAL_MS = 3_000;
/** Statuses after which another node, or the same one a moment later, may do better. */
const PASSING = [425, 429, 500, 502, 503, 504];
/** Statuses of a proxy that has lost the response. */
const LOST = [500, 502, 504];
const kindOf = ({ status, body }) => new HoldfastError(status, body).kind;
function mayBeDone(result) {
    if ("why" in result)
        return result.isSent;
    const kind = kindOf(result);
    return kind ? kind === "timeout" || kind === "internal" : LOST.includes(result.status);
}
export class Delivery {
    #route;
    #request;
    #untilMs;
    /** The region that may have carried the write out. Another one may not know of it yet. */
    #tiedTo;
    #refusal;
    /** The refusal of a region that does not have the tenant. It is the result only if no other node has responded. */
    #elsewhere;
    #why = "no node was tried";
    constructor(route, request) {
        this.#route = route;
        this.#request = request;
        this.#untilMs = performance.now() + (request.timeoutMs ?? route.timeoutMs);
    }
    get #leftMs() {
        return this.#untilMs - performance.now();
    }
    async run() {
        let behindUntilMs = Infinity;
        for (let pauseMs = PAUSE_MS;; pauseMs = Math.min(2 * pauseMs, PAUSE_MS_MAX)) {
            const answer = await this.#round();
            if (answer)
                return answer;
            // A follower waits long for a node, but not for changes that are lost with their region.
            const isBehind = this.#refusal?.status === 425;
            behindUntilMs = isBehind ? Math.min(behindUntilMs, performance.now() + this.#route.timeoutMs) : Infinity;
            if (!this.#route.patient || this.#leftMs <= pauseMs || performance.now() > behindUntilMs)
                break;
            await new Promise((resume) => setTimeout(resume, pauseMs));
        }
        if (this.#tiedTo)
            throw this.#unknown();
        const refusal = this.#refusal ?? this.#elsewhere;
        if (!refusal)
            throw new UnavailableError(this.#why);
        return refusal;
    }
    async #round() {
        const { nodes } = this.#route;
        const isWrite = !isRead(this.#request);
        const asked = [];
        for (const [region, url] of nodes.walk(this.#request.node)) {
            asked.push(url);
            if (this.#leftMs <= 0)
                break;
            // Nothing was changed. After an attempt that ends too early, nobody could say so.
            if (isWrite && this.#refusal && !this.#tiedTo && this.#leftMs < REFUSAL_MS)
                return this.#refusal;
            if (this.#tiedTo && this.#tiedTo !== region) {
                if (!(await this.#hasWrite(url)))
                    continue;
                this.#tiedTo = region;
            }
            if (isWrite && !(await this.#runs(url)))
                continue;
            const result = await this.#attempt(url, this.#request, this.#shareMs());
            if ("status" in result && (await this.#discover(region, url, result))) {
                this.#elsewhere = result;
            }
            else if ("status" in result && !PASSING.includes(result.status)) {
                nodes.prefer(region, url, (this.#route.discover && result.headers.get("holdfast-leader")) || "", asked);
                return result;
            }
            else {
                this.#note(region, url, result);
            }
        }
        return undefined;
    }
    #note(region, url, result) {
        if ("status" in result)
            this.#refusal = result;
        this.#why = "why" in result ? result.why : `${url}: ${new HoldfastError(result.status, result.body).message}`;
        if (isRead(this.#request) || !mayBeDone(result))
            return;
        if (!this.#request.headers.has(IDEMPOTENCY_KEY))
            throw this.#unknown();
        this.#tiedTo = region;
    }
    #unknown() {
        const last = this.#refusal;
        return new OutcomeUnknownError(this.#why, last && new HoldfastError(last.status, last.body));
    }
    /** Returns the time limit of an attempt: if it may be repeated, another node could respond in the rest. */
    #shareMs() {
        const { attemptMs, headers } = this.#request;
        const leftMs = Math.max(this.#leftMs, ATTEMPT_MS_MIN);
        if (attemptMs !== undefined)
            return Math.min(attemptMs, leftMs);
        if (this.#route.nodes.count === 1)
            return leftMs;
        if (isRead(this.#request))
            return Math.max(leftMs / 2, ATTEMPT_MS_MIN);
        return headers.has(IDEMPOTENCY_KEY) ? Math.max(leftMs / 2, Math.min(leftMs, REFUSAL_MS)) : leftMs;
    }
    async #attempt(url, request, limitMs) {
        const result = await attempt(this.#route.fetch, url, request, limitMs);
        this.#route.nodes.note(url, "status" in result);
        return result;
    }
    #listNodes(url) {
        const headers = new Headers({ authorization: this.#request.headers.get("authorization") ?? "" });
        return this.#attempt(url, { method: "GET", path: "/v1/nodes", headers, signal: this.#request.signal }, ASIDE_MS);
    }
    /** Returns whether a write can go to this node. `fetch` rarely tells whether a failed request was sent. */
    async #runs(url) {
        const { nodes } = this.#route;
        if (nodes.count === 1 || nodes.isAlive(url) || !this.#request.headers.has("authorization"))
            return true;
        const result = await this.#listNodes(url);
        if ("why" in result)
            this.#why = result.why;
        return "status" in result && (kindOf(result) !== "" || !LOST.includes(result.status));
    }
    /** Returns whether the write has replicated to the region of this node, which then carries it out no second time. */
    async #hasWrite(url) {
        const request = inquiry(this.#request);
        const result = request && (await this.#attempt(url, request, ASIDE_MS));
        return result !== undefined && "status" in result && result.headers.has("idempotency-replayed");
    }
    /**
     * Asks for the nodes if a response shows another topology, or may mean that the tenant is not in this region.
     * Returns whether it does mean that.
     */
    async #discover(region, url, answer) {
        const { nodes, discover } = this.#route;
        const epoch = answer.headers.get("holdfast-topology");
        if (!discover || !epoch || answer.status === 401 || !this.#request.headers.has("authorization"))
            return false;
        // The known list may be that of another tenant's session, and the header may be older than the refusal.
        const isForbidden = answer.status === 403 && kindOf(answer) === "forbidden";
        if (!isForbidden && Number(epoch) === nodes.epoch)
            return false;
        const result = await this.#listNodes(url);
        const list = "status" in result && result.status === 200 && result.body;
        if (!list || !Array.isArray(list.nodes))
            return false;
        nodes.learn(region, list);
        return isForbidden && list.nodes.length > 0 && list.nodes.every((node) => node.region !== list.region);
    }
}
