// The start of an analyst's shift: the open incidents, the rules with the most alerts, and the blocked addresses.

import { api, body } from "../../api/client";
import { useSession } from "../../api/session";
import { DAY_MS, inputTime, MINUTE_MS, number } from "../../lib/format";
import { useLoad } from "../../lib/load";
import { here, link, type Params } from "../../lib/route";
import { Bar, Card, Empty, Heading, Loaded, Table, Tabs } from "../../ui/parts";
import { Ago } from "../../ui/time";
import { Blocks } from "./blocks";
import { useLive } from "./live";
import { Cells, COLUMNS } from "./row";

const SPANS = { 1: "24 h", 7: "7 days", 30: "30 days" };
const INCIDENTS_SHOWN = 5;
const RULES_SHOWN = 15;

export const Overview = ({ params }: { params: Params }) => (
  <>
    <Heading title="Overview" />
    <OpenIncidents />
    <div class="halves">
      <NoisyRules days={Number(params.days) || 7} />
      <Blocks />
    </div>
  </>
);

const list = (filter: { status?: string; severity?: "critical"; assignee?: string }) =>
  body(
    api.GET("/v1/incidents", {
      params: { query: { status: "open", sort: "priority", limit: INCIDENTS_SHOWN, ...filter } },
    }),
  );

function OpenIncidents() {
  const { login } = useSession();
  const load = useLive(
    () => Promise.all([list({}), list({ severity: "critical" }), list({ status: "new" }), list({ assignee: login })]),
    [login],
  );
  const tile = (total: number, label: string, tone: string, filter: Params) => (
    <a href={link("incidents", filter)} data-tone={total ? tone : "neutral"}>
      <b>{number(total)}</b> {label}
    </a>
  );
  return (
    <Loaded load={load}>
      {([open, critical, fresh, own]) => (
        <>
          <nav class="counts" aria-label="Open incidents">
            {tile(open.total, "open", "neutral", {})}
            {tile(critical.total, "critical", "bad", { severity: "critical" })}
            {tile(fresh.total, "new", "warn", { status: "new" })}
            {tile(own.total, "yours", "info", { owner: "me" })}
          </nav>
          <Card title="Most urgent incidents">
            {open.total ? (
              <Table class="stacked" columns={COLUMNS}>
                {open.incidents.map((row) => (
                  <tr key={row.id}>
                    <Cells row={row} />
                  </tr>
                ))}
              </Table>
            ) : (
              <Empty>No incident is open.</Empty>
            )}
          </Card>
        </>
      )}
    </Loaded>
  );
}

async function countAlerts(days: number) {
  const query = { from_ms: Date.now() - days * DAY_MS, counts: true, limit: 1 };
  const { counts = [] } = await body(api.GET("/v1/alerts", { params: { query } }));
  return { counts, from: inputTime(query.from_ms), total: counts.reduce((sum, { alerts }) => sum + alerts, 0) };
}

function NoisyRules({ days }: { days: number }) {
  const load = useLoad(() => countAlerts(days), [days], MINUTE_MS);
  const spans = <Tabs label="Time span" tabs={SPANS} current={String(days)} to={(days) => here({ days })} />;
  return (
    <Card title="Noisiest rules" tools={spans}>
      <Loaded load={load}>
        {({ counts, from, total }) =>
          total ? (
            <Table columns={["Rule", "Alerts", "Last"]}>
              {counts.slice(0, RULES_SHOWN).map(({ rule, title, alerts, last_ms }) => (
                <tr key={rule}>
                  <td>
                    <a href={link("alerts", { rule, from })}>{title}</a>
                  </td>
                  <td class="nowrap">
                    <Bar share={alerts / total} />
                    {number(alerts)}
                  </td>
                  <td>
                    <Ago ms={last_ms} />
                  </td>
                </tr>
              ))}
            </Table>
          ) : (
            <Empty>No rule has raised an alert in this time.</Empty>
          )
        }
      </Loaded>
    </Card>
  );
}
