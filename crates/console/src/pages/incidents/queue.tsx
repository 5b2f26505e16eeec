// The queue of incidents. Actions apply to the selected rows, or else to the row that last had the focus.

import { useState } from "preact/hooks";
import { api, body } from "../../api/client";
import { useSession } from "../../api/session";
import { count, number } from "../../lib/format";
import { useKeys } from "../../lib/keys";
import { useLoad } from "../../lib/load";
import { go, here, type Params } from "../../lib/route";
import { Check, Filter, Form, Input, oneOf } from "../../ui/form";
import { Badge, Empty, Heading, Loaded, Note, Table } from "../../ui/parts";
import { Actions, SEVERITIES } from "./actions";
import { useLive } from "./live";
import { Cells, COLUMNS, idsOf, type Row } from "./row";

const SORTS = ["priority", "risk", "severity", "due", "updated", "newest"] as const;

function queryOf({ status = "open", owner, ...params }: Params, login: string) {
  return {
    status: status === "all" ? undefined : status,
    assignee: owner === "me" ? login : owner === "nobody" ? "" : undefined,
    severity: oneOf(SEVERITIES, params.severity),
    text: params.text,
    alike: params.similar !== "separate",
    sort: oneOf(SORTS, params.sort) ?? "priority",
    limit: 200,
    page_token: params.after,
  };
}

export function Queue({ params }: { params: Params }) {
  const query = queryOf(params, useSession().login);
  const load = useLive(() => body(api.GET("/v1/incidents", { params: { query } })), [query]);
  return (
    <>
      <Heading title="Incidents">
        {load.data && <Counts rows={load.data.incidents} />}
        <OnCall />
      </Heading>
      <Form class="filters" run={(values) => go(here({ ...values, after: null }))}>
        <Input
          label="Search"
          name="text"
          initial={params.text}
          placeholder="title, comment, user:ann, address:10.0.0.9"
          data-search
        />
        <Filter
          label="Status"
          name="status"
          initial={params.status}
          options={["open", "new", "in_progress", "on_hold", "resolved", "closed", "all"]}
        />
        <Filter label="Minimum severity" name="severity" initial={params.severity} options={["any", ...SEVERITIES]} />
        <Filter label="Owner" name="owner" initial={params.owner} options={["anybody", "me", "nobody"]} />
        <Filter label="Similar" name="similar" initial={params.similar} options={["grouped", "separate"]} />
        <Filter label="Order" name="sort" initial={params.sort} options={SORTS} />
      </Form>
      <Loaded load={load}>
        {({ incidents, total, next_page_token, note }) => (
          <>
            <Note text={note} />
            {incidents.length ? <Rows rows={incidents} reload={load.reload} /> : <Empty>No incident matches.</Empty>}
            {next_page_token && <a href={here({ after: next_page_token })}>Next page of {count(total, "row")}</a>}
          </>
        )}
      </Loaded>
    </>
  );
}

function Counts({ rows }: { rows: Row[] }) {
  const of = (test: (row: Row) => boolean) => rows.filter(test).flatMap(idsOf).length;
  const [critical, fresh] = [of((row) => row.severity === "critical"), of((row) => row.status === "new")];
  return (
    <span class="row grow" role="status">
      <span class="muted">{number(of(() => true))} shown</span>
      {critical > 0 && <Badge tone="critical">{critical} critical</Badge>}
      {fresh > 0 && <Badge tone="new">{fresh} new</Badge>}
    </span>
  );
}

function OnCall() {
  const { data } = useLoad(() => body(api.GET("/v1/escalation/on-call")), [], 300_000);
  const people = data?.schedules.map(({ schedule, login }) => `${login ?? "nobody"} (${schedule})`).join(", ");
  return people ? <span class="muted">On call: {people}</span> : null;
}

function Rows({ rows, reload }: { rows: Row[]; reload: () => void }) {
  // Ids and not rows, so that an incident that joins a group afterwards is not acted on unseen.
  const [selection, setSelection] = useState<string[]>([]);
  const [focused, setFocused] = useState("");
  const all = rows.flatMap(idsOf);
  const selected = all.filter((id) => selection.includes(id));
  const current = rows.find((row) => row.id === focused);
  const ids = selected.length || !current ? selected : idsOf(current);
  const isSelected = (row: Row) => idsOf(row).some((id) => selection.includes(id));
  const toggle = (row: Row) =>
    setSelection(isSelected(row) ? selected.filter((id) => !idsOf(row).includes(id)) : [...selected, ...idsOf(row)]);
  const toggleAll = () => setSelection(selected.length === all.length ? [] : all);
  useKeys([
    { key: "x", label: "Select the row", run: () => current && toggle(current) },
    { key: "*", label: "Select all rows", run: toggleAll },
    { key: "Escape", label: "Select none", run: () => setSelection([]) },
  ]);
  const selectAll = <Check label="Select all" isBare checked={selected.length === all.length} onChange={toggleAll} />;
  return (
    <div class="card">
      <div class="row spread sticky" data-idle={!ids.length}>
        <Actions ids={ids} done={reload} />
        <span class="muted">
          {ids.length ? (
            `applies to ${count(ids.length, "incident")}`
          ) : (
            <>
              <kbd>j</kbd> <kbd>k</kbd> move, <kbd>x</kbd> selects
            </>
          )}
        </span>
      </div>
      <Table class="queue stacked" columns={[selectAll, ...COLUMNS]}>
        {rows.map((row) => (
          <tr
            key={row.id}
            class={isSelected(row) ? "selected" : ""}
            aria-current={row === current}
            onFocusIn={() => setFocused(row.id)}
          >
            <td>
              <Check label={`Select ${row.title}`} isBare checked={isSelected(row)} onChange={() => toggle(row)} />
            </td>
            <Cells row={row} />
          </tr>
        ))}
      </Table>
    </div>
  );
}
