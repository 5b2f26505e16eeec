// Entries of the tenant's registers.

import { api, body, type Schema } from "./client";

/** Returns the entries of a kind that are not closed, as far as the session may read them. */
export async function entriesOf(kind: string, page_token?: string): Promise<Schema<"RegisterEntryView">[]> {
  const page = await body(api.GET("/v1/registers/{kind}", { params: { path: { kind }, query: { page_token } } }));
  return page.next_page_token ? [...page.entries, ...(await entriesOf(kind, page.next_page_token))] : page.entries;
}
