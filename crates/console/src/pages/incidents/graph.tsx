// The entities of an incident as a graph in layers: from where, as whom, on what.

import { useState } from "preact/hooks";
import type { Schema } from "../../api/client";
import { number } from "../../lib/format";
import { entityLink } from "../../ui/entity";
import { Scroller } from "../../ui/parts";

const LAYERS = [["address", "badge"], ["user"], ["number", "host", "node", "tenant"], ["session", "region"]];
/** The number of entities in a layer: those with the most events. The list below the graph has all. */
const LAYER_MAX = 8;
const NAME_MAX = 16;
const [WIDTH, HEIGHT, COLUMN, ROW] = [220, 28, 310, 35];

function layOut(entities: Schema<"EntityView">[]) {
  const sorted = entities.toSorted((one, other) => other.events - one.events);
  const all = LAYERS.map((kinds) => sorted.filter(({ kind }) => kinds.includes(kind)).slice(0, LAYER_MAX));
  const layers = all.filter((layer) => layer.length);
  const rows = Math.max(0, ...layers.map((layer) => layer.length));
  const nodes = layers.flatMap((layer, column) =>
    layer.map((entity, row) => ({
      ...entity,
      id: `${entity.kind}:${entity.name}`,
      x: column * COLUMN,
      y: (row + (rows - layer.length) / 2) * ROW,
    })),
  );
  return { nodes, width: (layers.length - 1) * COLUMN + WIDTH, height: rows * ROW };
}

export function Graph({ incident }: { incident: Schema<"IncidentView"> }) {
  const [pointed, setPointed] = useState("");
  const { nodes, width, height } = layOut(incident.graph.entities);
  if (!nodes.length) return null;
  const edges = incident.graph.edges.map(({ one, other, alerts }) => {
    const [from, to] = nodes.filter(({ id }) => id === one || id === other);
    if (!from || !to || from.x === to.x) return null;
    const [x, middle, y, toY] = [from.x + WIDTH, (from.x + WIDTH + to.x) / 2, from.y + HEIGHT / 2, to.y + HEIGHT / 2];
    const look = [one, other].includes(pointed) ? "pointed" : to.x - from.x > COLUMN ? "far" : "";
    return (
      <path
        key={one + other}
        class={look}
        stroke-width={Math.min(alerts, 4)}
        d={`M${x} ${y}C${middle} ${y} ${middle} ${toY} ${to.x} ${toY}`}
      />
    );
  });
  return (
    <Scroller>
      <svg class="graph" viewBox={`-2 -2 ${width + 4} ${height}`} style={{ maxWidth: width, minWidth: width * 0.7 }}>
        <title>Graph of the entities</title>
        {edges}
        {nodes.map(({ id, kind, name, events, x, y }) => (
          <a
            key={id}
            href={entityLink(id, incident.last_ms)}
            onFocus={() => setPointed(id)}
            onMouseEnter={() => setPointed(id)}
            onMouseLeave={() => setPointed("")}
          >
            <g transform={`translate(${x} ${y})`} data-tone={kind}>
              <rect width={WIDTH} height={HEIGHT} rx="6" />
              <text x="8" y="18.5">
                <tspan class="toned">{kind}</tspan> {name.length > NAME_MAX ? `${name.slice(0, NAME_MAX - 1)}…` : name}
              </text>
              <text x={WIDTH - 8} y="18.5" class="end muted">
                {` ${number(events)}`}
              </text>
            </g>
          </a>
        ))}
      </svg>
    </Scroller>
  );
}
