// The past alerts that an exception would have hidden, judged by the entities that each alert names.

import { api, body, type Schema } from "../../api/client";
import { count, DAY_MS } from "../../lib/format";
import { useLoad } from "../../lib/load";
import { Badge, Loaded } from "../../ui/parts";
import { Time } from "../../ui/time";
import { SEVERITIES } from "../incidents/actions";

type Alert = Schema<"AlertView">;

export interface Named {
  kind: string;
  name: string;
}

const DAYS = 30;
/** The alerts that are read for each entity. With more, the preview says that it is incomplete. */
const READ_MAX = 500;
const SHOWN_MAX = 8;

async function read(rules: string[], entities: Named[]) {
  const from_ms = Date.now() - DAYS * DAY_MS;
  const lists = await Promise.all(
    entities.map(({ kind, name }) =>
      body(api.GET("/v1/alerts", { params: { query: { entity: `${kind}:${name}`, from_ms, limit: READ_MAX } } })),
    ),
  );
  const alerts = (lists[0]?.alerts ?? [])
    .filter(({ rule, name }) => rules.includes(rule) || rules.includes(name ?? ""))
    .filter(({ id }) => lists.every((list) => list.alerts.some((alert) => alert.id === id)))
    .sort((one, other) => SEVERITIES.indexOf(one.severity) - SEVERITIES.indexOf(other.severity));
  return { alerts, isCutOff: lists.some((list) => list.next_page_token) };
}

export function Preview({ rules, entities }: { rules: string[]; entities: Named[] }) {
  const load = useLoad(() => read(rules, entities), [rules, entities]);
  const namesOthers = ({ about }: Alert) =>
    about.some((some) => some.count > 1 && entities.some(({ kind }) => kind === some.kind));
  return (
    <section class="stack" aria-label="Preview" aria-live="polite">
      <Loaded load={load}>
        {({ alerts, isCutOff }) => {
          const unsure = alerts.filter(namesOthers).length;
          return (
            <>
              <p class="notice">
                In the last {DAYS} days it would have hidden {count(alerts.length - unsure, "alert")}
                {unsure > 0 && `, and perhaps ${unsure} with events of others too`}.
                {isCutOff && ` There may be more: only the newest ${READ_MAX} alerts of each name were read.`}
              </p>
              {alerts.slice(0, SHOWN_MAX).map((alert) => (
                <div key={alert.id} class="row">
                  <Time ms={alert.time_ms} /> <Badge tone={alert.severity} /> {alert.title}
                  <span class="muted">
                    {alert.about[0]?.first[0]?.entity} · {alert.tenant} {namesOthers(alert) && "· perhaps"}
                  </span>
                </div>
              ))}
              {alerts.length > SHOWN_MAX && <p class="muted">These are the {SHOWN_MAX} most severe.</p>}
            </>
          );
        }}
      </Loaded>
    </section>
  );
}
