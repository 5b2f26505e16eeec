// Searches and hunts. They are jobs of the node, which are followed to their end and cancelled if nobody waits.

import { api, body, isProblem, type Schema } from "../../api/client";

type Job = Schema<"JobView">;

/** The tenant and the time span of a search. */
export interface Scope {
  tenant?: string;
  from_ms: number;
  to_ms: number;
}

const POLL_MS = 250;
/** A tenant runs one job at a time. A refused one is tried this often, each second, before the refusal is shown. */
const TRIES_MAX = 10;
/** The time that the first request waits. Only its response has the id that cancels the job. */
const wait_ms = 1000;

const pause = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms));

export const search = (request: Schema<"EventSearch">, signal: AbortSignal) =>
  run(() => body(api.POST("/v1/events/search", { body: { ...request, wait_ms } })), signal);

export const hunt = (request: Schema<"EventHunt">, signal: AbortSignal) =>
  run(() => body(api.POST("/v1/events/hunt", { body: { ...request, wait_ms } })), signal);

async function begin(send: () => Promise<Job>, signal: AbortSignal): Promise<Job> {
  for (let tries = 1; ; tries++) {
    signal.throwIfAborted();
    try {
      return await send();
    } catch (error) {
      if (tries === TRIES_MAX || !isProblem(error, "too-many-requests")) throw error;
      await pause(1000);
    }
  }
}

/** Returns the finished job with all its rows. */
async function run(send: () => Promise<Job>, signal: AbortSignal): Promise<Job> {
  let job = await begin(send, signal);
  const path = { id: job.id };
  const rows = [...job.rows];
  while (job.state === "running" || job.next != null) {
    if (job.state === "running") await pause(POLL_MS);
    if (signal.aborted) {
      await api.DELETE("/v1/events/jobs/{id}", { params: { path } });
      throw signal.reason;
    }
    job = await body(api.GET("/v1/events/jobs/{id}", { params: { path, query: { after: rows.length, limit: 1000 } } }));
    rows.push(...job.rows);
  }
  if (job.state !== "done") throw new Error(job.problem ?? job.state);
  return { ...job, rows };
}

/** Says what a result lacks: events that the caller may not see, damaged files, and likely mistakes. */
export const Notes = ({ job }: { job: Job }) => (
  <>
    {job.notes.map((note) => (
      <p key={note} class="notice" role="note">
        {note}
      </p>
    ))}
    {Object.entries(job.broken).map(([file, why]) => (
      <p key={file} class="notice bad">
        The file {file} was skipped: {why}
      </p>
    ))}
  </>
);
