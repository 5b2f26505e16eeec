// Replication between regions, against its targets.

import type { Schema } from "../../api/client";
import { duration, number } from "../../lib/format";
import { Badge, Bar, Card, Empty, Table } from "../../ui/parts";

export type Link = Schema<"RegionLink">;

export const isOverTarget = (link: Link) => (link.exposed_ms ?? 0) > (link.target_ms ?? Infinity);

export function toneOf(link: Link) {
  if (link.state === "unreachable" || isOverTarget(link)) return "bad";
  return link.state === "live" ? "good" : "warn";
}

export const Links = ({ links }: { links: Link[] }) => (
  <Card title="Replication">
    {links.length ? (
      <Table class="nowrap stacked" columns={["Link", "State", "Lag", "Behind", "Data at risk / target"]}>
        {links.map((link) => (
          <tr key={`${link.from} ${link.to}`}>
            <th scope="row">
              {link.from} → {link.to}
            </th>
            <td>
              <Badge tone={link.state} />
            </td>
            <td data-label="lag">{link.lag_ms == null ? "–" : duration(link.lag_ms)}</td>
            <td data-label="behind">{link.behind == null ? "–" : number(link.behind)}</td>
            <td class="risk" data-label="at risk">
              <AtRisk link={link} />
            </td>
          </tr>
        ))}
      </Table>
    ) : (
      <Empty>There is no other region to replicate to.</Empty>
    )}
  </Card>
);

function AtRisk({ link }: { link: Link }) {
  const { exposed_ms, target_ms } = link;
  return (
    <>
      <Bar share={(exposed_ms ?? 0) / Math.max(1, target_ms ?? Infinity)} tone={toneOf(link)} />
      {exposed_ms == null ? "unknown" : duration(exposed_ms)}
      <span class="muted"> / {target_ms == null ? "none" : duration(target_ms)} </span>
      {isOverTarget(link) && <Badge tone="critical">over</Badge>}
    </>
  );
}
