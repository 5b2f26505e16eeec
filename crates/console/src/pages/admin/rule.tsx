// One detection rule: its state, its runbook, its exceptions, and the alerts that it would have raised.

import { api, body, orNull, type Schema } from "../../api/client";
import { useSession } from "../../api/session";
import { count, MINUTE_MS, number, words } from "../../lib/format";
import { useLoad } from "../../lib/load";
import { link } from "../../lib/route";
import { showDialog } from "../../ui/dialog";
import { Entity } from "../../ui/entity";
import { Button } from "../../ui/form";
import { Runbook } from "../../ui/markdown";
import { Badge, Card, Empty, Facts, Heading, Loaded } from "../../ui/parts";
import { Time } from "../../ui/time";
import { toast } from "../../ui/toast";
import { Reason } from "../incidents/actions";
import { showExceptionDialog } from "./exception-dialog";
import { Exceptions } from "./exceptions";
import { MuteControl } from "./mutes";
import { Copyable } from "./parts";

type Detail = Schema<"RuleDetail">;

export const STATES = { active: "active", "on trial": "warn", "in shadow": "none", rejected: "bad", loading: "info" };

/** Returns the short form of a rule's status, which is a sentence. */
export function stateOf({ status }: Schema<"RuleView">): keyof typeof STATES {
  if (status.startsWith("in charge")) return "active";
  return (["on trial", "in shadow", "rejected"] as const).find((state) => status.startsWith(state)) ?? "loading";
}

export const State = ({ rule }: { rule: Schema<"RuleView"> }) => (
  <Badge tone={STATES[stateOf(rule)]}>{stateOf(rule)}</Badge>
);

export const audienceOf = ({ tenant, audience }: Schema<"RuleView">) => tenant ?? audience;

/** Each request is audited, so only a rule whose state is about to change is read often. */
const interval = (rule?: Detail | null) => (rule && ["on trial", "loading"].includes(stateOf(rule)) ? 5000 : MINUTE_MS);

export function Rule({ id }: { id: string }) {
  const load = useLoad(
    () => body(api.GET("/v1/detection/rules/{id}", { params: { path: { id } } })).catch(orNull),
    [id],
    interval,
  );
  return (
    <Loaded load={load}>
      {(rule) =>
        rule ? (
          <Found rule={rule} done={load.reload} />
        ) : (
          <>
            <Heading title={id} />
            <Empty>This node has not loaded such a rule, or it does not apply to your tenant.</Empty>
          </>
        )
      }
    </Loaded>
  );
}

function Found({ rule, done }: { rule: Detail; done: () => void }) {
  const session = useSession();
  const { seesIncidents, may } = session;
  const names = [rule.id, ...rule.made_of.map((part) => part.rule)];
  return (
    <>
      <Heading title={rule.title}>
        <Badge tone={rule.level} />
        <State rule={rule} />
        <span class="grow" />
        <a href={link("alerts", { rule: rule.id })}>Its alerts</a>
        {may("event.search") && <a href={link("events", { mode: "hunt", rule: rule.name ?? rule.id })}>Hunt with it</a>}
        {seesIncidents && may("incident.manage") && stateOf(rule) === "on trial" && (
          <Button class="primary" onClick={() => activate(rule, done)}>
            Activate now
          </Button>
        )}
        {seesIncidents && <MuteControl rule={rule.id} />}
        <Button onClick={() => showExceptionDialog(session, rule.id)}>Write an exception</Button>
        <Button onClick={() => showDialog({ title: `Disable: ${rule.title}`, content: <Disabling rule={rule} /> })}>
          How to disable
        </Button>
      </Heading>
      <div class="with-side">
        <div class="stack">
          <Card title="Runbook">
            <Runbook text={rule.runbook_text ?? rule.runbook} />
          </Card>
          {rule.would_raise.length > 0 && <WouldRaise alerts={rule.would_raise} />}
          {seesIncidents && (
            <Card title="Exceptions">
              <Exceptions
                isShown={({ rules }) => !!rules?.some((name) => names.includes(name))}
                empty="This rule has no exception."
              />
            </Card>
          )}
        </div>
        <Details rule={rule} />
      </div>
    </>
  );
}

const Details = ({ rule }: { rule: Detail }) => (
  <Card title="Details">
    {rule.description && <p class="verbatim">{rule.description}</p>}
    <Facts
      of={{
        Name: <code>{rule.name ?? rule.id}</code>,
        Id: rule.name && <code>{rule.id}</code>,
        State: rule.status.replace(/^in charge/, "active"),
        Trial: rule.trial && (
          <>
            until <Time ms={rule.trial.until_ms} />, {count(rule.trial.alerts, "alert")}
            {rule.trial.allowed != null && ` of ${number(rule.trial.allowed)} allowed`}
          </>
        ),
        Kind: words(rule.kind) + (rule.alerts ? "" : ", only feeds correlations"),
        For: audienceOf(rule),
        Counts: rule.kind !== "rule" && (
          <span class="row">
            {rule.made_of.map(({ rule }) => (
              <a key={rule} href={link("rules", { rule })}>
                {rule}
              </a>
            ))}
          </span>
        ),
        Tags: rule.tags.join(", "),
      }}
    />
  </Card>
);

const WouldRaise = ({ alerts }: { alerts: Schema<"WouldRaise">[] }) => (
  <Card title="The first alerts that it would have raised">
    {alerts.map(({ last_ms, events, concerned }, index) => (
      <div key={index} class="row">
        <Time ms={last_ms} /> {count(events, "event")}
        {concerned.map(({ entity }) => (
          <Entity key={entity} entity={entity} atMs={last_ms} />
        ))}
      </div>
    ))}
  </Card>
);

const activate = ({ id, title }: Detail, done: () => void) =>
  showDialog({
    title: `Activate: ${title}`,
    content: (
      <>
        <p class="muted">The rule skips the rest of its trial. It is still rolled back if it raises too many alerts.</p>
        <Reason />
      </>
    ),
    submit: "Activate",
    async run({ why }) {
      await api.POST("/v1/detection/rules/{id}/charge", { params: { path: { id } }, body: { why } });
      toast("The rule becomes active within seconds");
      done();
    },
  });

function Disabling({ rule }: { rule: Detail }) {
  const { isPlatform, tenant } = useSession();
  const name = JSON.stringify(rule.tenant ?? (isPlatform ? "NAME" : tenant));
  return (
    <>
      <p>
        Only files change rules, so that a review sees each change. They are in the stored settings, or else on every
        node.
      </p>
      <Copyable label="For everybody: beside the title in the rule's file" text="shadow: true" />
      <p class="muted">
        For a built-in rule, copy its file of <code>cluster/rules</code> into the folder <code>detection.rules</code>{" "}
        first, under the same name.
      </p>
      {rule.audience === "tenants" && (
        <Copyable
          label="For one tenant: in packs.toml"
          text={`[[tenant]]\nname = ${name}\ndisable = [${JSON.stringify(rule.name ?? rule.id)}]`}
        />
      )}
    </>
  );
}
