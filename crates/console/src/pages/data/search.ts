// The filter and order of a list, from a search and from the columns that were clicked.

import type { Params } from "../../lib/route";
import { type Field, keyColumn, type TableView } from "./values";

/** Returns whether an index begins with this column, in either direction. */
const leads = ({ indexes }: TableView, column: string) =>
  indexes.some(({ fields }) => fields[0]?.replace(/ desc$/, "") === column);

/** Returns where a search can look. The first is the default: a field with an index for searching, or the key. */
export function places(table: TableView): string[] {
  const names = table.fields.filter(({ kind }) => kind === "text" || kind === "list").map(({ name }) => name);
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

export function selection(table: TableView, { q, in: place = places(table)[0], filter }: Params) {
  const field = table.fields.find(({ name }) => name === place);
  if (!q || !field) return { prefix: q, filter };
  const search = condition(table, field, q);
  return { filter: filter ? `${search} AND (${filter})` : search };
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
