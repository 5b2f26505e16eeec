// The tables and records of one's own tenant. The API leaves out what the caller may not see.

import { api, body, type Schema } from "../../api/client";
import { useSession } from "../../api/session";
import { text } from "../../lib/format";
import { useLoad } from "../../lib/load";
import { go, here, link, type Params } from "../../lib/route";
import { Form, Input, Submit } from "../../ui/form";
import { Card, Empty, Facts, Heading, Loaded, Table, Tabs } from "../../ui/parts";
import { Time } from "../../ui/time";
import { TableConflicts } from "./conflicts";
import { RecordPage } from "./record";

const PAGE_RECORDS = 50;
/** The length of a value in the list. The record's page has all of it. */
const VALUE_MAX = 60;

type TableView = Schema<"TableView">;

export function Data({ params }: { params: Params }) {
  const { tenant, may } = useSession();
  const load = useLoad(() => body(api.GET("/v1/tenants/{tenant}/tables", { params: { path: { tenant } } })), []);
  return (
    <Loaded load={load}>
      {({ tables }) => {
        const table = tables.find(({ name }) => name === (params.table ?? name));
        if (table && params.key)
          return <RecordPage table={table} tables={tables} recordKey={params.key} older={params.older} />;
        const tabs = Object.fromEntries(tables.map(({ name }) => [name, name]));
        return (
          <>
            <Heading title={`Data of ${tenant}`}>
              <Tabs label="Tables" tabs={tabs} current={table?.name ?? ""} to={(table) => link("data", { table })} />
            </Heading>
            {table ? (
              <div class="with-side">
                {may("record.read") ? (
                  <Records table={table} params={params} />
                ) : (
                  <Empty>Your roles do not include records.</Empty>
                )}
                <div class="stack">
                  {may("record.read") && <TableConflicts table={table.name} />}
                  <Definition table={table} />
                </div>
              </div>
            ) : (
              <Empty>There is no such table.</Empty>
            )}
          </>
        );
      }}
    </Loaded>
  );
}

const shortened = (value: string) => (value.length > VALUE_MAX ? `${value.slice(0, VALUE_MAX)}…` : value);

function Records({ table, params: { prefix, filter, after } }: { table: TableView; params: Params }) {
  const path = { tenant: useSession().tenant, table: table.name };
  // Values come as text, because JavaScript rounds integers beyond 2^53.
  const query = { prefix, filter, page_token: after, limit: PAGE_RECORDS, values: "text" } as const;
  const load = useLoad(
    () => body(api.GET("/v1/tenants/{tenant}/tables/{table}/records", { params: { path, query } })),
    [path, query],
  );
  const names = table.fields.map(({ name }) => name);
  const indexed = table.indexes[0]?.fields[0];
  return (
    <Card title="Records">
      <Form class="filters" run={(values) => go(link("data", { table: table.name, ...values }))}>
        <Input label="Key prefix" name="prefix" initial={prefix} data-search />
        {indexed && (
          <Input
            label="Or indexed fields"
            name="filter"
            class="mono"
            initial={filter}
            placeholder={`${indexed} = "…"`}
            size={30}
          />
        )}
        <Submit>Find</Submit>
      </Form>
      <Loaded load={load}>
        {({ records, next_page_token }) => (
          <>
            <Table class="nowrap" columns={["Key", ...names, "Changed"]}>
              {records.map(({ key, fields, updated_ms }) => (
                <tr key={key}>
                  <th scope="row">
                    <a href={link("data", { table: table.name, key })} data-row>
                      {key}
                    </a>
                  </th>
                  {names.map((name) => (
                    <td key={name}>{shortened(text(fields[name]))}</td>
                  ))}
                  <td class="muted">
                    <Time ms={updated_ms} />
                  </td>
                </tr>
              ))}
            </Table>
            {!records.length && <Empty>No record matches.</Empty>}
            {next_page_token && <a href={here({ after: next_page_token })}>Next page</a>}
          </>
        )}
      </Loaded>
    </Card>
  );
}

function Definition({ table }: { table: TableView }) {
  const fields = table.fields.map(({ name, kind, merge = "lww" }) => [
    name,
    merge === "lww" ? kind : `${kind}, ${merge}`,
  ]);
  return (
    <Card title="Fields">
      <Facts of={Object.fromEntries(fields)} />
      {table.indexes.map(({ fields, unique, ready }) => (
        <p key={fields.join()} class="muted">
          {unique ? "Unique index" : "Index"} on {fields.join(", ")}
          {!ready && " (being built)"}
        </p>
      ))}
    </Card>
  );
}
