// The list of a table's records: searched, sorted, counted and selected.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { api, body, isProblem, type Schema } from "../../api/client";
import { useSession } from "../../api/session";
import { count, text } from "../../lib/format";
import { type Load, useLoad } from "../../lib/load";
import { go, here, link, type Params } from "../../lib/route";
import { Button, Check, Form, Input, Select, Submit } from "../../ui/form";
import { Card, Empty, Loaded, Reloading, Scroller } from "../../ui/parts";
import { Time } from "../../ui/time";
import { showCreateDialog, showDeleteDialog, showEditDialog } from "./editor";
import { showExportDialog } from "./export";
import { DIGITS_MIN, phonePattern } from "./phone";
import { TABLE, type TablePath } from "./requests";
import { scanPage, scanQuery } from "./scan";
import { dayField, namedIndexes, places, selection, sortColumn } from "./search";
import { display, excerpt, fieldOf, isNested, isNumeric, keyColumn, type TableView } from "./values";

const PAGE_RECORDS = 50;
/** The members of a list that a cell shows. It counts the others. */
const MEMBERS_SHOWN = 3;

interface Props {
  table: TableView;
  params: Params;
  /** Loads the table's description again. */
  changed: () => void;
}

export function Records({ table, params, changed }: Props) {
  const { tenant, may } = useSession();
  const path = { tenant, table: table.name };
  const { prefix, filter } = selection(table, params);
  const { order, after } = params;
  // Values come as text, because JavaScript rounds integers beyond 2^53.
  const query = { prefix, filter, order, page_token: after, limit: PAGE_RECORDS, values: "text" } as const;
  const scan = scanQuery(table, params);
  const load = useLoad<Schema<"RecordList">>(
    () =>
      scan ? scanPage(path, scan, PAGE_RECORDS, after) : body(api.GET(`${TABLE}/records`, { params: { path, query } })),
    [path, query, scan, table.version],
  );
  // Counts know neither prefix nor scan, and would fail for the same reason as the list.
  const counts = !prefix && !scan && !load.error;
  const total = useLoad(
    async () => (counts ? body(api.GET(`${TABLE}/count`, { params: { path, query: { filter } } })) : null),
    [path, filter, counts],
  );
  function reload() {
    load.reload();
    total.reload();
  }
  const tools = (
    <span class="row">
      <span class="muted">{total.data && count(total.data.count, "record")}</span>
      <Button onClick={reload}>Reload</Button>
      <Button
        onClick={() =>
          scan
            ? showExportDialog(tenant, table, selection(table, { ...params, q: undefined }).filter, params.q)
            : showExportDialog(tenant, table, filter, prefix)
        }
      >
        Export
      </Button>
      {may("record.write") && (
        <>
          <a class="button" href={link("data", { table: table.name, view: "import" })}>
            Import
          </a>
          <Button class="primary" onClick={() => showCreateDialog(tenant, table, (key) => go(recordLink(table, key)))}>
            New record
          </Button>
        </>
      )}
    </span>
  );
  const indexes = namedIndexes(load.error);
  return (
    <Card title="Records" tools={tools}>
      <Search table={table} params={params} />
      {params.filter && phonePattern(params.q ?? "") && (
        <p class="muted">Together with a filter, a number is found only as it is stored.</p>
      )}
      {load.data?.records.length === 0 && params.q?.match(/^\d+$/) && params.q.length < DIGITS_MIN && (
        <p class="muted">A part of a telephone number needs at least {DIGITS_MIN} digits.</p>
      )}
      {indexes ? (
        <IndexOffer path={path} indexes={indexes} added={changed} />
      ) : isWholeTable(load) ? (
        <p class="notice">
          Your processing agreement allows further pages only of a search. Search, choose days or filter; or use Export
          with a registered recipient.
        </p>
      ) : isBuilding(load) ? (
        <Reloading reload={load.reload}>The index is being built…</Reloading>
      ) : (
        <Loaded load={load}>
          {({ records }) => <Rows table={table} records={records} order={order} reload={reload} />}
        </Loaded>
      )}
      <Pager params={params} page={load.data} hasFailed={Boolean(load.error)} />
    </Card>
  );
}

const recordLink = (table: TableView, key: string) => link("data", { table: table.name, key });

const isBuilding = ({ error }: Load<unknown>) => isProblem(error, "conflict") && error?.message.includes("being built");

const isWholeTable = ({ error }: Load<unknown>) =>
  isProblem(error, "not-instructed") && error?.message.includes("more than one page");

/** Lists all records again after the cross in a search input has emptied it. */
function findIfCleared({ currentTarget }: JSX.TargetedEvent<HTMLInputElement>) {
  if (!currentTarget.value) currentTarget.form?.requestSubmit();
}

function Search({ table, params }: { table: TableView; params: Params }) {
  const example = table.fields.find(({ name }) => table.indexes.some(({ fields }) => fields[0] === name));
  const hint = example && (example.kind === "time" ? '>= "2026-12-18T00:00:00Z"' : '= "…"');
  const names = places(table);
  const options = { "": `${names[0]} or number`, ...Object.fromEntries(names.map((name) => [name, name])) };
  const day = dayField(table)?.name;
  function find(values: Params) {
    // A range of keys cannot be sorted by a field.
    const order = selection(table, values).prefix && !scanQuery(table, values) ? null : params.order;
    go(here({ ...values, table: table.name, order, after: null }));
  }
  return (
    <Form class="filters" run={find}>
      <Input label="Search" name="q" type="search" initial={params.q} onSearch={findIfCleared} data-search />
      <Select label="In" name="in" options={options} initial={params.in} />
      {day && <Input label={`First day (${day})`} name="from" type="date" initial={params.from} />}
      {day && <Input label="Last day" name="to" type="date" initial={params.to} />}
      <Input
        label="Filter"
        name="filter"
        class="mono"
        initial={params.filter}
        placeholder={example && `${example.name} ${hint}`}
        size={44}
      />
      <Submit>Find</Submit>
    </Form>
  );
}

