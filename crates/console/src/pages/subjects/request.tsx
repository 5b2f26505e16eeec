// One request of a data subject, and the steps that answer it.

import type { ComponentChildren } from "preact";
import { api, body, type Schema } from "../../api/client";
import { useSession } from "../../api/session";
import { count, singular } from "../../lib/format";
import { link } from "../../lib/route";
import { showDialog } from "../../ui/dialog";
import { saveFile } from "../../ui/file";
import { Button, Input } from "../../ui/form";
import { Badge, Card, Facts, Heading } from "../../ui/parts";
import { Deadline } from "../../ui/time";
import { Matches } from "./matches";

type Request = Schema<"SubjectRequest">;

export const Due = ({ request }: { request: Request }) =>
  request.closed_ms ? <Badge tone="good">answered</Badge> : <Deadline ms={request.due_ms} />;

export function SubjectRequest({ request, changed }: { request: Request; changed: () => void }) {
  const { may, login } = useSession();
  const { id, owner, restricted } = request;
  const isOpen = !request.closed_ms;
  const manages = may("table.manage");
  const searches = isOpen && may("record.read") && (manages || owner === login);

  async function take(act: Schema<"SubjectAct">): Promise<Request> {
    const result = await body(api.POST("/v1/subject-requests/{id}", { params: { path: { id } }, body: act }));
    if (result.searching) return take(act);
    changed();
    const late = result.unconfirmed_regions?.join(", ");
    if (late) throw new Error(`the records are restricted, but still served in ${late} until it is known there`);
    return result;
  }
  async function download() {
    const { exported } = await take({ step: "export" });
    saveFile(`${id}.json`, new Blob([JSON.stringify(exported, null, 2)], { type: "application/json" }));
  }
  function button(step: Schema<"SubjectStep">, label: string, content: ComponentChildren) {
    const confirm = () =>
      showDialog({ title: `${label}: ${id}`, content, submit: label, run: ({ text }) => take({ step, text }) });
    return <Button onClick={confirm}>{label}</Button>;
  }
  return (
    <>
      <Heading title={id}>
        <Due request={request} />
        <span class="grow muted">
          <a href={link("subjects")}>All requests</a>
        </span>
        {searches && <Button onClick={download}>Export</Button>}
        {manages && restricted > 0 && button("lift", "Lift the restriction", <p>The records can be used again.</p>)}
        {manages && isOpen && (
          <>
            {button("restrict", "Restrict", <p>The included records stay stored, but can no longer be used.</p>)}
            {button("erase", "Erase", <EraseWarning id={id} />)}
            {button("close", "Close", <Input label="How it was answered" name="text" required />)}
          </>
        )}
      </Heading>
      <Card title="Request">
        <div class="halves">
          <Facts
            of={{
              Right: request.right,
              Owner: owner,
              "Found in": Object.keys(request.records).join(", "),
              Restricted: restricted > 0 && count(restricted, "record"),
            }}
          />
          <ol class="plain steps">
            {request.steps.map((step, index) => (
              <li key={index}>{singular(step)}</li>
            ))}
          </ol>
        </div>
        {isOpen && !searches && (
          <p class="muted">
            Searching and exporting need a role that reads records. The owner finds this request under Data subjects.
          </p>
        )}
      </Card>
      {searches && <Matches take={take} />}
    </>
  );
}

const EraseWarning = ({ id }: { id: string }) => (
  <>
    <p>The included records and recordings are erased in all regions, with their history. This cannot be undone.</p>
    <Input label={`Type ${id} to confirm`} name="id" pattern={id.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&")} required />
  </>
);
