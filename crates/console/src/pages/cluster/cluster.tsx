// The cluster as it is now, and over the last hours.

import { api, body, type Schema } from "../../api/client";
import { count, number } from "../../lib/format";
import { useLoad } from "../../lib/load";
import type { Params } from "../../lib/route";
import { Badge, Card, Heading, Loaded, Table } from "../../ui/parts";
import { Ago } from "../../ui/time";
import { isOverTarget, Links } from "./links";
import { ClusterMap } from "./map";
import { Metrics } from "./metrics";
import { RunningChange, Topology, useTopology } from "./topology";

type Status = Schema<"ClusterStatus">;

/** A node waits one second for silent ones, so that with this pause a loss shows within two. */
const STATUS_MS = 300;

export function Cluster({ params }: { params: Params }) {
  const load = useLoad(() => body(api.GET("/v1/cluster/status")), [], STATUS_MS);
  const topology = useTopology(load.data);
  return (
    <Loaded load={load}>
      {(status) => (
        <>
          <Heading title={`Cluster ${status.cluster}`}>
            <span role="status">{load.error ? <Badge tone="warn">unknown</Badge> : <Health status={status} />}</span>
            <span class="muted">
              {status.nodes.filter((node) => node.answers).length} of {count(status.nodes.length, "node")} up, as seen
              by {status.node} · version {status.version}
            </span>
          </Heading>
          <div class={load.error ? "halves stale" : "halves"}>
            <Card title="Regions">
              <ClusterMap status={status} />
            </Card>
            <div class="stack">
              <Stuck stuck={status.stuck} />
              {topology.data && <RunningChange view={topology.data} />}
              <Links links={status.region_links} />
            </div>
          </div>
          <Metrics params={params} />
          <Loaded load={topology}>{(view) => <Topology view={view} />}</Loaded>
          <div class="halves">
            <Groups status={status} />
            <Tasks status={status} />
          </div>
        </>
      )}
    </Loaded>
  );
}

function Health({ status }: { status: Status }) {
  if (status.stuck.length) return <Badge tone="critical">{count(status.stuck.length, "problem")}</Badge>;
  if (status.region_links.some(isOverTarget)) return <Badge tone="critical">data at risk</Badge>;
  if (status.region_links.some(({ state }) => state !== "live")) return <Badge tone="warn">replication delayed</Badge>;
  return <Badge tone="good">healthy</Badge>;
}

const Stuck = ({ stuck }: Pick<Status, "stuck">) => (
  <Card title="Stuck">
    {!stuck.length && <p class="muted">Nothing is stuck.</p>}
    {stuck.map(({ what, why, since_ms }, index) => (
      <p key={index} class="notice bad">
        <b>{what}</b>: {why}{" "}
        {since_ms != null && (
          <>
            (began <Ago ms={since_ms} />)
          </>
        )}
      </p>
    ))}
  </Card>
);

const Groups = ({ status }: { status: Status }) => (
  <Card title={`Raft groups on ${status.node}`}>
    <Table columns={["Group", "Leader", "Term", "Committed", "Not applied", "Voters"]}>
      {status.groups.map((group) => (
        <tr key={group.group}>
          <th scope="row">{group.group}</th>
          <td>{group.leader ?? <Badge tone="bad">none</Badge>}</td>
          <td>{group.term}</td>
          <td>{number(group.committed)}</td>
          <td>{number(Math.max(0, group.committed - group.applied))}</td>
          <td>{group.voters.join(", ")}</td>
        </tr>
      ))}
    </Table>
  </Card>
);

const Tasks = ({ status }: { status: Status }) => (
  <Card title={`Leased tasks in ${status.region}`}>
    <Table columns={["Node", "Tasks"]}>
      {status.nodes
        .filter(({ region }) => region === status.region)
        .map(({ node }) => (
          <tr key={node}>
            <th scope="row">{node}</th>
            <td>{status.duties.flatMap((task) => (task.node === node ? task.duty : [])).join(", ")}</td>
          </tr>
        ))}
    </Table>
  </Card>
);
