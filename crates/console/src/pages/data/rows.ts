// The rows of a file to import, and the records that they give. A row is read as meant, or refused with its line.

import { count, text } from "../../lib/format";
import { asError } from "../../lib/load";
import {
  type Cell,
  FLOAT,
  folded,
  isHeader,
  NO_VALUE,
  needsQuotes,
  parseCsv,
  SHORTENED,
  unguarded,
  unguardedOnce,
} from "./csv";
import { excerpt, type Field, isObject, type Notation, parseJson, parseValue, TYPED } from "./values";

/** The size of a file that the page reads. The command line takes any. */
const FILE_BYTES_MAX = 5_000_000;
const COLUMNS_MAX = 512;

export const DELIMITERS = { ",": "comma", ";": "semicolon", "\t": "tab" };

/** The targets of a column that are no fields. No field can have these names. */
export const [KEY, SKIP] = ["(key)", "(skip)"];

export interface Fault {
  line: number;
  reason: string;
}

type Value = (Cell & { isMeant: boolean }) | { json: unknown };

export interface Source {
  isJson: boolean;
  columns: string[];
  rows: { line: number; values: (Value | undefined)[] }[];
  faults: Fault[];
  /** The first lines of rows in which a cell has line breaks. A quote too many would look the same. */
  joined: number[];
}

/** The choices for a row whose key has a record already. */
export const EXISTING = {
  merge: "merge: change the fields that have a value",
  clear: "merge, and clear the fields of empty cells",
  replace: "replace: clear all fields that a row lacks",
  refuse: "leave the row out",
};
export type Existing = keyof typeof EXISTING;

export interface Options extends Notation {
  existing: Existing;
  /** A field's name, `KEY` or `SKIP` for each column. */
  targets: string[];
  unguards: boolean;
  /** Whether the file is an export of the second or third release. */
  isOldExport?: boolean;
}

export interface Entry {
  line: number;
  key?: string;
  fields: Record<string, unknown>;
}

export async function readText(file: Blob): Promise<string> {
  if (file.size > FILE_BYTES_MAX) throw new Error("the file is larger than 5 MB");
  const bytes = await file.arrayBuffer();
  try {
    const content = new TextDecoder("utf-8", { fatal: true }).decode(bytes);
    if (!content.includes("\0")) return content;
  } catch {
    // The reason follows.
  }
  throw new Error("the file is not text in UTF-8");
}

/** Returns the delimiter that the first line has most often. The page shows it, and lets the user change it. */
export function likelyDelimiter(content: string): string {
  const head =
    content
      .trimStart()
      .split(/[\r\n]/, 1)[0]
      ?.replace(/"[^"]*"/g, "") ?? "";
  return Object.keys(DELIMITERS).reduce((best, one) => (head.split(one).length > head.split(best).length ? one : best));
}

