// One entry of the audit log, with its old and new values and its proof.

import { api, body, type Schema } from "../../api/client";
import { number, text } from "../../lib/format";
import { useLoad } from "../../lib/load";
import { link } from "../../lib/route";
import { Badge, Disclosure, Facts, Loaded } from "../../ui/parts";
import { Time } from "../../ui/time";
import { verify } from "./proof";

interface AuditEvent {
  time_ms: number;
  action: string;
  outcome: string;
  node: string;
  reason?: string;
  tenant?: string;
  user?: string;
  session?: string;
  address?: string;
  resource?: string;
  request_id?: string;
  fields?: string[];
}

interface Props {
  entry: Schema<"AuditEntry">;
}

export function Entry({ entry }: Props) {
  const event = entry.event as AuditEvent;
  const values = entry.detail as { old?: unknown; new?: unknown } | null;
  const summary = (
    <>
      <Time ms={event.time_ms} />
      <span>{event.user}</span>
      <span>{event.address}</span>
      <b>{event.action}</b>
      <span class="message">
        {event.resource} {event.outcome !== "success" && <Badge tone="bad">{event.outcome}</Badge>}
      </span>
    </>
  );
  return (
    <Disclosure class="event" summary={summary}>
      <div class="halves">
        <Facts
          of={{
            User: event.user && <a href={link("audit", { actor: event.user })}>{event.user}</a>,
            Tenant: event.tenant,
            Node: event.node,
            Session: event.session,
            "Request id": event.request_id,
            Reason: event.reason,
            Fields: event.fields?.join(", "),
            Old: values?.old != null && <pre>{text(values.old)}</pre>,
            [event.action === "record.query" ? "Read" : "New"]: values?.new != null && <pre>{text(values.new)}</pre>,
          }}
        />
        <div class="stack">
          <Proof entry={entry} />
        </div>
      </div>
    </Disclosure>
  );
}

function Proof({ entry }: Props) {
  const path = { log: entry.log, index: entry.index };
  const load = useLoad(async () => {
    const proof = await body(api.GET("/v1/audit/logs/{log}/proofs/{index}", { params: { path } }));
    return { proof, ...(await verify(entry, proof)) };
  }, [path]);
  return (
    <Loaded load={load}>
      {({ proof, origin, size, root }) => (
        <>
          <p class="notice good">
            Proven in this browser: entry {number(entry.index)} is among the {number(size)} of the signed log {origin}.
          </p>
          <Facts of={{ "Root hash": <code>{root}</code>, "Signing key": <code>{proof.verifier}</code> }} />
          <a
            download={`proof-${entry.log}-${entry.index}.json`}
            href={`data:application/json,${encodeURIComponent(JSON.stringify(proof))}`}
          >
            Download the proof
          </a>
        </>
      )}
    </Loaded>
  );
}
