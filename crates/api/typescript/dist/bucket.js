// A bucket of recordings: its changes, and the bytes of a recording. Uploads use a client of S3.
import { FOLLOW, follow, positionOf, WAIT_SECONDS } from "./feed.js";
import { only, segment } from "./values.js";
/** A bucket. Methods throw `HoldfastError` if a request is refused. */
export class Bucket {
    path;
    #cluster;
    constructor(cluster, tenant, name) {
        this.#cluster = cluster;
        this.path = `/v1/tenants/${segment(tenant)}/buckets/${segment(name)}`;
    }
    /** Returns the bytes of a recording: of this version, or of the current one. */
    async read(name, options = {}) {
        let { version, signal } = only(options, "version", "signal");
        let all;
        for (let offset = 0; !all || offset < all.length;) {
            const sent = { query: { name, version, offset: offset || undefined }, signal };
            const piece = await this.#cluster.send("GET", `${this.path}/recording/content`, sent);
            const text = atob(piece.body.content);
            all ??= new Uint8Array(piece.body.size);
            for (let at = 0; at < text.length; at++)
                all[offset++] = text.charCodeAt(at);
            version = piece.body.id;
        }
        return all;
    }
    /** Returns the present position for `follow`. Take it before you list recordings, so that nothing is missed. */
    async position(options = {}) {
        return this.#position(only(options, "signal"));
    }
    /** Yields the changes after a position, or from this call on, as a table's `follow` does. */
    follow(position, options = {}) {
        if (typeof (position ?? "") !== "string")
            throw new TypeError("`position` must be a text: give options after it");
        const { signal, onPosition } = only(options, "onPosition", "signal");
        const sent = { ...FOLLOW, query: { wait: WAIT_SECONDS }, signal };
        return follow(position ?? this.#position({ signal, ahead: true }), (headers) => this.#cluster.send("GET", `${this.path}/changes`, { ...sent, headers }), onPosition);
    }
    async #position(sent) {
        return positionOf(await this.#cluster.send("GET", `${this.path}/changes`, { ...sent, query: { now: true } }));
    }
}