function IndexOffer({ path, indexes, added }: { path: TablePath; indexes: string[][]; added: () => void }) {
  const add = () => api.PATCH(TABLE, { params: { path }, body: { add_indexes: indexes } }).then(added);
  return (
    <div class="notice row" role="alert">
      <span>
        This list needs an index on <code>{indexes.map((columns) => columns.join(", ")).join(" and one on ")}</code>.
      </span>
      {useSession().may("table.manage") ? (
        <Button onClick={add}>Add the index</Button>
      ) : (
        <span>An administrator of the tenant can add it. SQL and exports need none.</span>
      )}
    </div>
  );
}

function Pager({ params, page, hasFailed }: { params: Params; page?: Schema<"RecordList">; hasFailed: boolean }) {
  const next = page?.next_page_token;
  return (
    <>
      {page?.records.length === 0 && <Empty>{next ? "No record matches so far." : "No record matches."}</Empty>}
      <div class="row">
        {hasFailed && params.order && <a href={here({ order: null, after: null })}>List without this order</a>}
        {params.after && <a href={here({ after: null })}>First page</a>}
        {next && <a href={here({ after: next })}>Next page</a>}
      </div>
    </>
  );
}

/** The head of a column. Each click leads from ascending to descending, and then to no order. */
function Sorter({ label, column, order, class: look }: Record<"label" | "column", string> & Params) {
  const direction = order === column ? "ascending" : order === `${column} desc` ? "descending" : undefined;
  const next = direction ? (direction === "ascending" ? `${column} desc` : null) : column;
  return (
    <th scope="col" aria-sort={direction} class={look}>
      <a href={here({ order: next, after: null })}>{label}</a>
    </th>
  );
}

function Value({ kind, value }: { kind: string; value: unknown }) {
  if (!Array.isArray(value) || !value.length) return <>{excerpt(display(kind, value))}</>;
  return (
    <>
      {value.slice(0, MEMBERS_SHOWN).map((member, index) => (
        <span key={index} class="member">
          {excerpt(text(member) || JSON.stringify(member))}
        </span>
      ))}
      {value.length > MEMBERS_SHOWN && <span class="muted">and {value.length - MEMBERS_SHOWN} more</span>}
    </>
  );
}

function Rows(props: { table: TableView; records: Schema<"RecordView">[]; order?: string; reload: () => void }) {
  const { table, records, order, reload } = props;
  const { tenant, may } = useSession();
  const [keys, setKeys] = useState<string[]>([]);
  const selected = records.filter(({ key }) => keys.includes(key));
  const select = (key: string, on: boolean) => setKeys(on ? [...keys, key] : keys.filter((other) => other !== key));
  const look = (kind: string) => (isNumeric(kind) ? "number" : undefined);
  return (
    <>
      <Scroller>
        <table class="nowrap records">
          <thead>
            <tr>
              {may("record.delete") && (
                <td>
                  <Check
                    label="Select all"
                    isBare
                    checked={selected.length > 0 && selected.length === records.length}
                    onChange={(on) => setKeys(on ? records.map(({ key }) => key) : [])}
                  />
                </td>
              )}
              <Sorter label="Key" column={keyColumn(table)} order={order} />
              {table.fields.map((field) =>
                isNested(field.kind) ? (
                  <th key={field.name} scope="col">
                    {field.name}
                  </th>
                ) : (
                  <Sorter
                    key={field.name}
                    label={field.name}
                    column={sortColumn(table, field)}
                    order={order}
                    class={look(field.kind)}
                  />
                ),
              )}
              <th scope="col">Changed</th>
              {may("record.write") && <td />}
            </tr>
          </thead>
          <tbody>
            {records.map((record) => (
              <tr key={record.key}>
                {may("record.delete") && (
                  <td>
                    <Check
                      label={`Select ${record.key}`}
                      isBare
                      checked={keys.includes(record.key)}
                      onChange={(on) => select(record.key, on)}
                    />
                  </td>
                )}
                <th scope="row">
                  <a href={recordLink(table, record.key)} data-row>
                    {excerpt(record.key)}
                  </a>
                </th>
                {table.fields.map(({ name, kind }) => (
                  <td key={name} class={look(kind)}>
                    <Value kind={kind} value={fieldOf(record.fields, name)} />
                  </td>
                ))}
                <td class="muted">
                  <Time ms={record.updated_ms} />
                </td>
                {may("record.write") && (
                  <td>
                    <Button
                      class="quiet"
                      label={`Edit ${record.key}`}
                      onClick={() => showEditDialog(tenant, table, record, reload)}
                    >
                      Edit
                    </Button>
                  </td>
                )}
              </tr>
            ))}
          </tbody>
        </table>
      </Scroller>
      {selected.length > 0 && (
        <div class="row selection">
          <Button onClick={() => showDeleteDialog({ tenant, table: table.name }, selected, reload)}>
            Delete {selected.length} selected
          </Button>
        </div>
      )}
    </>
  );
}
