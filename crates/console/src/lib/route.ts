// The page and its parameters. They are in the URL's fragment, so every view can be linked and no proxy logs them.

import { Store } from "./store";

export type Params = Record<string, string | undefined>;
type NewParams = Record<string, string | number | null | undefined>;

function current() {
  const [page = "", ...query] = location.hash.slice("#/".length).split("?");
  const params: Params = Object.fromEntries(new URLSearchParams(query.join("?")));
  return { page, params };
}

export const route = new Store(current());
addEventListener("hashchange", () => route.set(current()));

/** Returns the URL of a page, without empty parameters. */
export function link(page: string, params: NewParams = {}): string {
  const given = Object.entries(params).filter(([, value]) => value != null && value !== "");
  const query = new URLSearchParams(given.map(([name, value]) => [name, String(value)]));
  return given.length ? `#/${page}?${query}` : `#/${page}`;
}

/** Returns the URL of the current page with some parameters changed. */
export const here = (changes: NewParams) => link(route.value.page, { ...route.value.params, ...changes });

export function go(url: string) {
  location.hash = url;
  // The browser's event comes later, and the next key press must already meet the new page.
  route.set(current());
}
