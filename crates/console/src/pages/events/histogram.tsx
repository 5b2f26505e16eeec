// The number of matching events over time. The node counts all of them, not only those that are listed.

import { count, DAY_MS, duration, time } from "../../lib/format";
import { useLoad } from "../../lib/load";
import { go } from "../../lib/route";
import { Card, Loaded } from "../../ui/parts";
import { Plot } from "../../ui/plot";
import { type Scope, search } from "./job";

const BARS_MAX = 150;
const INTERVALS_MS = [0.01, 0.1, 1, 5, 10, 30, 60, 120, 300, 600, 1800, 3600, 10_800, 21_600].map(
  (seconds) => seconds * 1000,
);

async function read(query: string, scope: Scope, signal: AbortSignal) {
  const leastMs = (scope.to_ms - scope.from_ms) / BARS_MAX;
  const barMs = INTERVALS_MS.find((ms) => ms >= leastMs) ?? Math.ceil(leastMs / DAY_MS) * DAY_MS;
  const rows = (await search({ ...scope, query, interval_ms: barMs }, signal)).rows as {
    start_ms: number;
    count: number;
  }[];
  const first = Math.floor(scope.from_ms / barMs);
  // One more time than bars, so that the axis includes the end of the last bar.
  const timesMs = Array.from({ length: Math.ceil(scope.to_ms / barMs) - first + 1 }, (_, bar) => (first + bar) * barMs);
  const values = timesMs.map((ms) => rows.find((row) => row.start_ms === ms)?.count ?? 0);
  const peakMs = timesMs[values.indexOf(Math.max(...values))] ?? scope.from_ms;
  return { barMs, timesMs, values, peakMs, total: values.reduce((sum, value) => sum + value, 0) };
}

export function Histogram({
  query,
  scope,
  zoom,
}: {
  query: string;
  scope: Scope;
  zoom: (fromMs: number, toMs: number) => string;
}) {
  const load = useLoad((signal) => read(query, scope, signal), [query, scope]);
  const { data } = load;
  const spanMs = scope.to_ms - scope.from_ms;
  const tools = data && (
    <span class="row">
      <span class="muted">{duration(data.barMs)} a bar; click or drag to zoom</span>
      <a class="button" href={zoom(data.peakMs, data.peakMs + data.barMs)}>
        Zoom to the peak
      </a>
      <a class="button" href={zoom(Math.max(0, scope.from_ms - spanMs), scope.to_ms + spanMs)}>
        Zoom out
      </a>
    </span>
  );
  return (
    <Card title={data ? count(data.total, "event") : "Counting"} tools={tools}>
      <div class="histogram">
        <Loaded load={load}>
          {({ barMs, timesMs, values, peakMs }) => (
            <Plot
              label={`Histogram with its peak at ${time(peakMs)}`}
              timesMs={timesMs}
              series={[{ name: "events", values }]}
              height={130}
              barMs={barMs}
              onZoom={(fromMs, toMs) => go(zoom(fromMs, toMs))}
            />
          )}
        </Loaded>
      </div>
    </Card>
  );
}
