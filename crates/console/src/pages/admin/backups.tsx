// Backups: the state of each region, and the schedule, recordings and test restores of this one.

import { useEffect, useState } from "preact/hooks";
import { api, body, type Schema } from "../../api/client";
import { useSession } from "../../api/session";
import { bytes, count, DAY_MS, duration, MINUTE_MS, number } from "../../lib/format";
import { useLoad } from "../../lib/load";
import { link } from "../../lib/route";
import { Button } from "../../ui/form";
import { Badge, Card, Empty, Facts, Heading, Loaded, Table } from "../../ui/parts";
import { Ago, Time } from "../../ui/time";
import { Notices } from "./parts";

type State = Schema<"Backups">;

const IDLE_MS = 10_000;
const WAITING_MS = 1000;
/** The age at which the node reports a test restore as overdue. */
const OVERDUE_MS = 8 * DAY_MS;

export function Backups() {
  const { may } = useSession();
  const [request, setRequest] = useState<{ atMs: number; isFull: boolean }>();
  const load = useLoad(
    (signal) => body(api.GET("/v1/backups", { params: { query: { others: true } }, signal })),
    [],
    IDLE_MS,
  );
  const { last, to } = load.data ?? {};
  const isDone = request && last && (request.isFull ? last.full_ms : last.moment_ms) >= request.atMs;
  useEffect(() => {
    if (!request || isDone) return;
    const timer = setInterval(load.reload, WAITING_MS);
    return () => clearInterval(timer);
  }, [request, isDone, load.reload]);
  async function backUp(isFull: boolean) {
    const { requested_ms } = await body(api.POST("/v1/backups", { params: { query: { full: isFull } } }));
    setRequest({ atMs: requested_ms ?? 0, isFull });
  }
  return (
    <>
      <Heading title="Backups">
        <span class="muted grow">{load.data && `of region ${load.data.region}`}</span>
        {to && may("cluster.manage") && (
          <>
            <Button onClick={() => backUp(true)}>Full backup</Button>
            <Button class="primary" onClick={() => backUp(false)}>
              Back up now
            </Button>
          </>
        )}
      </Heading>
      {request && (
        <p class={`notice ${isDone ? "good" : ""}`} role="status">
          {isDone ? "The requested backup is written." : "A backup is requested, and not written yet."}
        </p>
      )}
      <Loaded load={load}>
        {(state) => (
          <>
            <Notices
              tone="bad"
              texts={[
                !state.to && "This region is not backed up: add a section [backup] to its settings.",
                state.failed && `The latest attempt failed: ${state.failed}`,
              ]}
            />
            {/* A notice begins with a capital, which would change the name of a setting. */}
            <Notices texts={state.concerns.map((concern) => concern.replace(/^backup\./, "The setting $&"))} />
            <Regions state={state} />
            {state.to && <RestorePoints key={state.last?.full_ms} />}
            {state.to && (
              <div class="tiles">
                <Schedule state={state} />
                <TestRestores tests={state.test_restores} />
                <Recordings state={state} />
              </div>
            )}
          </>
        )}
      </Loaded>
    </>
  );
}

function Regions({ state }: { state: State }) {
  const endpoints = useLoad(() => body(api.GET("/v1/endpoints")), []);
  const address = (region: string) => endpoints.data?.regions.find(({ name }) => name === region)?.api[0];
  const own = { region: state.region, reported: !!state.to, last: state.last, failed: state.failed };
  return (
    <Card title="Regions">
      <Table class="stacked" columns={["Region", "State", "Last backup", "Number", "Size", "Last full backup"]}>
        {[own, ...(state.others ?? [])].map(({ region, reported, last, failed }, isOther) => (
          <tr key={region}>
            <th scope="row">
              {isOther && address(region) ? (
                <a href={`${address(region)}/console${link("backups")}`}>{region}</a>
              ) : (
                region
              )}
            </th>
            <td>
              {!reported ? (
                <Badge tone="bad">{isOther ? "not backed up, or silent" : "not backed up"}</Badge>
              ) : failed ? (
                <>
                  <Badge tone="bad">failed</Badge> <span class="verbatim">{failed}</span>
                </>
              ) : (
                <Badge tone={last ? "good" : "warn"}>{last ? "written" : "none yet"}</Badge>
              )}
            </td>
            <td>{last && <Ago ms={last.moment_ms} />}</td>
            <td data-label="number">{last && number(last.number)}</td>
            <td>{last && bytes(last.bytes)}</td>
            <td data-label="full">{last && <Ago ms={last.full_ms} />}</td>
          </tr>
        ))}
      </Table>
    </Card>
  );
}

