// The audit log: who saw or changed what.

import { api, body, type Schema } from "../../api/client";
import { useSession } from "../../api/session";
import { number, parseTime } from "../../lib/format";
import { useLoad } from "../../lib/load";
import { go, here, link, type Params } from "../../lib/route";
import { showDialog } from "../../ui/dialog";
import { Button, Filter, Form, Input, oneOf, Submit, Tick } from "../../ui/form";
import { Badge, Card, Empty, Heading, Loaded, Note, Table } from "../../ui/parts";
import { showExportDialog } from "../measures/export-dialog";
import { Entry } from "./entry";

/** A page may be empty although older entries match. So many are read before the user has to ask for more. */
const PAGES_MAX = 10;
const OUTCOMES = ["success", "failure", "denied"];

/** Keeps integers beyond 2^53 as text, because a rounded old or new value would be false evidence. */
const exact = (_: string, value: unknown, context?: { source?: string }) =>
  Number.isInteger(value) && !Number.isSafeInteger(value) ? (context?.source ?? value) : value;

async function read(
  { tenant, actor, action, table, key, from, to, outcome, views, after }: Params,
  signal: AbortSignal,
) {
  const query = {
    tenant,
    actor,
    action,
    table,
    key,
    from_ms: parseTime(from),
    to_ms: parseTime(to),
    outcome: oneOf(OUTCOMES, outcome),
    // Looks at pages would fill the first screen. A search for an action or for refusals includes them.
    views: Boolean(views || action || oneOf(["failure", "denied"], outcome)),
    page_token: after,
  };
  for (let pages = 1; ; pages++) {
    const json = await body(api.GET("/v1/audit/entries", { params: { query }, signal, parseAs: "text" }));
    const list: Schema<"AuditList"> = JSON.parse(json, exact);
    if (list.entries.length || !list.next_page_token || pages === PAGES_MAX) return list;
    query.page_token = list.next_page_token;
  }
}

export function Audit({ params }: { params: Params }) {
  const { isPlatform, may, tenant } = useSession();
  // Queries name their records in their values only.
  const queries = here({ action: "record.query", after: null, ...(may("audit.values") ? {} : { key: null }) });
  const load = useLoad((signal) => read(params, signal), [params]);
  const verify = () => showDialog({ title: "Verification of this region's logs", content: <Verification /> });
  const find = (values: Params) =>
    link("audit", values) === location.hash ? load.reload() : go(link("audit", values));
  return (
    <>
      <Heading title="Audit log">
        <span class="muted grow">of this region: each region records the requests that it serves</span>
        {isPlatform && <Button onClick={verify}>Verify all logs</Button>}
        <Button onClick={() => showExportDialog(isPlatform ? params.tenant : tenant)}>Download the report</Button>
      </Heading>
      <Form class="filters" run={find}>
        <Input label="User" name="actor" initial={params.actor} data-search />
        <Input label="Action" name="action" initial={params.action} placeholder="record.view" size={14} />
        {isPlatform && <Input label="Tenant" name="tenant" initial={params.tenant} size={10} />}
        <Input label="Table or bucket" name="table" initial={params.table} size={12} />
        <Input label="Record key or recording" name="key" initial={params.key} size={12} />
        <Input label="From" name="from" type="datetime-local" step={1} initial={params.from} />
        <Input label="Before" step={1} name="to" type="datetime-local" initial={params.to} />
        <Filter label="Outcome" name="outcome" initial={params.outcome} options={["any", ...OUTCOMES]} />
        <Tick key={params.views} label="With looks at pages" name="views" initial={Boolean(params.views)} />
        <Submit>Find</Submit>
      </Form>
      <Loaded load={load}>
        {({ entries, next_page_token, note }) => (
          <Card title="Entries, newest first">
            {params.key && params.action !== "record.query" && (
              <p class="muted">
                Lists that showed this record, and combined reads of it, are recorded <a href={queries}>as queries</a>.
              </p>
            )}
            <div>
              <div class="event columns" aria-hidden="true">
                {["Time", "User", "From", "Action", "Resource"].map((name) => (
                  <span key={name}>{name}</span>
                ))}
              </div>
              {entries.map((entry) => (
                <Entry key={`${entry.log} ${entry.index}`} entry={entry} />
              ))}
            </div>
            <Note text={note} />
            {!entries.length && <Empty>No entry matches{next_page_token && " so far"}.</Empty>}
            {next_page_token && <a href={here({ after: next_page_token })}>Older entries</a>}
          </Card>
        )}
      </Loaded>
    </>
  );
}

/** Asks until the verification has ended. The node holds each request until then, for 25 seconds at most. */
async function verified(signal: AbortSignal) {
  for (;;) {
    const result = await body(api.GET("/v1/audit/verification", { signal }));
    if (result.complete) return result;
  }
}

const Verification = () => (
  <Loaded load={useLoad(verified, [])}>
    {({ logs }) => (
      <Table columns={["Log", "Entries", "Result"]}>
        {logs.map((log) => (
          <tr key={log.name}>
            <th scope="row">{log.name}</th>
            <td>{number(log.size)}</td>
            <td>{log.verified ? <Badge tone="good">intact</Badge> : <p class="notice bad">{log.problem}</p>}</td>
          </tr>
        ))}
      </Table>
    )}
  </Loaded>
);
