// The policies of the tenant. A person's roles count only while each required one is acknowledged.

import { api, type Schema } from "../../api/client";
import { entriesOf } from "../../api/registers";
import { useSession } from "../../api/session";
import { DAY_MS } from "../../lib/format";
import { useLoad } from "../../lib/load";
import { showDialog } from "../../ui/dialog";
import { Button } from "../../ui/form";
import { Badge, Card, Facts, Failure } from "../../ui/parts";
import { Time } from "../../ui/time";

type Entry = Schema<"RegisterEntryView">;

/** An acknowledgement counts for 366 days, and can be renewed in the last 30. */
const RENEWAL_MS = 336 * DAY_MS;

export function Policies() {
  const session = useSession();
  const load = useLoad(() => entriesOf("policy"), [session.me.user.withheld]);
  if (!load.data?.length) return <Failure error={load.error} />;
  function done() {
    load.reload();
    session.reload();
  }
  return (
    <Card title="Policies">
      {load.data.map((policy) => {
        const atMs = policy.acknowledged[session.login];
        const isDue = !atMs || Date.now() - atMs > RENEWAL_MS;
        return (
          <p key={policy.id} class="row">
            <Title policy={policy} />
            {isDue && policy.fields.required === "yes" && <Badge tone="warn">required for your roles</Badge>}
            {atMs && (
              <span class="muted">
                acknowledged <Time ms={atMs} />
              </span>
            )}
            {isDue && (
              <Button label={`Acknowledge ${policy.title}`} onClick={() => acknowledge(policy, done)}>
                Acknowledge
              </Button>
            )}
          </p>
        );
      })}
    </Card>
  );
}

/** The node takes only addresses of the web as `url`. */
const Title = ({ policy: { title, fields } }: { policy: Entry }) =>
  fields.url ? (
    <a href={fields.url} title={fields.url} target="_blank" rel="noreferrer">
      {title}
    </a>
  ) : (
    <span>{title}</span>
  );

function acknowledge(policy: Entry, done: () => void) {
  const { kind, id, version, owner, fields } = policy;
  const request = { params: { path: { kind, id } }, body: { version } };
  showDialog({
    title: `Acknowledge ${policy.title}`,
    content: (
      <>
        <Facts
          of={{
            Document: fields.url ? <Title policy={policy} /> : `ask ${owner ?? "an administrator"} for it`,
            Version: version,
            "SHA-256": fields.sha256 && <code class="verbatim">{fields.sha256}</code>,
          }}
        />
        <p>Your acknowledgement is recorded, and counts for a year or until the policy changes.</p>
      </>
    ),
    submit: "I have read it",
    run: () => api.POST("/v1/registers/{kind}/{id}/acknowledgement", request).finally(done),
  });
}
