// Plots of the last hours, with a line for each region or node.

import { api, body, type Schema } from "../../api/client";
import { useLoad } from "../../lib/load";
import { here, type Params } from "../../lib/route";
import { Card, Empty, Loaded, Tabs } from "../../ui/parts";
import { Plot } from "../../ui/plot";

/** The interval at which nodes take samples. */
const SAMPLE_MS = 10_000;
const SPANS = { 15: "15 min", 60: "1 h", 180: "3 h", 360: "6 h" };

const sum = (...values: number[]) => values.reduce((total, value) => total + value, 0);
const longestSeconds = (...valuesMs: number[]) => Math.max(...valuesMs) / 1000;
const largestMegabytes = (...bytes: number[]) => Math.round(Math.max(...bytes) / 1e6);

const PLOTS = [
  { title: "Throughput", unit: "requests/s", metric: "requests_per_second", combine: sum, top: 1 },
  { title: "Latency", unit: "p99, ms", metric: "latency_p99_ms", combine: Math.max, top: 1 },
  { title: "Errors", unit: "status 5xx/min", metric: "errors_per_minute", combine: sum, top: 1 },
  { title: "Data at risk", unit: "s", metric: "exposed_ms", combine: longestSeconds, top: 1 },
  { title: "Processor", unit: "% of a core", metric: "processor_percent", combine: Math.max, top: 100 },
  { title: "Memory", unit: "MB", metric: "memory_bytes", combine: largestMegabytes, top: 1 },
  { title: "Disk", unit: "% used", metric: "disk_used_percent", combine: Math.max, top: 100 },
] as const;

function seriesOf({ nodes, times_ms }: Schema<"ClusterMetrics">, by: "node" | "region", plot: (typeof PLOTS)[number]) {
  return [...new Set(nodes.map((node) => node[by]))].map((name) => {
    const members = nodes.filter((node) => node[by] === name);
    const known = times_ms.map((_, index) => members.flatMap((node) => node[plot.metric][index] ?? []));
    return { name, values: known.map((values) => (values.length ? plot.combine(...values) : null)) };
  });
}

export function Metrics({ params }: { params: Params }) {
  const minutes = Number(params.minutes ?? 60);
  const by = params.by === "node" ? "node" : "region";
  const load = useLoad(
    () => body(api.GET("/v1/cluster/metrics", { params: { query: { minutes } } })),
    [minutes],
    SAMPLE_MS,
  );
  return (
    <>
      <div class="row">
        <Tabs label="Time span" tabs={SPANS} current={String(minutes)} to={(minutes) => here({ minutes })} />
        <Tabs label="Lines" tabs={{ region: "By region", node: "By node" }} current={by} to={(by) => here({ by })} />
      </div>
      <Loaded load={load}>
        {(metrics) =>
          metrics.times_ms.length < 2 ? (
            <Empty>This node has just started: the first samples follow.</Empty>
          ) : (
            <div class="tiles">
              {PLOTS.map((plot) => {
                const series = seriesOf(metrics, by, plot);
                const latest = series.map(({ name, values }) => `${name} ${values.at(-1) ?? "none"}`).join(", ");
                return (
                  <Card key={plot.title} title={plot.title} tools={<span class="muted">{plot.unit}</span>}>
                    <Plot
                      label={`Latest: ${latest}`}
                      timesMs={metrics.times_ms}
                      series={series}
                      top={plot.top}
                      height={150}
                    />
                  </Card>
                );
              })}
            </div>
          )
        }
      </Loaded>
    </>
  );
}
