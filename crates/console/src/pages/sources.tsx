// The share of each source's events that is understood, and the rules whose events or fields never arrive.

import { api, body, type Schema } from "../api/client";
import { count, MINUTE_MS, number } from "../lib/format";
import { useLoad } from "../lib/load";
import { Badge, Bar, Card, Disclosure, Empty, Heading, Loaded, Table } from "../ui/parts";
import { Ago } from "../ui/time";

const COLUMNS = ["Source", "Tenant", "Node", "Events in 24 h", "Understood", "Of the last 50", "Usually", "Last event"];

const percent = (share: number) => `${Math.round(share * 100)}%`;

export function Sources() {
  const load = useLoad((signal) => body(api.GET("/v1/detection/sources", { signal })), [], MINUTE_MS / 2);
  return (
    <>
      <Heading title="Sources">{load.data && <span class="muted">of region {load.data.region}</span>}</Heading>
      <Loaded load={load}>
        {({ sources, unfed, unreached }) => (
          <>
            {unreached.length > 0 && (
              <p class="notice bad" role="note">
                The sources of {unreached.join(", ")} are missing: no response.
              </p>
            )}
            <Card title="Understood events">
              {sources.length ? (
                <Table class="nowrap" columns={COLUMNS}>
                  {sources.map((one) => (
                    <SourceRow key={`${one.tenant} ${one.source} ${one.node}`} one={one} />
                  ))}
                </Table>
              ) : (
                <Empty>No events have reached detection lately.</Empty>
              )}
            </Card>
            <Unfed title="Rules whose fields never arrive" groups={unfed.filter(({ fields }) => fields.length)} />
            <Unfed title="Rules whose log source sends nothing" groups={unfed.filter(({ fields }) => !fields.length)} />
          </>
        )}
      </Loaded>
    </>
  );
}

const SourceRow = ({ one }: { one: Schema<"SourceView"> }) => (
  <tr>
    <th scope="row">{one.source}</th>
    <td>{one.tenant}</td>
    <td>{one.node}</td>
    <td>{number(one.events)}</td>
    <td>{percent(one.understood / Math.max(1, one.events))}</td>
    <td>
      <Bar share={one.latest_share} tone={one.has_fallen ? "bad" : "info"} /> {percent(one.latest_share)}{" "}
      {one.has_fallen && <Badge tone="bad">fallen</Badge>}
    </td>
    <td>{one.usual_share == null ? "–" : percent(one.usual_share)}</td>
    <td>
      <Ago ms={one.last_ms} />
    </td>
  </tr>
);

const Unfed = ({ title, groups }: { title: string; groups: Schema<"UnfedRules">[] }) => (
  <Card title={title}>
    {groups.length ? (
      <div>
        {groups.map(({ log_source, fields, rules }) => (
          <Disclosure
            key={`${log_source} ${fields}`}
            summary={
              <>
                <span class="grow">
                  {log_source} {fields.length > 0 && <strong>lacks {fields.join(", ")}</strong>}
                </span>
                <span class="muted">{count(rules.length, "rule")}</span>
              </>
            }
          >
            <p>{rules.join(", ")}</p>
          </Disclosure>
        ))}
      </div>
    ) : (
      <Empty>None.</Empty>
    )}
  </Card>
);
