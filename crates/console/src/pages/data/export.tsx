// Files of records and of query results. A file is saved only once it is complete.

import { api, body } from "../../api/client";
import { count, text } from "../../lib/format";
import type { Params } from "../../lib/route";
import { showDialog } from "../../ui/dialog";
import { saveFile } from "../../ui/file";
import { Input, Select } from "../../ui/form";
import { toast } from "../../ui/toast";
import { guarded, isHeader, needsQuotes, quoted, SHORTENED, unguarded, unguardedOnce } from "./csv";
import { TABLE } from "./requests";
import { fieldOf, isNested, keyColumn, mayBeRounded, type TableView } from "./values";

/** The characters of an export that the page holds in memory. A larger one is refused. */
const SIZE_MAX = 100_000_000;
/** Keys that `holdfast records import` takes for the sum below a table, unless they have quotes. */
const TOTALS = /^(totals?|grand total|sum|summe|gesamt)$/i;

interface Column {
  name: string;
  kind: string;
  merge?: string;
  required?: boolean;
  default?: unknown;
}

/** Quotes make an import write the empty cells of a column as nulls, where the field would get its default. */
const heading = (column: Column) =>
  column.default != null && !column.required && column.merge !== "counter"
    ? quoted(column.name)
    : cell(column.name, "text");

/** Collects rows as CSV or as JSON lines. */
export class Sheet {
  private readonly lines: string[] = [];
  private size = 0;

  constructor(
    private readonly format: string | undefined,
    private readonly columns: Column[],
  ) {
    const names = columns.map(({ name }) => name);
    if (format === "csv") this.lines.push(`${columns.map(heading).join()}\n`);
    else if (new Set(names).size < names.length) throw new Error("two columns have the same name: rename one with AS");
  }

  /** An `undefined` value is an absent field. */
  add(values: unknown[]) {
    const rounded = this.columns.find(({ kind }, index) => isNested(kind) && mayBeRounded(values[index]));
    if (rounded) throw new Error(`a browser would round a number in ${rounded.name}: use holdfast records export`);
    const line = this.format === "csv" ? this.csv(values) : this.json(values);
    this.size += line.length;
    if (this.size > SIZE_MAX) throw new Error("this is more than 100 MB: use holdfast records export");
    this.lines.push(`${line}\n`);
  }

  // Both forms keep `holdfast records import` from joining accents with their letters.
  private csv(values: unknown[]): string {
    const [first = "", ...rest] = this.columns.map(({ kind }, index) => cell(values[index], kind));
    const [names, cells] = [this.columns.map(({ name }) => name), [first, ...rest]];
    const isChanged = (one: string) => one !== one.normalize() || SHORTENED.test(one.slice(1, -1));
    // Earlier releases wrote such a cell for another text, but without these quotes.
    const isAmbiguous = (one: string) => unguarded(one) !== unguardedOnce(one);
    const guardedTexts = values.flatMap((value) => (typeof value === "string" ? guarded(value) : []));
    const isDelicate =
      TOTALS.test(first) || isHeader(names, cells) || cells.some(isChanged) || guardedTexts.some(isAmbiguous);
    return [isDelicate && !first.startsWith('"') ? quoted(first) : first, ...rest].join();
  }

  private json(values: unknown[]): string {
    const line = JSON.stringify(Object.fromEntries(this.columns.map(({ name }, index) => [name, values[index]])));
    const escaped = (unit: string) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`;
    return line === line.normalize() ? line : line.replace(/[\x80-\uffff]/g, escaped);
  }

  save(name: string) {
    saveFile(`${name}.${this.format}`, new Blob(this.lines));
  }
}

function cell(value: unknown, kind: string): string {
  if (value == null) return "";
  // Base64 may begin with a plus too, but is not guarded by the command line, and cannot call a function.
  let plain = kind === "text" ? guarded(text(value)) : text(value);
  // An escape keeps the value for every reader of JSON, and an apostrophe would not.
  if (isNested(kind) && guarded(plain) !== plain) plain = plain.replaceAll(";", "\\u003b");
  return needsQuotes(plain, kind) ? quoted(plain) : plain;
}

export const ExportOptions = () => (
  <>
    <Select label="Format" name="format" options={{ csv: "CSV", ndjson: "JSON lines" }} />
    <Input label="Recipient" name="recipient" placeholder="if the tenant's agreement needs one" />
    <p class="muted">In CSV, a text that a spreadsheet would run as a formula gets an apostrophe in front.</p>
  </>
);

/** Returns the header that makes a read an export, to which the rules about recipients apply. */
export const exportHeader = ({ recipient = "-" }: Params) => ({ "Holdfast-Recipient": recipient });

export const showExportDialog = (tenant: string, table: TableView, initial?: string, search?: string) =>
  showDialog({
    title: `Export ${table.name}`,
    content: (
      <>
        <p>The file has the records as they are at one moment.</p>
        {search && <p class="notice">The search for {search} does not apply to an export.</p>}
        <Input label="Filter" name="filter" class="mono" initial={initial} placeholder="all records" />
        <ExportOptions />
      </>
    ),
    submit: "Download",
    async run(values, signal) {
      const sheet = new Sheet(values.format, [{ name: keyColumn(table), kind: "text" }, ...table.fields]);
      const [path, header] = [{ tenant, table: table.name }, exportHeader(values)];
      let total = 0;
      let page_token: string | undefined;
      const release = () => {
        const query = { filter: values.filter, page_token, end: true };
        if (page_token) api.GET(`${TABLE}/export`, { params: { path, query } }).catch(() => {});
      };
      signal.addEventListener("abort", release);
      do {
        const query = { filter: values.filter, values: "text", page_token } as const;
        const page = await body(api.GET(`${TABLE}/export`, { params: { path, query, header }, signal }));
        for (const { key, fields } of page.records) {
          const isKnown = (name: string) => table.fields.some((field) => field.name === name);
          if (!Object.keys(fields).every(isKnown)) throw new Error("the table has other fields now: reload the page");
          sheet.add([key, ...table.fields.map(({ name }) => fieldOf(fields, name))]);
        }
        total += page.records.length;
        page_token = page.next_page_token ?? undefined;
      } while (page_token);
      sheet.save(table.name);
      toast(`Exported ${count(total, "record")}`);
    },
  });
