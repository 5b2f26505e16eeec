// The actions on one incident or on many, as buttons and keys.

import type { ComponentChildren } from "preact";
import { api } from "../../api/client";
import { useSession } from "../../api/session";
import { count, HOUR_MS } from "../../lib/format";
import { type Shortcut, useKeys } from "../../lib/keys";
import type { Params } from "../../lib/route";
import { showDialog } from "../../ui/dialog";
import { Button, Input, oneOf, Select, Textarea } from "../../ui/form";
import { attempt, forEach, toast } from "../../ui/toast";
import { showMergeDialog } from "./merge";

export const SEVERITIES = ["critical", "high", "medium", "low", "informational"] as const;
const STATUSES = ["in_progress", "on_hold", "resolved"] as const;
const VERDICTS = ["true_positive", "benign", "false_positive"] as const;

/** The incidents to act on, and the function that is called afterwards. */
export interface Target {
  ids: string[];
  /** The version that is shown of a single incident. Of two people who take it at once, one is refused. */
  etag?: string;
  done: () => void;
}

type Send = (params: { path: { id: string } }, values: Params) => Promise<unknown>;

export const Reason = ({ required = false }) => <Input label="Reason" name="why" required={required} />;

export const MuteFields = () => (
  <>
    <p class="muted">A mute stops pages. Alerts and incidents are still created.</p>
    <Reason required />
    <Select label="For" name="hours" options={{ 2: "2 hours", 8: "8 hours", 24: "1 day", 72: "3 days" }} />
  </>
);

export const muteOf = ({ hours, why = "" }: Params) => ({ until_ms: Date.now() + Number(hours) * HOUR_MS, why });

interface Action {
  key: string;
  label: string;
  /** The fields of a dialog, if the action needs any. */
  fields?: ComponentChildren;
  send: Send;
}

const actionsOf = (login: string, etag?: string): Action[] => [
  { key: "a", label: "Acknowledge", send: (params) => api.POST("/v1/incidents/{id}/acknowledge", { params }) },
  {
    key: "t",
    label: "Take",
    send: (params) =>
      api.POST("/v1/incidents/{id}/assign", {
        params,
        headers: { "If-Match": etag && `"${etag}"` },
        body: { assignee: login },
      }),
  },
  {
    key: "o",
    label: "Assign",
    fields: <Input label="Owner (empty for nobody)" name="assignee" />,
    send: (params, { assignee }) =>
      assignee
        ? api.POST("/v1/incidents/{id}/assign", { params, body: { assignee } })
        : api.POST("/v1/incidents/{id}/unassign", { params }),
  },
  {
    key: "c",
    label: "Comment",
    fields: <Textarea label="Comment (Ctrl+Enter sends it)" name="text" required />,
    send: (params, { text = "" }) => api.POST("/v1/incidents/{id}/comments", { params, body: { text } }),
  },
  {
    key: "s",
    label: "Set status",
    fields: (
      <>
        <Select label="Status" name="status" options={STATUSES} />
        <Reason />
      </>
    ),
    send: (params, { status, why }) =>
      api.POST("/v1/incidents/{id}/status", {
        params,
        body: { status: oneOf(STATUSES, status) ?? "in_progress", why },
      }),
  },
  {
    key: "v",
    label: "Set severity",
    fields: (
      <>
        <Select label="Severity" name="severity" options={[...SEVERITIES, "as its alerts"]} />
        <Reason required />
      </>
    ),
    send: (params, { severity, why }) =>
      api.POST("/v1/incidents/{id}/severity", { params, body: { severity: oneOf(SEVERITIES, severity), why } }),
  },
  {
    key: "z",
    label: "Mute",
    fields: <MuteFields />,
    send: (params, values) => api.POST("/v1/incidents/{id}/suppress", { params, body: muteOf(values) }),
  },
  {
    key: "e",
    label: "Close",
    fields: (
      <>
        <Textarea label="Cause" name="cause" required />
        <Textarea label="Actions taken" name="actions" required />
        <Select label="Verdict" name="verdict" options={["undecided", ...VERDICTS]} />
        <p class="muted">Benign: the rules were right, and the activity was allowed.</p>
      </>
    ),
    send: (params, { cause, actions, verdict }) =>
      api.POST("/v1/incidents/{id}/close", { params, body: { cause, actions, verdict: oneOf(VERDICTS, verdict) } }),
  },
];

function begin({ label, fields, send }: Action, { ids, done }: Target) {
  const title = `${label}: ${count(ids.length, "incident")}`;
  // A retry after a partial failure must not repeat what has worked.
  const left = new Set(ids);
  async function run(values: Params) {
    await forEach([...left], (id) => send({ path: { id } }, values).then(() => left.delete(id))).finally(done);
    toast(`${title} done`);
  }
  return fields ? showDialog({ title, content: fields, submit: label, run }) : run({});
}

export function Actions(target: Target) {
  const { login, may } = useSession();
  const isPossible = target.ids.length > 0 && may("incident.manage");
  const all: Shortcut[] = actionsOf(login, target.etag).map((action) => ({
    ...action,
    run: () => begin(action, target),
  }));
  all.splice(-1, 0, { key: "m", label: "Merge", run: () => showMergeDialog(target.ids, target.done) });
  useKeys(all.map((action) => ({ ...action, run: () => isPossible && attempt(action.run) })));
  return (
    <div class="row actions">
      {all.map(({ key, label, run }) => (
        <Button key={key} shortcut={key} disabled={!isPossible} onClick={run}>
          {label}
        </Button>
      ))}
    </div>
  );
}
