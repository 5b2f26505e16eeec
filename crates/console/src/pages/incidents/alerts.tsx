// Alerts with their events, and the reasons why each event matched.

import { api, body, orNull, type Schema } from "../../api/client";
import { useSession } from "../../api/session";
import { count, MINUTE_MS, parseTime, shortId } from "../../lib/format";
import { useLoad } from "../../lib/load";
import { go, here, link, type Params } from "../../lib/route";
import { Entity } from "../../ui/entity";
import { Button, Filter, Form, Input, oneOf, Submit } from "../../ui/form";
import { LongList } from "../../ui/long-list";
import { Badge, Disclosure, Empty, Facts, Heading, Loaded, Note, Table } from "../../ui/parts";
import { Time } from "../../ui/time";
import { showExceptionDialog } from "../admin/exception-dialog";
import { SEVERITIES } from "./actions";

const NO_TEXT = "Alerts do not store the text of a tenant's events: open it to read the archive.";

/** The list of alerts. It is the queue of a tenant's own analysts, who see no incidents. */
export function Alerts({ params }: { params: Params }) {
  const query = {
    entity: params.entity,
    rule: params.rule,
    severity: oneOf(SEVERITIES, params.severity),
    from_ms: parseTime(params.from),
    to_ms: parseTime(params.to),
    page_token: params.after,
  };
  const load = useLoad(() => body(api.GET("/v1/alerts", { params: { query } })), [query], MINUTE_MS);
  return (
    <>
      <Heading title="Alerts" />
      <Form class="filters" run={(values) => go(link("alerts", values))}>
        <Input label="Entity" name="entity" initial={params.entity} placeholder="user:ann" data-search />
        <Input label="Rule" name="rule" initial={params.rule} />
        <Filter label="Minimum severity" name="severity" initial={params.severity} options={["any", ...SEVERITIES]} />
        <Input label="From" name="from" type="datetime-local" step={1} initial={params.from} />
        <Input label="Before" name="to" type="datetime-local" step={1} initial={params.to} />
        <Submit>Filter</Submit>
      </Form>
      <Loaded load={load}>
        {({ alerts, next_page_token, note }) => (
          <div class="card">
            <div>
              {alerts.map((alert) => (
                <Alert key={alert.id} alert={alert} />
              ))}
            </div>
            <Note text={note} />
            {!alerts.length && <Empty>No alert matches.</Empty>}
            {next_page_token && <a href={here({ after: next_page_token })}>Older alerts</a>}
          </div>
        )}
      </Loaded>
    </>
  );
}

export function Alert({ alert }: { alert: Schema<"AlertView"> }) {
  const entities = alert.about.slice(0, 3).map(({ first }) => first[0]?.entity);
  const summary = (
    <>
      <Time ms={alert.time_ms} />
      <Badge tone={alert.severity} />
      <b>{alert.title}</b>
      <span class="muted">{[count(alert.count ?? 1, "event"), ...entities].join(" · ")}</span>
    </>
  );
  return (
    <Disclosure summary={summary}>
      <Detail id={alert.id} />
    </Disclosure>
  );
}

function Detail({ id }: { id: string }) {
  const session = useSession();
  const load = useLoad(() => body(api.GET("/v1/alerts/{id}", { params: { path: { id } } })), [id]);
  return (
    <Loaded load={load}>
      {(alert) => (
        <>
          <Facts
            of={{
              Rule: (
                <>
                  <a href={link("rules", { rule: alert.rule })}>{alert.name ?? alert.rule}</a> {alert.description}
                </>
              ),
              "All events have": Object.entries(alert.group ?? {})
                .map((pair) => pair.join(" = "))
                .join(", "),
              Entities: (
                <span class="row entities">
                  {alert.entities.map((entity) => (
                    <Entity key={entity} entity={entity} atMs={alert.last_ms} />
                  ))}
                </span>
              ),
              Incident: session.seesIncidents && alert.incident && (
                <a href={link("incident", { id: alert.incident })}>{shortId(alert.incident)}</a>
              ),
            }}
          />
          {/* The detector's own alerts have no rule that a filter could name. */}
          {!alert.rule.startsWith("holdfast-") && (
            <div>
              <Button onClick={() => showExceptionDialog(session, alert.rule, alert.entities)}>
                Write an exception
              </Button>
            </div>
          )}
          <LongList
            items={alert.events}
            row={(event) => (
              <Disclosure
                key={event.id}
                summary={
                  <>
                    <Time ms={event.time_ms} />
                    {event.text ? <span class="message">{event.text}</span> : <span class="muted">{NO_TEXT}</span>}
                  </>
                }
              >
                <Why id={id} event={event.id} />
              </Disclosure>
            )}
          />
        </>
      )}
    </Loaded>
  );
}

function Why(path: { id: string; event: string }) {
  const load = useLoad(
    () => body(api.GET("/v1/alerts/{id}/events/{event}", { params: { path } })).catch(orNull),
    [path],
  );
  return (
    <Loaded load={load}>
      {(found) =>
        found ? (
          <>
            <pre>{found.raw}</pre>
            {found.matches.map((match) => (
              <Match key={match.title} match={match} />
            ))}
            {!found.matches.length && <p class="notice">The current rules of this alert no longer match the event.</p>}
          </>
        ) : (
          <p class="notice">The event is not in this region's archive, or requires the role auditor.</p>
        )
      }
    </Loaded>
  );
}

const Match = ({ match }: { match: Schema<"RuleMatch"> }) => (
  <>
    <p>
      Matches <b>{match.title}</b> by the condition <code>{match.condition}</code>:
    </p>
    <Table columns={["Selection", "Field", "Expected", "Actual", "Matches"]}>
      {match.fields.map(({ selection, field, tests, values, holds }, index) => (
        <tr key={index}>
          <td>{selection}</td>
          <th scope="row">{field}</th>
          <td class="message">{tests.join(", ")}</td>
          <td class="message">{values.join(", ")}</td>
          <td>
            <Badge tone={holds ? "good" : "none"}>{holds ? "yes" : "no"}</Badge>
          </td>
        </tr>
      ))}
    </Table>
  </>
);
