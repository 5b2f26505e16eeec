// Plots over time, drawn by uPlot.

import { useLayoutEffect, useRef } from "preact/hooks";
import uPlot from "uplot";
import { DAY_MS, MINUTE_MS, number, time } from "../lib/format";
import { useStore } from "../lib/store";
import { theme } from "../lib/theme";

const COLOURS = ["#3b82f6", "#e0850b", "#12a594", "#b45fd8", "#e5484d", "#7c9a1d", "#d6409f", "#0ea5c9", "#8b8d98"];

/** The steps of an axis that counts. */
const WHOLE_STEPS = Array.from({ length: 12 }, (_, power) => [1, 2, 5].map((step) => step * 10 ** power)).flat();

const compact = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });

interface Props {
  /** The description for screen readers. */
  label: string;
  timesMs: number[];
  series: { name: string; values: (number | null)[] }[];
  height: number;
  /** The minimum extent of the y axis. */
  top?: number;
  /** Draws bars of this width instead of lines. */
  barMs?: number;
  /** Whether the legend shows the day beside the time. */
  spansDays?: boolean;
  /** Gets the span that was dragged over, or that of the bar that was clicked. */
  onZoom?: (fromMs: number, toMs: number) => void;
}

export function Plot(props: Props) {
  const element = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot>();
  const latest = useRef(props);
  latest.current = props;
  const isDark = useStore(theme) === "dark";
  const shape = JSON.stringify([props.series.map(({ name }) => name), props.barMs]);

  useLayoutEffect(() => {
    const parent = element.current;
    if (!parent) return;
    const made = new uPlot(options(latest.current, parent.clientWidth, isDark), data(latest.current), parent);
    const observer = new ResizeObserver(() => made.setSize({ width: parent.clientWidth, height: made.height }));
    observer.observe(parent);
    made.over.addEventListener("click", () => {
      const { barMs, onZoom } = latest.current;
      if (!barMs) return;
      const fromMs = Math.floor(made.posToVal(made.cursor.left ?? 0, "x") / barMs) * barMs;
      onZoom?.(fromMs, fromMs + barMs);
    });
    plot.current = made;
    return () => {
      observer.disconnect();
      made.destroy();
    };
  }, [shape, isDark]);

  useLayoutEffect(() => plot.current?.setData(data(latest.current)), [props.timesMs]);
  return <div class="plot" ref={element} role="img" aria-label={props.label} />;
}

const data = ({ timesMs, series }: Props): uPlot.AlignedData => [timesMs, ...series.map(({ values }) => values)];

function options(props: Props, width: number, isDark: boolean): uPlot.Options {
  const { series, height, top = 1, barMs, spansDays, onZoom } = props;
  const grid = { stroke: isDark ? "#262d38" : "#e8ebf0", width: 1 };
  const axis = { stroke: isDark ? "#9aa5b5" : "#566173", grid, ticks: { show: false }, font: "11px system-ui" };
  const zoom = (plot: uPlot) => {
    const at = (left: number) => Math.round(plot.posToVal(left, "x"));
    if (plot.select.width > 0) onZoom?.(at(plot.select.left), at(plot.select.left + plot.select.width));
  };
  return {
    width,
    height,
    ms: 1,
    tzDate: (ms) => uPlot.tzDate(new Date(ms), "Etc/UTC"),
    cursor: {
      y: false,
      drag: { x: Boolean(onZoom), setScale: false, dist: 4 },
      ...(barMs
        ? {
            points: { show: false },
            dataIdx: (plot, _, index, ms) => ((plot.data[0][index] ?? 0) > ms ? index - 1 : index),
          }
        : { sync: { key: "lines" } }),
    },
    scales: { y: { range: (_, min, max) => [Math.min(0, min * 1.08), Math.max(top, max * 1.08)] } },
    axes: [
      { ...axis, size: 24, space: 80, values: (_, splits, __, ___, stepMs) => splits.map((ms) => tick(ms, stepMs)) },
      {
        ...axis,
        ...(barMs && { incrs: WHOLE_STEPS }),
        size: 42,
        space: 26,
        values: (_, splits) => splits.map((value) => compact.format(value)),
      },
    ],
    series: [
      { label: "at", value: (_, ms) => (ms == null ? "latest" : time(ms).slice(barMs || spansDays ? 0 : 11)) },
      ...series.map(({ name }, index) => line(name, COLOURS[index % COLOURS.length], Boolean(barMs))),
    ],
    hooks: { setSelect: [zoom] },
  };
}

function line(label: string, colour: string | undefined, hasBars: boolean): uPlot.Series {
  const bars = {
    fill: colour,
    width: 0,
    paths: uPlot.paths.bars?.({ align: 1, size: [1], gap: 1 }),
    points: { show: false },
  };
  const value: uPlot.Series.Value = (plot, pointed, series, index) => {
    const shown = index == null ? plot.data[series]?.at(-1) : pointed;
    return shown == null ? "–" : number(shown);
  };
  return {
    label,
    stroke: colour,
    width: 1.5,
    value,
    points: { show: true, size: 2, fill: colour },
    ...(hasBars && bars),
  };
}

function tick(ms: number, stepMs: number): string {
  return ms % DAY_MS === 0 ? time(ms).slice(5, 10) : time(ms).slice(11, stepMs < MINUTE_MS ? 19 : 16);
}
