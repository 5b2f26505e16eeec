// Hunts: the alerts that a rule would have raised over past events.

import { api, body } from "../../api/client";
import { count } from "../../lib/format";
import { useLoad } from "../../lib/load";
import type { Params } from "../../lib/route";
import { Entity } from "../../ui/entity";
import { Input, Select, Textarea } from "../../ui/form";
import { LongList } from "../../ui/long-list";
import { Badge, Card, Disclosure, Loaded } from "../../ui/parts";
import { Time } from "../../ui/time";
import { hunt, Notes, type Scope } from "./job";

/** A row of a hunt's result. */
interface Finding {
  id: string;
  rule: { title: string };
  severity: string;
  last_ms: number;
  group_key: Record<string, string>;
  entities: { kind: string; name: string }[];
  events: { id: string; time_ms: number; text: string }[];
}

const EXAMPLE = `title: Download as root
logsource: {product: linux}
detection:
  selection: {message|contains|all: [USER=root, curl]}
  condition: selection`;

export function HuntFields({ params }: { params: Params }) {
  const { data } = useLoad(() => body(api.GET("/v1/detection/rules", { params: { query: { limit: 500 } } })), []);
  return (
    <>
      <Textarea
        label="A Sigma rule"
        name="q"
        class="mono"
        rows={6}
        initial={params.q}
        placeholder={EXAMPLE}
        spellcheck={false}
      />
      <Input label="Or a loaded rule" name="rule" list="rules" initial={params.rule} data-search />
      <datalist id="rules">
        {data?.rules.map(
          ({ id, name, title, alerts }) =>
            alerts && (
              <option key={id} value={name ?? id}>
                {title}
              </option>
            ),
        )}
      </datalist>
      <Select
        label="Field names"
        name="pipeline"
        initial={params.pipeline}
        options={{ "": "as written", ocsf: "translated to OCSF" }}
      />
    </>
  );
}

export function Hunt({ params: { q, rule = "", pipeline }, scope }: { params: Params; scope: Scope }) {
  const rules = q ? { rules: q, pipelines: pipeline ? [pipeline] : [] } : { only: [rule] };
  const load = useLoad((signal) => hunt({ ...scope, ...rules }, signal), [scope, rules]);
  return (
    <Loaded load={load}>
      {(job) => (
        <>
          <Notes job={job} />
          <Card
            title={`It would have raised ${job.truncated ? "over " : ""}${count(job.rows.length, "alert")}`}
            tools={<span class="muted">{count(job.rows_read, "event")} read</span>}
          >
            <LongList
              items={(job.rows as Finding[]).toReversed()}
              row={(finding) => <Row key={finding.id} finding={finding} />}
            />
          </Card>
        </>
      )}
    </Loaded>
  );
}

function Row({ finding: { rule, severity, last_ms, group_key, entities, events } }: { finding: Finding }) {
  const about = Object.values(group_key).join(", ") || events[0]?.text;
  return (
    <Disclosure
      summary={
        <>
          <Time ms={last_ms} />
          <Badge tone={severity} />
          <b>{rule.title}</b>
          <span class="message">{about}</span>
        </>
      }
    >
      <div class="row">
        {entities.map(({ kind, name }) => (
          <Entity key={kind + name} entity={`${kind}:${name}`} atMs={last_ms} />
        ))}
      </div>
      <LongList
        items={events}
        row={({ id, time_ms, text }) => (
          <p key={id} class="message">
            <Time ms={time_ms} /> {text}
          </p>
        )}
      />
    </Disclosure>
  );
}