/** The node lists the destination for this, so it is read less often than the rest. */
function RestorePoints() {
  const load = useLoad(
    (signal) => body(api.GET("/v1/backups", { params: { query: { chains: true } }, signal })),
    [],
    MINUTE_MS,
  );
  return (
    <Card title="Restore points" tools={<span class="muted">each full backup with its increments</span>}>
      <Loaded load={load}>
        {({ chains }) =>
          chains ? (
            <Table class="stacked" columns={["Any moment from", "Until", "Backups", "State"]}>
              {chains.map(({ first, last, restorable_ms, until_ms, continues, broken }, index) => {
                const next = chains[index - 1];
                const endMs = !broken && next?.continues ? next.from_ms : until_ms;
                return (
                  <tr key={first}>
                    <td data-label="from">
                      <Time ms={Math.min(restorable_ms, endMs)} />
                    </td>
                    <td data-label="until">
                      <Time ms={endMs} />
                    </td>
                    <td data-label="backups">{first === last ? first : `${first} to ${last}`}</td>
                    <td>
                      {broken ? <Badge tone="bad">files are lost or damaged</Badge> : "files not checked here"}{" "}
                      {!continues && index < chains.length - 1 && <Badge tone="warn">after a gap</Badge>}
                    </td>
                  </tr>
                );
              })}
            </Table>
          ) : (
            <Empty>The destination has no backup that can be read.</Empty>
          )
        }
      </Loaded>
    </Card>
  );
}

const Schedule = ({ state }: { state: State }) => (
  <Card title="Schedule">
    <Facts
      of={{
        Destination: <code class="verbatim">{state.to}</code>,
        Site: [state.site, state.environment].filter(Boolean).join(", "),
        Interval: `${duration(state.every_seconds * 1000)}, while anything is new`,
        "Full backups": `every ${count(state.full_every_days, "day")}`,
        Kept: count(state.keep_days, "day"),
        "Object lock": state.lock_days ? count(state.lock_days, "day") : "none",
        "Recovery points":
          state.classes.some(({ tenants }) => tenants) &&
          state.classes
            .filter(({ tenants }) => tenants)
            .map(({ name, tenants, recovery_point_seconds }) => (
              <div key={name}>
                {duration(recovery_point_seconds * 1000)}: {name}, {count(tenants, "tenant")}
              </div>
            )),
        "Signing key": <code class="verbatim">{state.signer}</code>,
      }}
    />
  </Card>
);

function TestRestores({ tests }: { tests: State["test_restores"] }) {
  const { may } = useSession();
  const { succeeded_ms, took_ms } = tests ?? {};
  return (
    <Card
      title="Test restores"
      tools={may("audit.read") && <a href={link("audit", { action: "backup.restore" })}>Reports</a>}
    >
      <Notices
        texts={[
          !tests && "No backup zone reports to this region: set backup.zone in its settings.",
          tests && !succeeded_ms && "The backup zone has not reported a successful restore yet.",
        ]}
      />
      {succeeded_ms && (
        <Facts
          of={{
            "Last success": (
              <>
                <Ago ms={succeeded_ms} /> {Date.now() - succeeded_ms > OVERDUE_MS && <Badge tone="bad">overdue</Badge>}
              </>
            ),
            Took: duration(took_ms ?? 0),
          }}
        />
      )}
      <p class="muted">A test restore that fails becomes an incident.</p>
    </Card>
  );
}

function Recordings({ state: { recordings, last } }: { state: State }) {
  const files = (files: number, tone: string) => <Badge tone={files ? tone : "good"}>{count(files, "file")}</Badge>;
  return (
    <Card title="Recordings">
      {recordings ? (
        <>
          <Facts
            of={{
              Copied: `up to backup ${number(recordings.through)} of ${number(last?.number ?? 0)}`,
              "Missing, tried again": files(recordings.missing, "bad"),
              "Deleted before their copy": files(recordings.purged, "warn"),
            }}
          />
          {recordings.purged > 0 && (
            <p class="muted">
              A deleted file needs no action: only a restore to a moment at which it existed lacks it.
            </p>
          )}
          <Notices texts={[recordings.failed]} />
        </>
      ) : (
        <p class="muted">No backup has a bucket of recordings yet.</p>
      )}
    </Card>
  );
}
