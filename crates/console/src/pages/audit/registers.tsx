// The registers of the session's tenant, for reading: their entries with evidence, and what falls due.

import { api, body, type Schema } from "../../api/client";
import { useSession } from "../../api/session";
import { text } from "../../lib/format";
import { useLoad } from "../../lib/load";
import { go, here, link, type Params } from "../../lib/route";
import { Filter, Form } from "../../ui/form";
import { Badge, Card, Disclosure, Empty, Facts, Heading, Loaded, Table } from "../../ui/parts";
import { Deadline, Time } from "../../ui/time";

const TONES: Record<string, string> = { valid: "good", answered: "good", open: "warn", expired: "bad", overdue: "bad" };

export function Registers({ params }: { params: Params }) {
  const { tenant, isPlatform } = useSession();
  const load = useLoad(() => body(api.GET("/v1/registers")), []);
  return (
    <>
      <Heading title="Registers">
        <span class="muted">of {tenant}</span>
      </Heading>
      <Loaded load={load}>
        {({ kinds }) => {
          const own = kinds.filter(({ platform_only }) => isPlatform || !platform_only);
          const kind = own.find(({ name }) => name === (params.kind ?? "policy"));
          return (
            <>
              <Form class="filters" run={(values) => go(link("registers", values))}>
                <Filter label="Register" name="kind" initial={kind?.name} options={own.map(({ name }) => name)} />
                <Filter label="Closed entries" name="closed" initial={params.closed} options={["hidden", "shown"]} />
              </Form>
              <div class="with-side">
                {kind ? <Entries kind={kind} params={params} /> : <Empty>There is no such register.</Empty>}
                <Due />
              </div>
            </>
          );
        }}
      </Loaded>
    </>
  );
}

function Entries({ kind, params: { closed, after } }: { kind: Schema<"RegisterKindView">; params: Params }) {
  const params = { path: { kind: kind.name }, query: { closed: closed === "shown", page_token: after } };
  const load = useLoad(() => body(api.GET("/v1/registers/{kind}", { params })), [params]);
  return (
    <Card title="Entries">
      <p class="muted">{kind.about.replaceAll("`", "")}</p>
      <Loaded load={load}>
        {({ entries, next_page_token }) => (
          <div>
            {entries.map((entry) => (
              <Disclosure
                key={`${entry.tenant} ${entry.id}`}
                summary={
                  <>
                    <b class="verbatim">{entry.title}</b> <code class="muted">{entry.id}</code>
                    <Badge tone={TONES[entry.state] ?? "none"}>{entry.state}</Badge>
                    {entry.sample && <Badge tone="warn">sample</Badge>}
                  </>
                }
              >
                <Entry listed={entry} />
              </Disclosure>
            ))}
            {!entries.length && <Empty>This register has no entry.</Empty>}
            {next_page_token && <a href={here({ after: next_page_token })}>Next page</a>}
          </div>
        )}
      </Loaded>
    </Card>
  );
}

/** A list lacks earlier evidence and the acknowledgements of others, so the entry is read again. */
function Entry({ listed: { kind, id, tenant } }: { listed: Schema<"RegisterEntryView"> }) {
  const params = { path: { kind, id }, query: { tenant: tenant === useSession().tenant ? undefined : tenant } };
  const load = useLoad(() => body(api.GET("/v1/registers/{kind}/{id}", { params })), [params]);
  return (
    <Loaded load={load}>
      {(entry) => (
        <>
          <Facts
            of={{
              ...Object.fromEntries(Object.entries(entry.fields).map(([name, value]) => [name, text(value)])),
              Owner: entry.owner,
              Version: entry.version,
              Changed: <Time ms={entry.changed_ms} />,
              Author: entry.author,
              "Approved by": entry.approved_by,
              Expires: entry.expires_ms && <Time ms={entry.expires_ms} />,
              Closed: entry.closed_ms && <Time ms={entry.closed_ms} />,
              "Acknowledged by": Object.keys(entry.acknowledged).join(", "),
            }}
          />
          {entry.evidence.length > 0 && <Evidence all={entry.evidence} />}
        </>
      )}
    </Loaded>
  );
}

const Evidence = ({ all }: { all: Schema<"RegisterEvidenceView">[] }) => (
  <Table class="stacked" columns={["Evidence", "Statement", "By", "Dated", "Counts until"]}>
    {all.toReversed().map(({ topic, passed, text, sha256, by, dated_ms, expires_ms }, index) => (
      <tr key={index}>
        <th scope="row">
          {topic} {!passed && <Badge tone="bad">failed</Badge>}
        </th>
        <td class="verbatim">
          {text} {sha256 && <div class="message muted">SHA-256 {sha256}</div>}
        </td>
        <td data-label="by">{by}</td>
        <td data-label="dated">
          <Time ms={dated_ms} />
        </td>
        <td data-label="until">
          <Time ms={expires_ms} />
        </td>
      </tr>
    ))}
  </Table>
);

function Due() {
  const load = useLoad(() => body(api.GET("/v1/registers/due")), []);
  return (
    <Card title="Due in all registers">
      <Loaded load={load}>
        {({ due, next_page_token }) => (
          <>
            {due.map(({ kind, id, topic, owner, due_ms }, index) => (
              <div key={index} class="row">
                <a href={link("registers", { kind })}>
                  {kind}/{id}
                </a>
                {topic} <span class="muted">{owner}</span> <Deadline ms={due_ms} />
              </div>
            ))}
            {next_page_token && <p class="muted">More fall due later.</p>}
            {!due.length && <p class="muted">Nothing expires soon.</p>}
          </>
        )}
      </Loaded>
    </Card>
  );
}
