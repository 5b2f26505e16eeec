// The picture of the cluster: regions on a ring, their nodes with the groups that they lead, and the links between.

import type { Schema } from "../../api/client";
import { duration, words } from "../../lib/format";
import { isOverTarget, type Link, toneOf } from "./links";

type Node = Schema<"NodeStatus">;

/** A region with the position of its centre. */
interface Region {
  name: string;
  nodes: Node[];
  x: number;
  y: number;
  height: number;
}

const WIDTH = 200;
const TITLE = 42;
const ROW = 26;
const GAP = 8;

function layOut(all: Node[]): Region[] {
  const names = [...new Set(all.map((node) => node.region))];
  const regions = names.map((name) => ({ name, nodes: all.filter((node) => node.region === name) }));
  const rows = Math.max(...regions.map(({ nodes }) => nodes.length));
  const spread = Math.max(1, names.length / 3);
  return regions.map((region, index) => {
    const angle = 2 * Math.PI * (index / names.length - (names.length === 2 ? 0.25 : 0));
    const [x, y] = [Math.sin(angle) * 200 * spread, -Math.cos(angle) * (100 + rows * 17) * spread];
    return { ...region, x, y, height: TITLE + region.nodes.length * ROW };
  });
}

export function ClusterMap({ status }: { status: Schema<"ClusterStatus"> }) {
  const regions = layOut(status.nodes);
  const half = Math.max(...regions.map(({ x }) => Math.abs(x)), 100) + WIDTH / 2 + GAP;
  const top = Math.min(...regions.map(({ y, height }) => y - height / 2)) - GAP;
  const bottom = Math.max(...regions.map(({ y, height }) => y + height / 2)) + GAP;
  const spoken = status.nodes.map((node) => `${node.node} ${roleOf(node)}`).join("; ");
  return (
    <>
      <svg class="map" viewBox={`${-half} ${top} ${2 * half} ${bottom - top}`} role="img" aria-label={spoken}>
        {status.region_links.map((link) => {
          const [from, to] = [link.from, link.to].map((name) => regions.find((region) => region.name === name));
          return from && to && <Arrow key={`${link.from} ${link.to}`} link={link} from={from} to={to} />;
        })}
        {regions.map((region) => (
          <Box key={region.name} region={region} />
        ))}
      </svg>
      <p class="muted small">Nodes show the Raft groups that they lead, arrows the lag of replication.</p>
    </>
  );
}

const isReady = (node: Node) => node.answers && !node.not_ready;

function roleOf(node: Node): string {
  if (!isReady(node)) return node.answers ? "not ready" : "unreachable";
  if (node.leads.length > 2) return `leads ${node.leads.length} groups`;
  return node.leads.length ? `leads ${node.leads.join(", ").replace(/\d+/g, "#$&")}` : "follows";
}

function Box({ region: { name, nodes, x, y, height } }: { region: Region }) {
  const ready = nodes.filter(isReady).length;
  const [tone, state] = ready === nodes.length ? ["good", "up"] : ready ? ["warn", "degraded"] : ["bad", "down"];
  return (
    <g class="region" data-tone={tone} data-region={name} transform={`translate(${x - WIDTH / 2} ${y - height / 2})`}>
      <rect width={WIDTH} height={height} rx="10" />
      <text x="12" y="24" class="name">
        {name}
      </text>
      <text x={WIDTH - 12} y="24" class="end toned">
        {state}
      </text>
      {nodes.map((node, index) => (
        <g
          key={node.node}
          data-tone={isReady(node) ? "good" : "bad"}
          transform={`translate(0 ${TITLE + 9 + index * ROW})`}
        >
          <circle cx="17" cy="-4" r="4.5" />
          <text x="28">{node.node}</text>
          <text x={WIDTH - 12} class={node.leads.length ? "end leader" : "end muted"}>
            {roleOf(node)}
          </text>
        </g>
      ))}
    </g>
  );
}

function labelOf(link: Link): string {
  if (isOverTarget(link)) return `${duration(link.exposed_ms ?? 0)} at risk`;
  return link.state === "live" && link.lag_ms != null ? duration(link.lag_ms) : words(link.state);
}

/** Draws along the x axis and turns it. Each direction keeps to its own side of the line between the centres. */
function Arrow({ link, from, to }: { link: Link; from: Region; to: Region }) {
  const angle = Math.atan2(to.y - from.y, to.x - from.x);
  const edge = ({ height }: Region) =>
    Math.min((WIDTH / 2 + GAP) / Math.abs(Math.cos(angle)), (height / 2 + GAP) / Math.abs(Math.sin(angle)));
  const [start, end] = [edge(from), Math.hypot(to.x - from.x, to.y - from.y) - edge(to)];
  const upright = Math.cos(angle) < 0 ? 180 : 0;
  return (
    <g
      class="arrow"
      data-tone={toneOf(link)}
      transform={`translate(${from.x} ${from.y}) rotate(${(angle * 180) / Math.PI})`}
    >
      <path class="line" d={`M${start} -6H${end - 8}`} />
      <path d={`M${end} -6l-10 -4.5v9z`} />
      <text class="toned" transform={`translate(${(start + end) / 2} -18) rotate(${upright})`}>
        {labelOf(link)}
      </text>
    </g>
  );
}
