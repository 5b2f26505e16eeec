// One request for access, with its signatures and the decisions about it.

import { advice } from "../../api/advice";
import { api, type Schema } from "../../api/client";
import { useSession } from "../../api/session";
import { showDialog } from "../../ui/dialog";
import { Button, Input } from "../../ui/form";
import { Badge, Facts, type Parent } from "../../ui/parts";
import { Time } from "../../ui/time";
import { toast } from "../../ui/toast";

type Access = Schema<"AccessView">;
type Act = Schema<"AccessDecision">;

/** The stages that wait for somebody. */
const NEXT: Record<string, { act: Act; label: string; by?: string }> = {
  submitted: { act: "approve", label: "Sign", by: "the superior" },
  signed: { act: "approve", label: "Approve", by: "the CIO or CTO" },
  approved: { act: "grant", label: "Grant", by: "the owner of the group" },
};

export const nextAct = ({ stage }: Access) => NEXT[stage] ?? { act: "keep", label: "Confirm" };

/** Decides about the request as it is shown: the node refuses if its hash has changed since. */
export const decide = ({ id, hash }: Access, act: Act, why?: string) =>
  api.POST("/v1/access/requests/{number}", { params: { path: { number: id } }, body: { act, hash, why } });

export const groupRoles = (roles: Schema<"AccessRole">[]) =>
  roles.map(({ role, tables }) => (tables ? `${role} on ${tables.join("; ")}` : role)).join(" · ");

interface Props {
  access: Access;
  /** Whether it waits for the user's signature or review. */
  decides: boolean;
  done: () => void;
}

export function Request({ children, ...props }: Parent & Props) {
  const { access } = props;
  const { by } = nextAct(access);
  return (
    <article class="card" aria-label={`Request ${access.id} of ${access.login}`}>
      <div class="row">
        {children}
        <h2 tabIndex={-1} data-row>
          {access.person} → {access.group}
        </h2>
        <Badge tone={access.stage} />
        {access.emergency && <Badge tone="critical">emergency</Badge>}
        {access.unused && <Badge tone="warn">unused</Badge>}
        <span class="muted grow">
          #{access.id} · {access.login}
        </span>
        <Decisions {...props} />
      </div>
      {access.warnings?.map((warning) => (
        <p key={warning} class="notice">
          {advice(warning)}
        </p>
      ))}
      <div class="halves">
        <Facts
          of={{
            Roles: groupRoles(access.roles) || "none, only membership of the group",
            Reason: <span class="verbatim">{access.why}</span>,
            Purpose: access.purpose,
            Until: <Time ms={access.until_ms} />,
            "Last used": access.used_ms && <Time ms={access.used_ms} />,
            "Review due": access.review_due_ms && <Time ms={access.review_due_ms} />,
            Hash: <code title={access.hash}>{access.hash.slice(0, 16)}</code>,
          }}
        />
        <ol class="plain steps">
          {access.steps.map((step, index) => (
            <li key={index}>
              <span class="muted">
                <Time ms={step.at_ms} />
              </span>{" "}
              <b>{step.by ?? "the system"}</b>
              {step.position && ` (${step.position})`}: {step.act} <span class="muted">{step.why}</span>
            </li>
          ))}
          {by && <li class="open">waits for {access.waits_for_you ? `you, as ${by}` : by}</li>}
        </ol>
      </div>
    </article>
  );
}

function Decisions({ access, decides, done }: Props) {
  const { login, may } = useSession();
  const next = nextAct(access);
  const isOwn = access.login === login;
  const isHeld = ["active", "suspended"].includes(access.stage);
  async function run(act: Act, label: string, why?: string) {
    await decide(access, act, why).finally(done);
    toast(`${label}: request ${access.id} done`);
  }
  const ending = (act: Act, label: string) => {
    const content = (
      <>
        {isHeld && <p>This ends all sessions of {access.login}.</p>}
        <Input label="Reason" name="why" required />
      </>
    );
    const confirm = () =>
      showDialog({
        title: `${label}: request ${access.id}`,
        content,
        submit: label,
        run: ({ why }) => run(act, label, why),
      });
    return <Button onClick={confirm}>{label}</Button>;
  };
  return (
    <>
      {decides && (
        <Button class="primary" onClick={() => run(next.act, next.label)}>
          {next.label}
        </Button>
      )}
      {decides && next.by && ending("refuse", "Refuse")}
      {access.stage === "draft" && <Button onClick={() => run("submit", "Submit")}>Submit</Button>}
      {isOwn && next.by && ending("revoke", "Withdraw")}
      {isHeld && (isOwn || decides || may("user.manage")) && ending("revoke", isOwn ? "Relinquish" : "Revoke")}
    </>
  );
}
