// One event: a row with its whole message, which opens to its fields.

import { text } from "../../lib/format";
import { entityLink } from "../../ui/entity";
import { Disclosure, Table } from "../../ui/parts";
import { Time } from "../../ui/time";
import { isSearchable, term } from "./terms";

/** A row of the table `events`. */
export interface Event {
  time: string;
  tenant: string;
  raw: string;
  fields: Record<string, unknown>;
  user_name?: string;
  src_address?: string;
  host?: string;
  status?: string;
  operation?: string;
  resource?: string;
  message?: string;
}

/** Returns the URL of the current search with one more term. */
export type Narrow = (term: string) => string;

interface Props {
  event: Event;
  narrow: Narrow;
}

const messageOf = ({ message, operation, resource = "", raw }: Event) =>
  message ?? (operation ? `${operation} ${resource}` : raw);

export function EventRow({ event, narrow }: Props) {
  const summary = (
    <>
      <Time ms={Date.parse(event.time)} />
      <span>{event.user_name}</span>
      <span>{event.src_address}</span>
      <span>{event.host}</span>
      <span class="message">{messageOf(event)}</span>
    </>
  );
  return (
    <Disclosure class={event.status === "Failure" ? "event failed" : "event"} summary={summary}>
      <Detail event={event} narrow={narrow} />
    </Disclosure>
  );
}

function Detail({ event, narrow }: Props) {
  const entities = Object.entries({ user: event.user_name, address: event.src_address, host: event.host });
  return (
    <>
      <div class="row">
        {entities.map(
          ([kind, name]) =>
            name && (
              <a key={kind} class="button" href={entityLink(`${kind}:${name}`, Date.parse(event.time))}>
                More of {kind} {name}
              </a>
            ),
        )}
      </div>
      <pre>{event.raw}</pre>
      <Table columns={["Field", "Value", "Filter"]}>
        {Object.entries(event.fields).map(([field, value]) => (
          <tr key={field}>
            <th scope="row">{field}</th>
            <td class="message">{text(value)}</td>
            <td class="nowrap">
              {isSearchable(field) && typeof value !== "object" && (
                <>
                  <a href={narrow(term(field, text(value)))}>only</a> ·{" "}
                  <a href={narrow(`not ${term(field, text(value))}`)}>without</a>
                </>
              )}
            </td>
          </tr>
        ))}
      </Table>
    </>
  );
}
