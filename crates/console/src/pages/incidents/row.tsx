// An incident, or a group of similar ones, as a row of a table.

import type { Schema } from "../../api/client";
import { count, shortId } from "../../lib/format";
import { here, link } from "../../lib/route";
import { About } from "../../ui/entity";
import { Badge } from "../../ui/parts";
import { Ago, Deadline } from "../../ui/time";

export type Row = Schema<"IncidentSummary">;

export const COLUMNS = [
  "Severity",
  "What happened",
  "User",
  "From",
  "Host",
  "Last event",
  "Risk",
  "Status",
  "Owner",
  "Deadline",
];

export const idsOf = (row: Row) => [row.id, ...row.alike];

export function Cells({ row }: { row: Row }) {
  const isGroup = row.alike.length > 0;
  const members = here({ similar: "separate", text: row.title, status: row.status, after: null });
  return (
    <>
      <td>
        <Badge tone={row.severity} />
      </td>
      <td class="what">
        <a href={isGroup ? members : link("incident", { id: row.id })} data-row>
          {isGroup && `${row.alike.length + 1} × `}
          {row.title}
        </a>
        <div class="muted small">
          {isGroup ? "similar incidents" : `${shortId(row.id)} · ${count(row.alert_count, "alert")}`} · {row.tenant}
          {row.quiet_until_ms && " · muted"}
        </div>
      </td>
      <td data-label="user">
        <About about={row.about} kind="user" atMs={row.last_ms} />
      </td>
      <td data-label="from">
        <About about={row.about} kind="address" atMs={row.last_ms} shown={1} />
      </td>
      <td data-label="on">
        <About about={row.about} kind="host" atMs={row.last_ms} shown={1} />
      </td>
      <td>
        <Ago ms={row.last_ms} />
      </td>
      <td data-label="risk">
        <b>{row.risk}</b>
      </td>
      <td>
        <Badge tone={row.status} />
      </td>
      <td data-label="owner">{row.assignee}</td>
      <td>{row.due_ms != null && <Deadline ms={row.due_ms} />}</td>
    </>
  );
}
