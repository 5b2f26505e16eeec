// One user, address or host: its incidents, closed ones too, and its events around a moment.

import { useMemo } from "preact/hooks";
import { api, body } from "../api/client";
import { useSession } from "../api/session";
import { HOUR_MS } from "../lib/format";
import { useLoad } from "../lib/load";
import { here, link, type Params } from "../lib/route";
import { parseEntity } from "../ui/entity";
import { Badge, Card, Heading, Loaded, Table, Tabs } from "../ui/parts";
import { MuteControl } from "./admin/mutes";
import { Results } from "./events/results";
import { entityTerm } from "./events/terms";
import { Cells, COLUMNS } from "./incidents/row";

const AROUND = { 1: "± 1 hour", 24: "± 1 day", 168: "± 1 week" };

export function EntityPage({ params: { entity = "", at, hours = at ? "1" : "24" } }: { params: Params }) {
  const { may, seesIncidents, searchesAllTenants } = useSession();
  const { kind, name } = parseEntity(entity);
  const atMs = useMemo(() => Number(at ?? Date.now()), [at]);
  const [from_ms, to_ms] = [atMs - Number(hours) * HOUR_MS, atMs + Number(hours) * HOUR_MS];
  const query = entityTerm(kind, name);
  return (
    <>
      <Heading title={name}>
        <span class="grow">
          <Badge tone={kind} />
        </span>
        {may("incident.read") && <a href={link("alerts", { entity })}>Its alerts</a>}
        {kind === "user" && may("audit.read") && <a href={link("audit", { actor: name })}>Its audit log entries</a>}
        {seesIncidents && <MuteControl entity={entity} />}
      </Heading>
      {seesIncidents && <Incidents entity={entity} />}
      {may("event.search") && (
        <>
          <div class="row">
            <Tabs label="Time span" tabs={AROUND} current={hours} to={(hours) => here({ hours })} />
            <a href={link("events", { q: query, from: from_ms, to: to_ms })}>Open as a search</a>
          </div>
          <Results key={query} query={query} scope={{ from_ms, to_ms, tenant: searchesAllTenants ? "*" : undefined }} />
        </>
      )}
    </>
  );
}

function Incidents({ entity }: { entity: string }) {
  const load = useLoad(() => body(api.GET("/v1/incidents", { params: { query: { entity, limit: 10 } } })), [entity]);
  return (
    <Card title="Its incidents">
      <Loaded load={load}>
        {({ incidents, total }) =>
          total ? (
            <>
              <Table class="queue stacked" columns={COLUMNS}>
                {incidents.map((row) => (
                  <tr key={row.id}>
                    <Cells row={row} />
                  </tr>
                ))}
              </Table>
              {total > incidents.length && <a href={link("incidents", { text: entity, status: "all" })}>All {total}</a>}
            </>
          ) : (
            <p class="muted">None, open or closed.</p>
          )
        }
      </Loaded>
    </Card>
  );
}
