// The order in which nodes are asked: the one that responded last first, and the nearest region again after a while.

import type { Schema } from "./routes.js";

/** The time after which the nearest region is tried again. */
const HOME_MS = 30_000;
/** The time for which a node that has responded is taken to run. */
const ALIVE_MS = 1_000;

export interface Region {
  urls: string[];
  /** The name, once the cluster has told it. */
  name?: string;
  /** Whether the last list has none of its nodes. */
  hasLeft?: boolean;
}

export class Nodes {
  /** The epoch of the last list. */
  epoch = 0;
  /** Whether `epoch` is lower than the one before. Its node lags or was restored, so its list only adds nodes. */
  #hasGoneBack = false;
  readonly #regions: Region[];
  /** The addresses that any list has had. */
  readonly #named = new Set<string>();
  /** The leaders that have failed while another node responded. This client may have no route to them. */
  readonly #avoided = new Set<string>();
  readonly #heardMs = new Map<string, number>();
  #first?: { region: Region; sinceMs: number };

  constructor(regions: readonly (readonly string[])[]) {
    this.#regions = regions.map((urls) => ({ urls: urls.map((url) => url.replace(/\/+$/, "")) }));
  }

  get count(): number {
    return this.#regions.reduce((sum, { urls }) => sum + urls.length, 0);
  }

  /** Yields each node once, also those that are learnt meanwhile. */
  *walk(first?: string): Generator<[Region, string]> {
    if (this.#first && performance.now() - this.#first.sinceMs > HOME_MS) this.#first = undefined;
    const rank = (region: Region) => (region.hasLeft ? 2 : Number(region !== this.#first?.region));
    for (const asked = new Set<string>(); ; ) {
      const regions = [...this.#regions].sort((one, other) => rank(one) - rank(other));
      const all = regions.flatMap((region) => region.urls.map((url): [Region, string] => [region, url]));
      const left = all.filter(([, url]) => !asked.has(url));
      const next = left.find(([, url]) => url === first) ?? left[0];
      if (!next) return;
      asked.add(next[1]);
      yield next;
    }
  }

  /** Begins the next request with the node that has responded, or with the leader that it has named. */
  prefer(region: Region, url: string, leader = "", asked: readonly string[] = []) {
    if (asked.includes(leader)) this.#avoided.add(leader);
    this.#avoided.delete(url);
    const first = region.urls.includes(leader) && !this.#avoided.has(leader) ? leader : url;
    region.urls.sort((one, other) => Number(one !== first) - Number(other !== first));
    if (region !== this.#first?.region) this.#first = { region, sinceMs: performance.now() };
  }

  note(url: string, hasResponded: boolean) {
    if (hasResponded) this.#heardMs.set(url, performance.now());
    else this.#heardMs.delete(url);
  }

  isAlive(url: string): boolean {
    return performance.now() - (this.#heardMs.get(url) ?? -Infinity) < ALIVE_MS;
  }

  /** Takes the list that a node of `from` has sent. An address that no list has had stays: it may be a load balancer. */
  learn(from: Region, list: Schema<"NodeList">) {
    const names = new Map(
      list.nodes.flatMap(({ url, region }) => (url?.startsWith("https://") ? [[url, region]] : [])),
    );
    from.name ??= list.region;
    if (names.size === 0) return;
    if (list.epoch !== this.epoch) this.#hasGoneBack = list.epoch < this.epoch;
    this.epoch = list.epoch;
    for (const [url, name] of names) {
      this.#named.add(url);
      const holder = this.#regions.find(({ urls }) => urls.includes(url));
      const named = this.#regions.find((region) => region.name === name);
      if (holder) holder.name ??= name;
      else if (named) named.urls.push(url);
      else this.#regions.push({ urls: [url], name });
    }
    for (const region of this.#regions) {
      region.hasLeft = region.name !== undefined && ![...names.values()].includes(region.name);
      // A write whose outcome is unknown can only be repeated in its region, so that keeps its nodes.
      if (region.hasLeft || this.#hasGoneBack) continue;
      region.urls = region.urls.filter((url) => names.has(url) || !this.#named.has(url));
    }
  }
}
