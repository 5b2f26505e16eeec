// A bucket of recordings: its changes, and the bytes of a recording. Uploads use a client of S3.

import { FOLLOW, follow, positionOf, WAIT_SECONDS } from "./feed.js";
import type { Schema } from "./routes.js";
import type { Abortable, Sender, Sent } from "./table.js";
import { only, segment } from "./values.js";

/** A change of a bucket. A later `follow` from its `position` has all changes after it, and may repeat some. */
export type RecordingChange = Schema<"RecordingChange"> & { position: string };

/** A bucket. Methods throw `HoldfastError` if a request is refused. */
export class Bucket {
  readonly path: string;
  readonly #cluster: Sender;

  constructor(cluster: Sender, tenant: string, name: string) {
    this.#cluster = cluster;
    this.path = `/v1/tenants/${segment(tenant)}/buckets/${segment(name)}`;
  }

  /** Returns the bytes of a recording: of this version, or of the current one. */
  async read(name: string, options: Abortable & { version?: string } = {}): Promise<Uint8Array> {
    let { version, signal } = only(options, "version", "signal");
    let all: Uint8Array | undefined;
    for (let offset = 0; !all || offset < all.length; ) {
      const sent = { query: { name, version, offset: offset || undefined }, signal };
      const piece = await this.#cluster.send<Schema<"RecordingContent">>("GET", `${this.path}/recording/content`, sent);
      const text = atob(piece.body.content);
      all ??= new Uint8Array(piece.body.size);
      for (let at = 0; at < text.length; at++) all[offset++] = text.charCodeAt(at);
      version = piece.body.id;
    }
    return all;
  }

  /** Returns the present position for `follow`. Take it before you list recordings, so that nothing is missed. */
  async position(options: Abortable = {}): Promise<string> {
    return this.#position(only(options, "signal"));
  }

  /** Yields the changes after a position, or from this call on, as a table's `follow` does. */
  follow(
    position?: string,
    options: Abortable & { onPosition?: (position: string) => unknown } = {},
  ): AsyncGenerator<RecordingChange, never> {
    if (typeof (position ?? "") !== "string") throw new TypeError("`position` must be a text: give options after it");
    const { signal, onPosition } = only(options, "onPosition", "signal");
    const sent = { ...FOLLOW, query: { wait: WAIT_SECONDS }, signal };
    return follow(
      position ?? this.#position({ signal, ahead: true }),
      (headers) =>
        this.#cluster.send<Schema<"RecordingChangeList">>("GET", `${this.path}/changes`, { ...sent, headers }),
      onPosition,
    );
  }

  async #position(sent: Sent): Promise<string> {
    return positionOf(await this.#cluster.send("GET", `${this.path}/changes`, { ...sent, query: { now: true } }));
  }
}
