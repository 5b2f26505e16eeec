// The sizes of tenants and tables, and slow queries. Each look is in the tenants' audit logs, so nothing polls.

import { api, body, type Schema } from "../../api/client";
import { bytes, count, duration } from "../../lib/format";
import { useLoad } from "../../lib/load";
import { Button } from "../../ui/form";
import { Badge, Bar, Card, Disclosure, Empty, Heading, Loaded, Table } from "../../ui/parts";
import { Time } from "../../ui/time";

export function Usage() {
  const load = useLoad((signal) => body(api.GET("/v1/cluster/usage", { signal })), []);
  return (
    <>
      <Heading title="Usage">
        <span class="grow" />
        <Button onClick={load.reload}>Measure again</Button>
      </Heading>
      <Loaded load={load}>
        {({ tenants, slow, silent }) => (
          <>
            {silent.length > 0 && <p class="notice">These nodes did not respond: {silent.join(", ")}.</p>}
            <Card title="Largest tenants">
              <div>
                {tenants.map((size) => (
                  <Tenant key={size.tenant} size={size} />
                ))}
              </div>
              {!tenants.length && <Empty>No tenant was found.</Empty>}
              <p class="muted small">
                Estimates for one copy, before compression, without indexes and earlier versions of records.
              </p>
            </Card>
            <Card title="Slow queries and writes" tools={<span class="muted">250 ms or more, newest first</span>}>
              {slow.length ? <Slow requests={slow} /> : <Empty>None since the nodes have started.</Empty>}
            </Card>
          </>
        )}
      </Loaded>
    </>
  );
}

function Tenant({ size }: { size: Schema<"TenantSize"> }) {
  const tables = Object.entries(size.tables).sort(([, one], [, other]) => other - one);
  const total = tables.reduce((sum, [, size]) => sum + size, 0);
  const summary = (
    <>
      <b>{size.tenant}</b> {bytes(total)} in {count(tables.length, "table")}
      <span class="muted">
        recordings: {size.recordings_bytes == null ? "not counted in this region" : bytes(size.recordings_bytes)}
      </span>
    </>
  );
  return (
    <Disclosure summary={summary}>
      <Table columns={["Table", "Size"]}>
        {tables.map(([name, size]) => (
          <tr key={name}>
            <th scope="row">{name}</th>
            <td>
              <Bar share={size / (total || 1)} />
              {bytes(size)}
            </td>
          </tr>
        ))}
      </Table>
    </Disclosure>
  );
}

const Slow = ({ requests }: { requests: Schema<"SlowRequest">[] }) => (
  <Table class="stacked" columns={["Time", "Took", "Tenant", "Request", "Node", "Request id"]}>
    {requests.map(({ at_ms, took_ms, tenant, table, route, status, node, id }) => (
      <tr key={`${id} ${node}`}>
        <td>
          <Time ms={at_ms} />
        </td>
        <th scope="row">{duration(took_ms)}</th>
        <td>{tenant}</td>
        <td class="message full">
          {route.replace("/v1/tenants/{tenant}/", "").replace("{table}", table ?? "{table}")}{" "}
          {status >= 400 && <Badge tone="bad">{status}</Badge>}
        </td>
        <td>{node}</td>
        <td class="message muted">{id}</td>
      </tr>
    ))}
  </Table>
);
