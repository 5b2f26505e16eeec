// Queries in SQL over the tables of one's own tenant.

import { api, body, type Schema } from "../../api/client";
import { useSession } from "../../api/session";
import { count, number } from "../../lib/format";
import { useLoad } from "../../lib/load";
import { go, here, link, type Params } from "../../lib/route";
import { showDialog } from "../../ui/dialog";
import { Button, Form, Select, Submit, Textarea } from "../../ui/form";
import { Card, Empty, Facts, Heading, Loaded, Table } from "../../ui/parts";
import { ExportOptions, exportHeader, Sheet } from "../data/export";
import { useTables } from "../data/requests";
import { display, isNumeric, keyColumn, type TableView } from "../data/values";
import { Chart } from "./chart";
import { examples } from "./examples";

/** The rows of a result that are in the page. The plot and an export have all. */
const ROWS_SHOWN = 500;

function run(tenant: string, sql: string, signal: AbortSignal, header = {}) {
  const params = { path: { tenant }, query: { values: "text" }, header } as const;
  return body(api.POST("/v1/tenants/{tenant}/sql", { params, body: { sql }, signal }));
}

export function Sql({ params }: { params: Params }) {
  const { tenant } = useSession();
  const list = useTables();
  const { q } = params;
  const load = useLoad(async (signal) => (q ? run(tenant, q, signal) : null), [q]);
  return (
    <Loaded load={list}>
      {({ tables }) => {
        const table = tables.find(({ name }) => name === params.table) ?? tables[0];
        const initial = q ?? (table && Object.values(examples(table)).at(-1));
        return (
          <>
            <Heading title={`SQL over ${tenant}`} />
            <div class="with-side narrow">
              <div class="stack">
                <Card title="Query">
                  <Form run={(values) => (values.q === q ? load.reload() : go(here(values)))}>
                    <Textarea
                      label="One SELECT; Ctrl+Enter runs it"
                      name="q"
                      class="mono"
                      rows={6}
                      initial={initial}
                      spellcheck={false}
                      required
                      data-search
                    />
                    <div class="row">
                      <Submit>Run</Submit>
                      {table && <Examples table={table} />}
                    </div>
                  </Form>
                </Card>
                {q && <Loaded load={load}>{(result) => result && <Result sql={q} result={result} />}</Loaded>}
              </div>
              {table ? <Columns tables={tables} table={table} /> : <Empty>There is no table yet.</Empty>}
            </div>
          </>
        );
      }}
    </Loaded>
  );
}

const Examples = ({ table }: { table: TableView }) => (
  <nav class="row saved" aria-label="Examples">
    {Object.entries(examples(table)).map(([title, q]) => (
      <a key={title} href={link("sql", { table: table.name, q })}>
        {title}
      </a>
    ))}
  </nav>
);

const Columns = ({ tables, table }: { tables: TableView[]; table: TableView }) => (
  <Card title="Columns">
    <Select
      label="Table"
      name="table"
      options={Object.fromEntries(tables.map(({ name }) => [name, name]))}
      initial={table.name}
      onChange={(name) => go(here({ table: name }))}
    />
    <Facts
      of={Object.fromEntries([[keyColumn(table), "text"], ...table.fields.map(({ name, kind }) => [name, kind])])}
    />
  </Card>
);

const showExportDialog = (tenant: string, sql: string) =>
  showDialog({
    title: "Export the result",
    content: (
      <>
        <p>The query runs again, as an export.</p>
        <ExportOptions />
      </>
    ),
    submit: "Download",
    async run(values, signal) {
      const { columns, rows, truncated } = await run(tenant, sql, signal, exportHeader(values));
      if (truncated) throw new Error("the result is too large to be complete: narrow the query, or export the table");
      const sheet = new Sheet(values.format, columns);
      for (const row of rows) sheet.add(row);
      sheet.save("result");
    },
  });

function Result({ sql, result }: { sql: string; result: Schema<"SqlResult"> }) {
  const { tenant } = useSession();
  const { columns, rows, truncated } = result;
  const heads = columns.map(({ name, kind }, index) => (
    <div key={index} class={isNumeric(kind) ? "number" : undefined}>
      {name}
    </div>
  ));
  return (
    <>
      {truncated && (
        <p class="notice">The result is too large: its rows after the first {number(rows.length)} are missing.</p>
      )}
      {result.dialect === "legacy" && <p class="muted">The query was read in the legacy dialect.</p>}
      <Chart result={result} />
      <Card
        title={count(rows.length, "row")}
        tools={<Button onClick={() => showExportDialog(tenant, sql)}>Export</Button>}
      >
        <Table class="result" columns={heads}>
          {rows.slice(0, ROWS_SHOWN).map((row, index) => (
            <tr key={index}>
              {columns.map(({ kind }, at) => (
                <td key={at} class={isNumeric(kind) ? "number" : undefined}>
                  {row[at] === null ? <i class="muted">null</i> : display(kind, row[at])}
                </td>
              ))}
            </tr>
          ))}
        </Table>
        {rows.length > ROWS_SHOWN && <p class="muted">These are the first {ROWS_SHOWN}; an export has all.</p>}
      </Card>
    </>
  );
}
