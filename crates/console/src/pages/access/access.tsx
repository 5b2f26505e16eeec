// Access: one's own, the requests that wait for a signature, proposals, and reviews.

import { useState } from "preact/hooks";
import { api, body } from "../../api/client";
import { useSession } from "../../api/session";
import { count, MINUTE_MS } from "../../lib/format";
import { useLoad } from "../../lib/load";
import { go, link, type Params } from "../../lib/route";
import { Button, Check, oneOf } from "../../ui/form";
import { Card, Empty, Heading, Loaded, Tabs } from "../../ui/parts";
import { forEach, toast } from "../../ui/toast";
import { Withheld } from "../account/withheld";
import { Inbox } from "./inbox";
import { Policies } from "./policies";
import { Proposals } from "./proposals";
import { decide, nextAct, Request } from "./request";
import { showRequestDialog } from "./request-dialog";
import { DirectRoles, LogReviews, rolesOf } from "./reviews";

const LISTS = ["mine", "waiting", "review", "all"] as const;
const TABS = [...LISTS, "proposals", "inbox"] as const;
const NOTHING = {
  mine: "You have not requested any access.",
  waiting: "No request is waiting for your signature.",
  review: "No grant is due for your review.",
  all: "There are no access requests.",
};

export function Access({ params }: { params: Params }) {
  const { me, may } = useSession();
  const proposals = me.proposals_waiting ?? 0;
  const [first] = useState<(typeof TABS)[number]>(me.access_waiting ? "waiting" : proposals ? "proposals" : "mine");
  const [requested, setRequested] = useState(0);
  const of = oneOf(TABS, params.of) ?? first;
  const seesAll = may("user.manage") || may("audit.read");
  const tabs = {
    inbox: "Inbox",
    mine: "My access",
    waiting: `To sign (${me.access_waiting})`,
    proposals: `Proposals (${proposals})`,
    review: "Reviews",
    ...(seesAll && { all: "All requests" }),
  };
  function showMine() {
    setRequested(requested + 1);
    go(link("access", { of: "mine" }));
  }
  return (
    <>
      <Heading title="Access">
        <Tabs label="Lists" tabs={tabs} current={of} to={(of) => link("access", { of })} />
        <span class="grow" />
        <Button class="primary" onClick={() => showRequestDialog(showMine)}>
          Request access
        </Button>
      </Heading>
      {of === "mine" && (
        <Card title="My current roles">
          <p>{rolesOf(me.user.grants) || "None."}</p>
          <Withheld />
        </Card>
      )}
      {of === "mine" && <Policies />}
      {of === "inbox" && <Inbox requests={<Requests of="waiting" />} reviews={<Requests of="review" />} />}
      {of === "proposals" && <Proposals />}
      {of !== "inbox" && of !== "proposals" && <Requests key={of + requested} of={of} />}
      {of === "review" && seesAll && <DirectRoles />}
      {of === "review" && may("audit.read") && <LogReviews />}
    </>
  );
}

function Requests({ of }: { of: (typeof LISTS)[number] }) {
  const session = useSession();
  const load = useLoad(
    () => body(api.GET("/v1/access/requests", { params: { query: { of } } })),
    [of, session.me.roles?.length],
    MINUTE_MS,
  );
  // The hash is part of a selection, so a request that is edited afterwards is no longer selected.
  const [selection, setSelection] = useState<string[]>([]);
  const mark = ({ id, hash, stage }: { id: number; hash: string; stage: string }) => `${id} ${hash} ${stage}`;
  const isDecided = of === "waiting" || of === "review";
  function done() {
    load.reload();
    session.reload();
  }
  return (
    <Loaded load={load}>
      {({ accesses }) => {
        const selected = accesses.filter((access) => selection.includes(mark(access)));
        async function signAll() {
          await forEach(selected, (access) => decide(access, nextAct(access).act)).finally(done);
          toast(`Signed ${count(selected.length, "request")}`);
        }
        return (
          <>
            {!accesses.length && <Empty>{NOTHING[of]}</Empty>}
            {isDecided && accesses.length > 1 && (
              <div class="row">
                <Check
                  label="Select all"
                  checked={selected.length === accesses.length}
                  onChange={(on) => setSelection(on ? accesses.map(mark) : [])}
                />
                <Button disabled={!selected.length} onClick={signAll}>
                  Sign {selected.length} selected
                </Button>
              </div>
            )}
            {accesses.map((access) => (
              <Request key={mark(access)} access={access} decides={isDecided || access.waits_for_you} done={done}>
                {isDecided && accesses.length > 1 && (
                  <Check
                    label={`Select request ${access.id}`}
                    isBare
                    checked={selected.includes(access)}
                    onChange={(on) =>
                      setSelection(
                        (on ? [...selected, access] : selected.filter((other) => other !== access)).map(mark),
                      )
                    }
                  />
                )}
              </Request>
            ))}
          </>
        );
      }}
    </Loaded>
  );
}
