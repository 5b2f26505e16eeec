// The proposals that this browser has opened, above every page until they are carried out.

import { api, body, isProblem, repeat, type Schema } from "../../api/client";
import { forget, type Proposed, proposed } from "../../api/proposed";
import { useSession } from "../../api/session";
import { MINUTE_MS } from "../../lib/format";
import { useLoad } from "../../lib/load";
import { link, route } from "../../lib/route";
import { Store, useStore } from "../../lib/store";
import { Button } from "../../ui/form";
import { Badge, Card, Loaded } from "../../ui/parts";
import { generatePassword, SECOND_FACTOR, showOutcome } from "../admin/secrets";

/** The proposal that was carried out last. Pages load again when it changes. */
export const carriedOut = new Store(0);

async function carryOut(request: Proposed) {
  const password = request.needsPassword ? generatePassword() : undefined;
  const json = password ? JSON.stringify({ ...JSON.parse(request.body ?? "{}"), password }) : request.body;
  const response = await repeat({ ...request, body: json }).catch((error) => {
    // The effects are no longer those that were approved, and a new proposal has taken this one's place.
    if (isProblem(error, "approval-required") && error.proposal !== request.id) forget(request.id);
    throw error;
  });
  const made: Partial<Schema<"CreatedUser"> & Schema<"NewSecret">> = JSON.parse((await response.text()) || "{}");
  forget(request.id);
  carriedOut.set(request.id);
  showOutcome(`Proposal ${request.id}`, {
    [`First password of ${made.login}`]: password,
    [SECOND_FACTOR]: made.totp_uri,
    [`Secret of ${made.name}`]: made.secret,
  });
}

export function CarryOut({ id }: { id: number }) {
  const { login } = useSession();
  const request = useStore(proposed).find((one) => one.id === id && one.author === login);
  if (!request)
    return (
      <span class="muted">
        This browser does not have the request. Select Carry out in the one that proposed it, or send the same form or
        command again with the same values: it needs no new approval.
      </span>
    );
  return (
    <Button class="primary" onClick={() => carryOut(request)}>
      Carry out
    </Button>
  );
}

export function OwnProposals() {
  const { login } = useSession();
  const { page, params } = useStore(route);
  const ids = useStore(proposed).flatMap(({ id, author }) => (author === login ? id : []));
  return ids.length && !(page === "access" && params.of === "proposals") ? <List ids={ids} /> : null;
}

function List({ ids }: { ids: number[] }) {
  const { login } = useSession();
  async function read() {
    const { proposals } = await body(api.GET("/v1/access/proposals"));
    const own = proposals.filter(({ id, author, stage }) => ids.includes(id) && author === login && stage !== "done");
    // This node may not have a new proposal yet, so one is gone only if a later one is listed.
    const newest = proposals[0]?.id ?? 0;
    for (const id of ids) if (id <= newest && !own.some((one) => one.id === id)) forget(id);
    return own;
  }
  // Each request is audited, so they are rare.
  const load = useLoad(read, [ids], MINUTE_MS);
  if (load.data?.length === 0) return null;
  const tools = (
    <span class="row">
      <a href={link("access", { of: "proposals" })}>All proposals</a>
      <Button onClick={load.reload}>Check again</Button>
    </span>
  );
  return (
    <Card title="Your proposals" tools={tools}>
      <Loaded load={load}>
        {(own) =>
          own.map(({ id, stage, effects, decided_by }) => (
            <p key={id} class="row">
              <span class="verbatim">
                <b>{id}</b> {effects.join("; ")}
              </span>
              <Badge tone={stage === "waiting" ? "warn" : stage}>
                {stage === "waiting" ? "waits for a second person" : stage}
                {["approved", "refused"].includes(stage) && ` by ${decided_by}`}
              </Badge>
              {stage === "approved" && <CarryOut id={id} />}
              {["refused", "expired"].includes(stage) && <Button onClick={() => forget(id)}>Dismiss</Button>}
            </p>
          ))
        }
      </Loaded>
    </Card>
  );
}
