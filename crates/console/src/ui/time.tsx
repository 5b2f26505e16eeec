// Times, and distances from now that keep counting.

import { DAY_MS, duration, time } from "../lib/format";
import { Store, useStore } from "../lib/store";
import { Badge } from "./parts";

const tick = new Store(0);
setInterval(() => tick.set(tick.value + 1), 1000);

export const Time = ({ ms }: { ms: number }) => <time>{time(ms)}</time>;

export function Ago({ ms }: { ms: number }) {
  useStore(tick);
  const ageMs = Date.now() - ms;
  return <time title={time(ms)}>{ageMs < 10_000 ? "just now" : `${duration(ageMs)} ago`}</time>;
}

export function Deadline({ ms }: { ms: number }) {
  useStore(tick);
  const leftMs = ms - Date.now();
  return (
    <Badge tone={leftMs < 0 ? "critical" : leftMs < DAY_MS ? "bad" : "warn"}>
      <time title={time(ms)}>
        {duration(Math.abs(leftMs))} {leftMs < 0 ? "overdue" : "left"}
      </time>
    </Badge>
  );
}
