// The plot of a result: lines if its first column is a time or date, else a bar for each row.

import { useMemo } from "preact/hooks";
import type { Schema } from "../../api/client";
import { count, number, text } from "../../lib/format";
import { Bar, Card } from "../../ui/parts";
import { Plot } from "../../ui/plot";
import { excerpt, isNumeric } from "../data/values";

type Result = Schema<"SqlResult">;

/** The lines that have a colour each, and the bars that fit a screen. A result with more is not plotted. */
const SERIES_MAX = 9;
const BARS_MAX = 50;

const numeric = ({ columns }: Result) =>
  columns.flatMap(({ name, kind }, index) => (index > 0 && isNumeric(kind) ? { name, index } : []));

/** Returns a line for each numeric column and each combination of the other values, or why there are none. */
function lines(result: Result) {
  const rows = result.rows.map((row) => ({ row, ms: Date.parse(text(row[0])) })).filter(({ ms }) => !Number.isNaN(ms));
  const timesMs = [...new Set(rows.map(({ ms }) => ms))].sort((one, other) => one - other);
  const measures = numeric(result);
  const series = new Map<string, Map<number, number | null>>();
  for (const { row, ms } of rows) {
    const labels = row.filter((_, at) => at > 0 && !measures.some(({ index }) => index === at)).map(text);
    for (const { name, index } of measures) {
      const label = [...labels, ...(measures.length > 1 || !labels.length ? [name] : [])].join(", ");
      const points = series.get(label) ?? new Map();
      if (points.has(ms)) return "Rows have the same time: group by it to see lines.";
      series.set(label, points.set(ms, row[index] === null ? null : Number(row[index])));
      if (series.size > SERIES_MAX) return `A plot has at most ${SERIES_MAX} lines.`;
    }
  }
  if (!timesMs.length) return "No row has a time.";
  const values = (points: Map<number, number | null>) => timesMs.map((ms) => points.get(ms) ?? null);
  return { timesMs, series: [...series].map(([name, points]) => ({ name: excerpt(name), values: values(points) })) };
}

function Lines({ result }: { result: Result }) {
  const found = useMemo(() => lines(result), [result]);
  if (typeof found === "string") return <p class="muted">No plot. {found}</p>;
  const label = `Lines of ${found.series.map(({ name }) => name).join(", ")} at ${count(found.timesMs.length, "time")}`;
  return (
    <Card title="Plot">
      <Plot label={label} height={240} spansDays {...found} />
    </Card>
  );
}

function Bars({ result: { rows }, name, index }: { result: Result; name: string; index: number }) {
  if (rows.length > BARS_MAX) return <p class="muted">No plot. It has at most {BARS_MAX} bars.</p>;
  const values = rows.map((row) => Number(row[index]));
  const top = Math.max(...values.map(Math.abs)) || 1;
  return (
    <Card title="Plot" tools={<span class="muted">{name}</span>}>
      <div class="bars" role="img" aria-label={`Bars of ${name} for ${count(rows.length, "row")}`}>
        {values.map((value, at) => (
          <div key={at}>
            <span>{text(rows[at]?.[0])}</span>
            <Bar share={Math.abs(value) / top} tone={value < 0 ? "bad" : "info"} />
            <span class="number">{rows[at]?.[index] === null ? "null" : number(value)}</span>
          </div>
        ))}
      </div>
    </Card>
  );
}

export function Chart({ result }: { result: Result }) {
  const measures = numeric(result);
  const [first] = measures;
  if (!first || !result.rows.length) return null;
  if (["time", "date"].includes(result.columns[0]?.kind ?? "")) return <Lines result={result} />;
  // With further texts, the rows are records rather than groups.
  return measures.length === result.columns.length - 1 ? <Bars result={result} {...first} /> : null;
}
