// The filter and order of a list, from a search and from the columns that were clicked.

import type { Params } from "../../lib/route";
import { type Field, keyColumn, type TableView } from "./values";

/** Returns whether an index begins with this column, in either direction. */
const leads = ({ indexes }: TableView, column: string) =>
  indexes.some(({ fields }) => fields[0]?.replace(/ desc$/, "") === column);

export const searchable = ({ fields }: TableView) => fields.filter(({ kind }) => kind === "text" || kind === "list");

/** Returns the field by which days are chosen: the first time or date with an index, or else the first. */
export function dayField(table: TableView): Field | undefined {
  const fields = table.fields.filter(({ kind }) => kind === "time" || kind === "date");
  return fields.find(({ name }) => leads(table, name)) ?? fields[0];
}

/** Returns the comparisons for the chosen days, both included. */
export function dayBounds(table: TableView, { from, to }: Params) {
  const field = dayField(table);
  const bound = (is: string, day: string | undefined, clock: string) =>
    field && day ? [{ name: field.name, is, value: field.kind === "time" ? `${day}T${clock}Z` : day }] : [];
  return [...bound(">=", from, "00:00:00"), ...bound("<=", to, "23:59:59.999")];
}

/** Returns where a search can look. The first is the default: a field with an index for searching, or the key. */
export function places(table: TableView): string[] {
  const names = searchable(table).map(({ name }) => name);
  const indexed = ["words", "fold"].flatMap((form) => names.filter((name) => leads(table, `${form}(${name})`)));
  return [...new Set([...indexed.slice(0, 1), keyColumn(table), ...names])];
}

function condition(table: TableView, { name, kind }: Field, words: string): string {
  const [exact, prefix] = [JSON.stringify(words), JSON.stringify(`${words}*`)];
  if (kind === "list") return `${name}:${exact}`;
  if (!leads(table, `words(${name})`)) {
    if (leads(table, `fold(${name})`)) return `fold(${name}) = ${prefix}`;
    if (leads(table, name)) return `${name} = ${prefix}`;
  }
  return `words(${name}):${exact}`;
}

export function selection(table: TableView, params: Params) {
  const { q, in: place = places(table)[0], filter } = params;
  const field = table.fields.find(({ name }) => name === place);
  const parts = dayBounds(table, params).map(({ name, is, value }) => `${name} ${is} ${JSON.stringify(value)}`);
  if (q && field) parts.unshift(condition(table, field, q));
  if (filter) parts.push(parts.length ? `(${filter})` : filter);
  return { prefix: field ? undefined : q, filter: parts.join(" AND ") || undefined };
}

/** Returns the column that sorts by a field. Texts ignore case and accents, unless only a plain index has them. */
export function sortColumn(table: TableView, { name, kind }: Field): string {
  const has = (column: string) =>
    table.indexes.some(({ fields }) => fields.some((one) => one.replace(/ desc$/, "") === column));
  return kind === "text" && (has(`fold(${name})`) || !has(name)) ? `fold(${name})` : name;
}

/** Returns the indexes that a refusal names, each as its columns. */
export function namedIndexes(error?: Error): string[][] | undefined {
  const list = error?.message.match(/^(?:filter|order): no index serves this.*\{"add_indexes":(\[.+\])\}/)?.[1];
  return list ? JSON.parse(list) : undefined;
}
