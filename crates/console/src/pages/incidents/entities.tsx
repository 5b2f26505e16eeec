// All entities of an incident with their numbers of events.

import type { Schema } from "../../api/client";
import { number } from "../../lib/format";
import { Entity, parseEntity } from "../../ui/entity";
import { Facts } from "../../ui/parts";

export function Entities({ incident }: { incident: Schema<"IncidentView"> }) {
  const all = incident.concerned.toSorted((one, other) => other.events - one.events);
  const kinds = incident.about.map(({ kind, count, others }) => [
    `${kind} (${others ? "over " : ""}${number(count)})`,
    <ul key={kind} class="plain row entities">
      {all
        .filter(({ entity }) => parseEntity(entity).kind === kind)
        .map(({ entity, events }) => (
          <li key={entity}>
            <Entity entity={entity} atMs={incident.last_ms} /> <span class="muted">×{number(events)}</span>
          </li>
        ))}
    </ul>,
  ]);
  return (
    <>
      <Facts of={Object.fromEntries(kinds)} />
      <p class="muted small">
        Lines join entities of one alert. Counts are the least number of events in these alerts; open a value for all.
      </p>
    </>
  );
}
