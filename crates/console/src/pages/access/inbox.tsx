// Everything that waits for the session's person, on one page.

import type { ComponentChildren } from "preact";
import { advice } from "../../api/advice";
import { api, body, type Schema } from "../../api/client";
import { useSession } from "../../api/session";
import { MINUTE_MS } from "../../lib/format";
import { useLoad } from "../../lib/load";
import { Card, Empty, Loaded } from "../../ui/parts";
import { Policies } from "./policies";
import { Proposals } from "./proposals";
import { LogReviews } from "./reviews";

/** `requests` and `reviews` are the lists in which those are signed. */
export function Inbox({ requests, reviews }: Record<"requests" | "reviews", ComponentChildren>) {
  const { me } = useSession();
  const load = useLoad(() => body(api.GET("/v1/inbox")), [me], MINUTE_MS);
  return (
    <Loaded load={load}>
      {({ items }) => {
        const has = (...acts: Schema<"InboxAct">[]) =>
          items.some(({ signature }) => signature && acts.includes(signature.act));
        const others = items.filter(({ signature }) => !signature || signature.act === "review-site");
        return (
          <>
            {!items.length && <Empty>Nothing waits for you.</Empty>}
            {has("acknowledge-policy") && <Policies />}
            {has("approve-request", "grant-request") && requests}
            {has("approve-proposal") && <Proposals />}
            {has("keep-grant") && reviews}
            {has("review-log") && <LogReviews />}
            {others.length > 0 && (
              <Card title="Other deadlines">
                {others.map(({ text, next }) => (
                  <p key={text}>
                    {text} {next && <span class="muted">with {advice(`\`${next}\``)}</span>}
                  </p>
                ))}
              </Card>
            )}
          </>
        );
      }}
    </Loaded>
  );
}
