// CSV as in RFC 4180, with the conventions of `holdfast records`: `""` is an empty text, and an empty cell no value.

export interface Cell {
  text: string;
  isQuoted: boolean;
}

export interface CsvRow {
  line: number;
  /** The line on which the row ends, which is later if a cell has line breaks. */
  lastLine: number;
  cells: Cell[];
}

// The rules of `sheets::cell`, whose `guarded.json` tests both.
const FORMULA = /(?=['\-=+@＝＋－＠])(?<=(?:^|[;\t\r\n])[\p{White_Space}"]*)'*[-=+@＝＋－＠]/gu;
const CONSTANT = /^\s*="((?:[^"]|"")*)"\s*$/;
/** A long number as a spreadsheet shortens it. */
export const SHORTENED = /^\s*-?\d([.,]\d+)?E\+(0?[6-9]|[1-9]\d+)\s*$/i;
/** A whole number as pandas writes it if another one is missing. */
export const FLOAT = /^\s*-?(0|[1-9]\d*)\.0\s*$/;
/** The errors of spreadsheets, and the missing values of pandas. */
export const NO_VALUE =
  /^\s*(#(N\/A|NV|NAME\?|(VALUE|REF|DIV\/0|NUM|NULL|ERROR|WERT|BEZUG|ZAHL)!)|nan|NaN|NaT|<NA>|#{5,}|Err:5\d\d)\s*$/;
/** A fraction that looks like thousands. */
const ROUND = /^-?[1-9]\d{0,2}\.\d\d0$/;

export const guarded = (text: string) => text.replace(FORMULA, "'$&").replace(/^'*[\t\r]/, "'$&");

export const unguarded = (text: string) =>
  CONSTANT.exec(text)?.[1]?.replaceAll('""', '"') ??
  text.replace(/^'(?='*[\t\r])/, "").replace(FORMULA, (found) => found.replace("'", ""));

/** The same for an export of the second or third release, which guarded only the beginning of a text. */
export const unguardedOnce = (text: string) => text.replace(/^'(?='*[-=+@\t\r])/, "");

/** Whether CSV needs quotes around a cell, or an import needs them to take it as it is. */
export const needsQuotes = (text: string, kind = "text") =>
  /^$|[",;\t\n\r]|^\s|\s$/.test(text) ||
  (kind === "text"
    ? [SHORTENED, FLOAT, NO_VALUE].some((form) => form.test(text))
    : kind === "decimal" && ROUND.test(text));

/** Whether a row has the names of a header, as in files that were joined. One of three or more may be missing. */
export function isHeader(names: string[], cells: string[]): boolean {
  const found = new Set(cells.map(folded));
  const [hasFirst = false, ...others] = names.filter(Boolean).map((name) => found.has(folded(name)));
  return hasFirst && others.filter((has) => !has).length <= (others.length > 1 ? 1 : 0);
}

export const folded = (name: string) => name.replaceAll('"', "").trim().toLowerCase();

export const quoted = (text: string) => `"${text.replaceAll('"', '""')}"`;

/** Returns the rows that are not empty lines. After a stray quote no row is certain, so the whole file is refused. */
export function parseCsv(content: string, delimiter: string): CsvRow[] {
  const cell = new RegExp(`(?:"([^"]*(?:""[^"]*)*)"|([^"${delimiter}\\r\\n]*))(${delimiter}|\\r\\n?|\\n|$)`, "y");
  const rows: CsvRow[] = [];
  let row: CsvRow = { line: 1, lastLine: 1, cells: [] };
  for (;;) {
    const match = cell.exec(content);
    if (!match) throw new Error(`line ${row.lastLine} has a quote that does not enclose a whole cell`);
    const [, inQuotes, plain = "", end] = match;
    row.cells.push({ text: inQuotes?.replaceAll('""', '"') ?? plain, isQuoted: inQuotes !== undefined });
    row.lastLine += inQuotes?.match(/\r\n?|\n/g)?.length ?? 0;
    if (end === delimiter) continue;
    if (row.cells.length > 1 || inQuotes !== undefined || plain) rows.push(row);
    if (!end) return rows;
    row = { line: row.lastLine + 1, lastLine: row.lastLine + 1, cells: [] };
  }
}
