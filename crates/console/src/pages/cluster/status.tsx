// The findings of `holdfast status`, worst first.

import { api, body } from "../../api/client";
import { MINUTE_MS } from "../../lib/format";
import { useLoad } from "../../lib/load";
import { link } from "../../lib/route";
import { Button } from "../../ui/form";
import { Badge, Card, Heading, Loaded, Table } from "../../ui/parts";

const TONES = { critical: "critical", unknown: "bad", warning: "warn", ok: "good" };

/** The pages that say more about an area. */
const DETAILS: Record<string, string> = {
  nodes: link("cluster"),
  replication: link("cluster"),
  changes: link("cluster"),
  disks: link("cluster", { by: "node" }),
  backups: link("backups"),
  measures: link("measures"),
};

/** The next steps that the console can take. The others need a terminal or a machine. */
const STEPS: Record<string, string> = {
  "holdfast controls status": "open Measures",
  "holdfast cluster status": "open Cluster",
  "holdfast backups status": "open Backups",
  "holdfast backups create": "select Back up now on the page Backups",
  "holdfast cluster wait": "follow it on the page Cluster",
  "holdfast status": "select Check again",
};

export function Status() {
  const load = useLoad((signal) => body(api.GET("/v1/status", { signal })), [], MINUTE_MS);
  const level = load.error ? "unknown" : load.data?.level;
  return (
    <>
      <Heading title="Status">
        <span class="grow" role="status">
          {level && <Badge tone={TONES[level]}>{level}</Badge>}
        </span>
        <Button onClick={load.reload}>Check again</Button>
      </Heading>
      <Loaded load={load}>
        {({ cluster, findings }) => (
          <Card title={`Findings in cluster ${cluster}`}>
            <Table class="stacked" columns={["Level", "Area", "Where", "Finding"]}>
              {findings.map(({ level, area, places, text, next }, index) => (
                <tr key={index}>
                  <td>
                    <Badge tone={TONES[level]}>{level}</Badge>
                  </td>
                  <th scope="row">{DETAILS[area] ? <a href={DETAILS[area]}>{area}</a> : area}</th>
                  <td>{places.join(", ")}</td>
                  <td class="full verbatim">
                    {text}
                    {next && <div class="muted">Next: {STEPS[next] ?? next.replaceAll("`", "")}</div>}
                  </td>
                </tr>
              ))}
            </Table>
          </Card>
        )}
      </Loaded>
    </>
  );
}
