// Searches that no index serves: for a part of a phone number, and for the beginning of a key within some days.
// SQL finds the keys, and a lookup reads the records.

import { api, body, type Schema } from "../../api/client";
import type { Params } from "../../lib/route";
import { phonePattern } from "./phone";
import { TABLE, type TablePath } from "./requests";
import { dayBounds, searchable, selection } from "./search";
import { keyColumn, type TableView } from "./values";

const quoted = (name: string) => `"${name}"`;

/** Returns the query for the keys, or nothing if a list does the search. SQL cannot take a filter. */
export function scanQuery(table: TableView, params: Params): Schema<"SqlQuery"> | undefined {
  const pattern = phonePattern(params.q ?? "");
  const fields = searchable(table).filter(({ name, references }) => (params.in ? name === params.in : !references));
  const isNumber = pattern && fields.length > 0;
  const bounds = dayBounds(table, params);
  if (params.filter || !(isNumber || (bounds.length && selection(table, params).prefix))) return undefined;
  const key = quoted(keyColumn(table));
  const parameters: unknown[] = [];
  const parameter = (value: unknown) => `$${parameters.push(value)}`;
  const expression = isNumber && parameter(pattern);
  const places = expression ? fields.map(({ name }) => `${quoted(name)}::text ~ ${expression}`) : [];
  if (!isNumber || !params.in) places.push(`starts_with(${key}, ${parameter(params.q)})`);
  const days = bounds.map(({ name, is, value }) => ` AND ${quoted(name)} ${is} ${parameter(value)}`);
  const [, fold = "", column, desc] = params.order?.match(/^(?:(fold)\()?([\w-]+)\)?( desc)?$/) ?? [];
  const order = column ? `${fold}(${quoted(column)}) ${desc ? "DESC NULLS LAST" : "NULLS FIRST"}, ${key}` : key;
  const where = `(${places.join(" OR ")})${days.join("")}`;
  return { sql: `SELECT ${key} FROM ${quoted(table.name)} WHERE ${where} ORDER BY ${order}`, parameters };
}

/** Returns a page of the matches. Its token is the number of those before it. */
export async function scanPage(path: TablePath, query: Schema<"SqlQuery">, limit: number, after?: string) {
  const offset = Number(after) || 0;
  const sql = `${query.sql} LIMIT ${limit + 1} OFFSET ${offset}`;
  const { rows } = await body(api.POST("/v1/tenants/{tenant}/sql", { params: { path }, body: { ...query, sql } }));
  const keys = rows.slice(0, limit).map(([key]) => String(key));
  if (!keys.length) return { records: [] };
  const params = { path, query: { values: "text" } } as const;
  const { records } = await body(api.POST(`${TABLE}/lookup`, { params, body: { keys } }));
  return { records, next_page_token: rows.length > limit ? String(offset + limit) : null };
}
