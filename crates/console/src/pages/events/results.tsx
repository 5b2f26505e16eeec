// The result of a search with words: histogram, frequent values and events.

import { useMemo, useState } from "preact/hooks";
import { number } from "../../lib/format";
import { useLoad } from "../../lib/load";
import { link } from "../../lib/route";
import { Button } from "../../ui/form";
import { LongList } from "../../ui/long-list";
import { Bar, Card, Empty, Loaded } from "../../ui/parts";
import { type Event, EventRow, type Narrow } from "./event";
import { Histogram } from "./histogram";
import { Notes, type Scope, search } from "./job";
import { narrowed, term } from "./terms";

const ROWS_FIRST = 500;
const ROWS_MAX = 10_000;
const FACETS = [
  ["user", "user_name"],
  ["address", "src_address"],
  ["host", "host"],
  ["status", "status"],
  ["action", "operation"],
  ["tenant", "tenant"],
] as const;
const FACET_VALUES = 5;

export function Results({ query, scope }: { query: string; scope: Scope }) {
  const [limit, setLimit] = useState(ROWS_FIRST);
  const load = useLoad((signal) => search({ ...scope, query, limit }, signal), [query, scope, limit]);
  const params = { q: query, tenant: scope.tenant, from: scope.from_ms, to: scope.to_ms };
  const narrow: Narrow = (by) => link("events", { ...params, q: narrowed(query, by) });
  return (
    <Loaded load={load}>
      {(job) => {
        const events = job.rows as Event[];
        const more = job.truncated && limit < ROWS_MAX && (
          <Button onClick={() => setLimit(ROWS_MAX)}>Load up to {number(ROWS_MAX)}</Button>
        );
        return (
          <>
            <Notes job={job} />
            {events.length ? (
              <>
                <Histogram query={query} scope={scope} zoom={(from, to) => link("events", { ...params, from, to })} />
                <div class="with-side narrow">
                  <Card
                    title={job.truncated ? `The newest ${number(events.length)}` : "All matches, newest first"}
                    tools={more}
                  >
                    <div>
                      <div class="event columns" aria-hidden="true">
                        {["Time", "User", "From", "Host", "Message"].map((name) => (
                          <span key={name}>{name}</span>
                        ))}
                      </div>
                      <LongList
                        items={events}
                        row={(event, index) => <EventRow key={index} event={event} narrow={narrow} />}
                      />
                    </div>
                  </Card>
                  <Facets events={events} narrow={narrow} />
                </div>
              </>
            ) : (
              <Empty>No event matches.</Empty>
            )}
          </>
        );
      }}
    </Loaded>
  );
}

function frequent(values: (string | undefined)[]) {
  const counts = new Map<string, number>();
  for (const value of values) if (value) counts.set(value, (counts.get(value) ?? 0) + 1);
  return [...counts].sort(([, one], [, other]) => other - one).slice(0, FACET_VALUES);
}

function Facets({ events, narrow }: { events: Event[]; narrow: Narrow }) {
  const facets = useMemo(
    () => FACETS.map(([field, column]) => ({ field, values: frequent(events.map((event) => event[column])) })),
    [events],
  );
  return (
    <Card title={`Frequent in these ${number(events.length)}`}>
      {facets.map(
        ({ field, values }) =>
          values.length > 0 && (
            <div key={field}>
              <h3>{field}</h3>
              {values.map(([value, count]) => (
                <a key={value} class="facet" href={narrow(term(field, value))} title={value}>
                  <span>{value}</span>
                  <span class="muted">{number(count)}</span>
                  <Bar share={count / events.length} />
                </a>
              ))}
            </div>
          ),
      )}
    </Card>
  );
}
