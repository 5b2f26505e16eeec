// Proposals: requests that strict mode or change control has put off until a second person approves them.

import { api, body, type Schema } from "../../api/client";
import { useSession } from "../../api/session";
import { MINUTE_MS } from "../../lib/format";
import { useLoad } from "../../lib/load";
import { showDialog } from "../../ui/dialog";
import { Button, Input } from "../../ui/form";
import { Badge, Empty, Facts, Loaded } from "../../ui/parts";
import { Time } from "../../ui/time";
import { toast } from "../../ui/toast";
import { CarryOut } from "./own-proposals";
import { PolicyChanges } from "./policy-changes";

const TONES: Record<string, string> = { waiting: "warn", done: "good" };

export function Proposals() {
  const session = useSession();
  const load = useLoad(() => body(api.GET("/v1/access/proposals")), [session.me.proposals_waiting], MINUTE_MS);
  function done() {
    load.reload();
    session.reload();
  }
  return (
    <Loaded load={load}>
      {({ proposals }) =>
        proposals.length ? (
          proposals.map((proposal) => <Proposal key={proposal.id} proposal={proposal} done={done} />)
        ) : (
          <Empty>There are no proposals. A change that needs a second person opens one.</Empty>
        )
      }
    </Loaded>
  );
}

function Proposal({ proposal, done }: { proposal: Schema<"ProposalView">; done: () => void }) {
  const { login, tenant } = useSession();
  const { id, author, stage, decided_by, waits_for_you } = proposal;
  const isOpen = stage === "waiting" || stage === "approved";
  async function decide(approve: boolean, label: string, why?: string) {
    await api
      .POST("/v1/access/proposals/{number}", { params: { path: { number: id } }, body: { approve, why } })
      .finally(done);
    toast(`${label}: proposal ${id} done`);
  }
  const ending = (label: string) => {
    const confirm = () =>
      showDialog({
        title: `${label}: proposal ${id}`,
        content: <Input label="Reason" name="why" required />,
        submit: label,
        run: ({ why }) => decide(false, label, why),
      });
    return <Button onClick={confirm}>{label}</Button>;
  };
  return (
    <article class="card" aria-label={`Proposal ${id} of ${author}`}>
      <div class="row">
        <h2 tabIndex={-1} data-row>
          Proposal {id} of {author}
        </h2>
        <Badge tone={TONES[stage] ?? stage}>{stage}</Badge>
        <span class="grow" />
        {waits_for_you && (
          <Button class="primary" onClick={() => decide(true, "Approve")}>
            Approve
          </Button>
        )}
        {stage === "approved" && author === login && <CarryOut id={id} />}
        {(waits_for_you || (isOpen && decided_by === login)) && ending("Refuse")}
        {isOpen && author === login && ending("Withdraw")}
      </div>
      <ul>
        {proposal.effects.map((effect, index) => (
          <li key={index} class="verbatim">
            {effect}
          </li>
        ))}
      </ul>
      <Facts
        of={{
          Tenant: proposal.tenant,
          Proposed: <Time ms={proposal.at_ms} />,
          Expires: isOpen && <Time ms={proposal.expires_ms} />,
          "Decided by": decided_by,
          Next: stage === "approved" && `${author} carries it out`,
          Hash: proposal.hash && <code title={proposal.hash}>{proposal.hash.slice(0, 16)}</code>,
          "Proposed settings": proposal.diff && <pre>{proposal.diff}</pre>,
          Changes: proposal.policy && isOpen && proposal.tenant === tenant && <PolicyChanges to={proposal.policy} />,
          "Proposed policy": proposal.policy && <pre>{JSON.stringify(proposal.policy, null, 2)}</pre>,
        }}
      />
    </article>
  );
}
