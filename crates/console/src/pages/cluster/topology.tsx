// The nodes of the cluster, the change that runs, and the record of earlier ones.

import { useEffect } from "preact/hooks";
import { api, body, type Schema } from "../../api/client";
import { bytes, duration } from "../../lib/format";
import { useLoad } from "../../lib/load";
import { Badge, Card, Table } from "../../ui/parts";
import { Ago, Time } from "../../ui/time";

type View = Schema<"TopologyView">;
type Node = Schema<"TopologyNode">;

/** Each request is audited, so only a change that makes progress is followed closely. */
const IDLE_MS = 30_000;
const CHANGING_MS = 2000;

const isChanging = (view: View) => Boolean(view.running) || view.waiting.length > 0;
const pauseMs = (view?: View) => (view && isChanging(view) && !view.stalled ? CHANGING_MS : IDLE_MS);

/** Loads the topology; at once if the status has gained or lost a node, so that both agree. */
export function useTopology(status?: Schema<"ClusterStatus">) {
  const load = useLoad(() => body(api.GET("/v1/topology")), [], pauseMs);
  const nodes = status?.nodes.map(({ node, answers }) => `${node} ${answers}`).join();
  useEffect(() => {
    if (load.data || load.error) load.reload();
  }, [nodes]);
  return load;
}

export function RunningChange({ view }: { view: View }) {
  if (!isChanging(view)) return null;
  const { running, waiting, stalled } = view;
  const state = stalled ? <Badge tone="critical">stalled</Badge> : <Badge tone="info">running</Badge>;
  return (
    <Card title="Running change" tools={<span role="status">{state}</span>}>
      {running ? (
        <p>
          <b>{running.title}</b>{" "}
          <span class="muted">
            (change {running.id}, begun by {running.by} <Ago ms={running.began_ms} />)
          </span>
        </p>
      ) : (
        <p>A node has joined, and is not admitted yet.</p>
      )}
      {waiting.map((reason, index) => (
        <p key={index} class={stalled ? "notice bad" : "notice"}>
          <b>Waiting</b>: {reason}
        </p>
      ))}
    </Card>
  );
}

export const Topology = ({ view }: { view: View }) => (
  <>
    <Nodes view={view} />
    {view.finished.length > 0 && <Ended changes={view.finished} />}
    {view.removed_nodes.length > 0 && <Removed nodes={view.removed_nodes} />}
  </>
);

const list = (groups: number[]) => groups.map((group) => `#${group}`).join(", ") || "–";

const Nodes = ({ view: { epoch, regions } }: { view: View }) => (
  <Card title="Nodes" tools={<span class="muted">{epoch ? `epoch ${epoch}` : "as in cluster.toml"}</span>}>
    <Table class="stacked" columns={["Node", "Region", "State", "Rack", "Holds groups", "Leads groups", "Records"]}>
      {regions.flatMap((region) =>
        region.nodes.map((node) => (
          <tr key={node.name}>
            <th scope="row">{node.name}</th>
            <td data-label="region">
              {region.name}{" "}
              {region.state !== "serving" && (
                <Badge tone={region.state === "fenced" ? "bad" : "warn"}>{region.state}</Badge>
              )}
            </td>
            <td>
              <Badge tone={node.state === "active" ? "good" : "warn"}>{node.state}</Badge>{" "}
              {!node.reachable && <Badge tone="unreachable" />}
            </td>
            <td data-label="rack">{node.rack ?? "–"}</td>
            <td data-label="holds">{node.reachable ? <Holds node={node} /> : "unknown"}</td>
            <td data-label="leads">{list(node.leads)}</td>
            <td data-label="records">{node.record_bytes == null ? "–" : bytes(node.record_bytes)}</td>
          </tr>
        )),
      )}
    </Table>
  </Card>
);

function Holds({ node: { groups, holds } }: { node: Node }) {
  const gains = groups.filter((group) => !holds.includes(group));
  return (
    <>
      {list(holds)} {gains.length > 0 && <Badge tone="info">gains {list(gains)}</Badge>}
    </>
  );
}

const Ended = ({ changes }: { changes: View["finished"] }) => (
  <Card title="Ended changes">
    <Table class="stacked" columns={["Change", "By", "Began", "Took", "Outcome"]}>
      {changes.map(({ id, title, by, began_ms, ended_ms, cancelled }) => (
        <tr key={id}>
          <th scope="row">
            {id}: {title}
          </th>
          <td data-label="by">{by}</td>
          <td data-label="began">
            <Time ms={began_ms} />
          </td>
          <td data-label="took">{ended_ms == null ? "–" : duration(Math.max(0, ended_ms - began_ms))}</td>
          <td>{cancelled ? <Badge tone="warn">cancelled</Badge> : <Badge tone="good">completed</Badge>}</td>
        </tr>
      ))}
    </Table>
  </Card>
);

const Removed = ({ nodes }: { nodes: View["removed_nodes"] }) => (
  <Card title="Removed nodes">
    <Table class="stacked" columns={["Node", "Region", "Removed", "Key"]}>
      {nodes.map((node) => (
        <tr key={node.name}>
          <th scope="row">{node.name}</th>
          <td data-label="region">{node.region}</td>
          <td data-label="removed">
            <Time ms={node.removed_ms} />
          </td>
          <td data-label="key">
            <Destruction node={node} />
          </td>
        </tr>
      ))}
    </Table>
  </Card>
);

function Destruction({ node: { destroyed_ms, keys, attested_by, evidence } }: { node: Schema<"RemovedNode"> }) {
  if (destroyed_ms == null)
    return (
      <>
        <Badge tone="bad">not destroyed</Badge> its disk may be readable
      </>
    );
  return (
    <>
      {attested_by ? <Badge tone="attested" /> : <Badge tone="good">destroyed</Badge>} <Time ms={destroyed_ms} />{" "}
      <span class="muted">{attested_by ? `by ${attested_by}: ${evidence}` : keys.join(", ")}</span>
    </>
  );
}
