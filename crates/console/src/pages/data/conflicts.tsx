// Values that lost against a concurrent write in another region, and their restoration.

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { api, body, isProblem, type Schema } from "../../api/client";
import { useSession } from "../../api/session";
import { text } from "../../lib/format";
import { useLoad } from "../../lib/load";
import { link } from "../../lib/route";
import { Button } from "../../ui/form";
import { LongList } from "../../ui/long-list";
import { Badge, Card, Loaded, type Parent } from "../../ui/parts";
import { Ago, Time } from "../../ui/time";
import { toast } from "../../ui/toast";

export const RECORD = "/v1/tenants/{tenant}/tables/{table}/records/{key}";

export interface RecordPath {
  tenant: string;
  table: string;
  key: string;
}

type Conflict = Schema<"ConflictView">;

/** The API lists the conflicts of a whole tenant. So many pages are read before the user has to ask for more. */
const PAGES_FIRST = 4;

async function read(tenant: string, pages: number) {
  const all: Conflict[] = [];
  let page_token: string | undefined;
  for (let page = 0; page === 0 || (page_token && page < pages); page++) {
    const query = { values: "text", limit: 500, page_token } as const;
    const list = await body(api.GET("/v1/tenants/{tenant}/conflicts", { params: { path: { tenant }, query } }));
    all.push(...list.conflicts);
    page_token = list.next_page_token ?? undefined;
  }
  return { all: all.sort((one, other) => other.won_ms - one.won_ms), hasMore: Boolean(page_token) };
}

function Conflicts(props: {
  only: (conflict: Conflict) => boolean;
  row: (conflict: Conflict, index: number) => ComponentChildren;
}) {
  const { tenant } = useSession();
  const [pages, setPages] = useState(PAGES_FIRST);
  const load = useLoad(() => read(tenant, pages), [pages]);
  return (
    <Card title="Conflicts">
      <Loaded load={load}>
        {({ all, hasMore }) => (
          <>
            {all.some(props.only) ? (
              <LongList items={all.filter(props.only)} row={props.row} />
            ) : (
              <p class="muted">None found.</p>
            )}
            {hasMore && <Button onClick={() => setPages(pages * 4)}>Search more conflicts</Button>}
          </>
        )}
      </Loaded>
    </Card>
  );
}

export const TableConflicts = ({ table }: { table: string }) => (
  <Conflicts
    only={(conflict) => conflict.table === table}
    row={({ key, field, won_ms }, index) => (
      <p key={index} class="row spread">
        <a href={link("data", { table, key })}>
          {key}: {field}
        </a>
        <span class="muted">
          <Ago ms={won_ms} />
        </span>
      </p>
    )}
  />
);

/** Writes the value that lost, unless the record is no longer as it is shown. */
async function restore(path: RecordPath, record: Schema<"RecordView"> | null, field: string, value: unknown) {
  const fields = { [field]: value };
  try {
    if (record)
      await api.PATCH(RECORD, { params: { path, header: { "If-Match": `"${record.etag}"` } }, body: { set: fields } });
    else await api.PUT(RECORD, { params: { path, header: { "If-None-Match": "*" } }, body: { fields } });
  } catch (error) {
    throw isProblem(error, "precondition-failed") ? new Error("The record has changed. Reload it and retry.") : error;
  }
  toast(`Restored ${field}`);
}

export function RecordConflicts({
  path,
  record,
  done,
}: {
  path: RecordPath;
  record: Schema<"RecordView"> | null;
  done: () => void;
}) {
  const { may } = useSession();
  function row({ field, won, won_region, won_ms, lost, lost_region, lost_ms }: Conflict, index: number) {
    const isCurrent = (value: unknown) => field && text(record?.fields[field] ?? null) === text(value);
    const current = <Badge tone="good">current</Badge>;
    return (
      <div key={index} class="conflict">
        <h3>{field ?? "the whole record"}</h3>
        <Side title={`Won, from ${won_region}`} ms={won_ms} value={won}>
          {isCurrent(won) && current}
        </Side>
        <Side title={`Lost, from ${lost_region}`} ms={lost_ms} value={lost}>
          {isCurrent(lost)
            ? current
            : field &&
              may("record.write") && (
                <Button onClick={() => restore(path, record, field, lost).finally(done)}>
                  {lost === null ? "Clear the field" : "Restore this value"}
                </Button>
              )}
        </Side>
      </div>
    );
  }
  return <Conflicts only={({ table, key }) => table === path.table && key === path.key} row={row} />;
}

const Side = ({ title, ms, value, children }: Parent & { title: string; ms: number; value: unknown }) => (
  <div>
    <p class="muted small">
      {title} <Time ms={ms} />
    </p>
    <pre>{value === null ? <i>cleared or deleted</i> : text(value)}</pre>
    {children}
  </div>
);