export function readSource(content: string, delimiter: string): Source {
  if (/^\s*\[\s*\{/.test(content)) throw new Error("the file is a list in JSON, not an object on each line");
  const source = /^\s*\{/.test(content) ? readJsonLines(content) : readCsv(content, delimiter);
  if (source.columns.length > COLUMNS_MAX) throw new Error(`the file has more than ${COLUMNS_MAX} columns`);
  if (!source.rows.length && !source.faults.length) throw new Error("the file has no rows");
  return source;
}

function readCsv(content: string, delimiter: string): Source {
  const [head, ...rows] = parseCsv(content, delimiter);
  const columns = head?.cells.map(({ text }) => text.trim()) ?? [];
  const source: Source = { isJson: false, columns, rows: [], faults: [], joined: [] };
  // In a file that quotes everything, `""` says no more than an empty cell.
  const hasQuotes = head?.cells.map(({ text, isQuoted }) => isQuoted && !needsQuotes(text)) ?? [];
  const quotesAll = hasQuotes.includes(true) && head?.cells.every(({ text, isQuoted }) => isQuoted || !text);
  for (const { line, lastLine, cells } of rows) {
    const [texts, isVerbatim] = [cells.map(({ text }) => text), !quotesAll && !!cells[0]?.isQuoted];
    if (!isVerbatim && isHeader(columns, texts)) {
      if (texts.map(folded).join() === columns.map(folded).join()) continue;
      throw new Error(`line ${line} is a header with other columns than the first: split the file there`);
    }
    if (lastLine > line) source.joined.push(line);
    if (cells.length === columns.length) {
      const values = cells.map((cell, index) => {
        // A comma needs its quotes anyway, so only those of the key can say that the cell is meant.
        const isMeant = cell.isQuoted && !quotesAll && (!cell.text.includes(",") || (isVerbatim && index > 0));
        if (cell.text || isMeant) return { ...cell, isMeant };
        // An export puts quotes around the name of a column whose empty cells are nulls.
        return !quotesAll && hasQuotes[index] && /^[a-z][\w-]*$/.test(columns[index] ?? "")
          ? { json: null }
          : undefined;
      });
      source.rows.push({ line, values });
    } else {
      source.faults.push({
        line,
        reason: `the row has ${count(cells.length, "cell")}, and the first has ${columns.length}`,
      });
    }
  }
  return source;
}

function readJsonLines(content: string): Source {
  const source: Source = { isJson: true, columns: [], rows: [], faults: [], joined: [] };
  for (const [index, json] of content.split("\n").entries()) {
    if (!json.trim() || source.columns.length > COLUMNS_MAX) continue;
    try {
      const object = parseJson(json);
      if (!isObject(object)) throw new Error("the line is no object");
      const values: Value[] = [];
      for (const [name, json] of Object.entries(object)) {
        if (!source.columns.includes(name)) source.columns.push(name);
        values[source.columns.indexOf(name)] = { json };
      }
      source.rows.push({ line: index + 1, values });
    } catch (error) {
      source.faults.push({ line: index + 1, reason: asError(error).message });
    }
  }
  return source;
}

/** Returns the first line that means something else if the file is an export of the second or third release. */
export function ambiguousLine({ columns, rows }: Source): number | undefined {
  const isDamaged = (text: string) =>
    SHORTENED.test(text) || NO_VALUE.test(text) || (FLOAT.test(text) && /\d{3}/.test(text));
  const differs = (value?: Value) =>
    value &&
    "text" in value &&
    (unguarded(value.text) !== unguardedOnce(value.text) || (!value.isMeant && isDamaged(value.text)));
  // Later exports put quotes around the key of such a row.
  const isVerbatim = ([key]: (Value | undefined)[]) => key && "text" in key && key.isQuoted && !needsQuotes(key.text);
  if (!/^_?key$/.test(columns[0] ?? "")) return undefined;
  return rows.find(({ values }) => !isVerbatim(values) && values.some(differs))?.line;
}

/** Converts all rows. Of two with the same key, the first counts. */
export function convert(source: Source, fields: Field[], options: Options): { entries: Entry[]; faults: Fault[] } {
  const [entries, faults] = [[] as Entry[], [...source.faults]];
  const kinds = new Map(fields.map(({ name, kind }) => [name, kind]));
  const lines = new Map<string | undefined, number>();
  for (const { line, values } of source.rows) {
    const entry: Entry = { line, fields: {} };
    let column = "";
    try {
      for (const [index, target] of options.targets.entries()) {
        const [value, kind] = [values[index], kinds.get(target)];
        column = `${source.columns[index]}: `;
        if (target === KEY) entry.key = keyOf(value, options);
        else if (kind && value) entry.fields[target] = read(value, kind, options);
      }
      column = "";
      const isEmpty = Object.values(entry.fields).every((value) => value === undefined);
      if (options.existing === "clear" ? !source.isJson : options.existing === "replace" && isEmpty)
        for (const target of options.targets) if (kinds.has(target)) entry.fields[target] ??= null;
      if (lines.has(entry.key)) throw new Error(`line ${lines.get(entry.key)} has the same key`);
      if (entry.key) lines.set(entry.key, line);
      entries.push(entry);
    } catch (error) {
      faults.push({ line, reason: column + asError(error).message });
    }
  }
  return { entries, faults: faults.sort((one, other) => one.line - other.line) };
}

function keyOf(value: Value | undefined, options: Options): string {
  if (value && "json" in value && Number.isSafeInteger(value.json)) return String(value.json);
  const key = value && read(value, "text", options);
  if (typeof key !== "string" || !key) throw new Error("the key is empty");
  if (value && "text" in value && !value.isQuoted && key !== key.trim())
    throw new Error("the key has spaces around it");
  return key;
}

function read(value: Value, kind: Field["kind"], options: Options): unknown {
  if ("json" in value) {
    const { json } = value;
    if (json === null) return null;
    if (typeof json === "string") return parseValue(kind, json, options);
    if (kind === "text" || kind === "bytes") throw new Error(`${excerpt(text(json))} is no string`);
    return parseValue(kind, text(json), TYPED);
  }
  if (kind !== "text") return value.text ? parseValue(kind, value.text, options) : undefined;
  if (options.isOldExport) return options.unguards ? unguardedOnce(value.text) : value.text;
  if (!value.isMeant) {
    if (SHORTENED.test(value.text)) throw new Error(`a spreadsheet has shortened ${value.text}`);
    if (NO_VALUE.test(value.text)) throw new Error(`${value.text} stands for an error or a missing value`);
    if (FLOAT.test(value.text) && /\d{3}/.test(value.text))
      throw new Error(`${value.text} looks like a text that became a number`);
  }
  return options.unguards ? unguarded(value.text) : value.text;
}
