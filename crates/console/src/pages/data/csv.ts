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

/** The beginnings that make a spreadsheet take a cell for a formula, also behind apostrophes. */
const FORMULA = /^'*[=+\-@\t\r]/;
/** A long number as a spreadsheet shortens it. */
export const SHORTENED = /^\s*-?\d([.,]\d+)?E\+\d+\s*$/;

export const guarded = (text: string) => (FORMULA.test(text) ? `'${text}` : text);

export const unguarded = (text: string) => (text.startsWith("'") && FORMULA.test(text) ? text.slice(1) : text);

export const needsQuotes = (text: string) => /^$|[",;\t\n\r]|^\s|\s$/.test(text) || SHORTENED.test(text);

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
