// Live views of incidents. Every read is in the audit log, so they are read again only when something has changed.

import { useEffect } from "preact/hooks";
import { api, body } from "../../api/client";
import { MINUTE_MS } from "../../lib/format";
import { type Load, useLoad } from "../../lib/load";

const REVISION_MS = 600;
/** Risks decay and bursts go on without a new revision. */
const AGE_MS_MAX = MINUTE_MS;

const readRevision = async () => (await body(api.GET("/v1/incidents/revision"))).revision;

export function useLive<T>(read: () => Promise<T>, inputs: unknown[]): Load<T> {
  // The revision is read first, so the value is at least as new.
  const load = useLoad(async () => ({ revision: await readRevision(), value: await read() }), inputs, AGE_MS_MAX);
  const polled = useLoad(async () => ({ revision: await readRevision() }), [], REVISION_MS);
  useEffect(() => {
    if (load.data && polled.data && polled.data.revision !== load.data.revision) load.reload();
  }, [polled.data]);
  return { data: load.data?.value, error: load.error ?? polled.error, reload: load.reload };
}
