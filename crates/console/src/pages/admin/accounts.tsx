// The frame of people and service accounts, and the way that changes of both take, also past a second person.

import type { ComponentChildren } from "preact";
import { useLayoutEffect } from "preact/hooks";
import { api, body, isProblem } from "../../api/client";
import { useSession } from "../../api/session";
import { MINUTE_MS } from "../../lib/format";
import { useLoad } from "../../lib/load";
import { link, type Params } from "../../lib/route";
import { Store } from "../../lib/store";
import { showDialog } from "../../ui/dialog";
import { Select } from "../../ui/form";
import { Badge, Card, Heading, type Parent, Tabs } from "../../ui/parts";
import { toast } from "../../ui/toast";
import { Copyable } from "./parts";

const TABS = { people: "People", services: "Service accounts" };
const PROPOSED =
  "Nothing has changed yet: this needs a second person, and is now a proposal. " +
  "Once an approver has approved it under Access, repeat it with the same values.";

/** Fires after each attempt at a change, so that lists and proposals load again. */
const attempts = new Store(0);

/** Loads again after each change, and keeps the old response meanwhile, so that open rows stay open. */
export function useAccounts<T>(load: () => Promise<T>) {
  const loaded = useLoad(load, [], MINUTE_MS);
  useLayoutEffect(() => {
    attempts.listeners.add(loaded.reload);
    return () => attempts.listeners.delete(loaded.reload);
  }, [loaded.reload]);
  return loaded;
}

export interface Change {
  title: string;
  content: ComponentChildren;
  submit: string;
  /** Sends the change, and returns the secrets to show by their labels, if there are any. */
  send: (values: Params) => Promise<Record<string, string | null | undefined> | undefined>;
}

/** Asks for a change. The dialog stays open if it becomes a proposal, so that it can be repeated as it is. */
export function showChange({ title, content, submit, send }: Change) {
  async function run(values: Params) {
    try {
      const secrets = Object.entries((await send(values)) ?? {});
      const given = secrets.flatMap(([label, text]) => (text ? { label, text } : []));
      // The timer lets this dialog close first, so that the next one gives the focus back to the same button.
      if (given.length) setTimeout(() => showDialog({ title: `${title}: done`, content: <Secrets secrets={given} /> }));
      else toast(`${title}: done`);
    } catch (error) {
      throw isProblem(error, "approval-required") ? new Error(PROPOSED) : error;
    } finally {
      attempts.set(attempts.value + 1);
    }
  }
  showDialog({ title, content, submit, run });
}

const Secrets = ({ secrets }: { secrets: { label: string; text: string }[] }) => (
  <>
    <p class="notice">This is shown only now. Copy it, and hand it over by a safe way.</p>
    {secrets.map((secret) => (
      <Copyable key={secret.label} {...secret} />
    ))}
  </>
);

export function Frame({ tab, children }: Parent & { tab: keyof typeof TABS }) {
  const { may } = useSession();
  return (
    <>
      <Heading title={TABS[tab]}>
        {may("user.manage") && <Tabs label="Accounts" tabs={TABS} current={tab} to={(of) => link("people", { of })} />}
        <span class="grow" />
        {children}
      </Heading>
      {may("user.manage") && <StrictNote />}
      <OwnProposals />
    </>
  );
}

function StrictNote() {
  const { tenant, login } = useSession();
  const { data } = useLoad(() => body(api.GET("/v1/tenants/{tenant}/strict", { params: { path: { tenant } } })), []);
  if (!data?.strict) return null;
  const others = data.approvers.filter((approver) => approver !== login);
  return (
    <p class="notice" role="note">
      Strict mode: new secrets, wider service accounts, new administrators and resets need a second person (
      {others.join(", ") || "there is no other approver yet"}). Other roles of people come from{" "}
      <a href={link("access")}>access requests</a>.
    </p>
  );
}

function OwnProposals() {
  const { login } = useSession();
  const { data } = useAccounts(() => body(api.GET("/v1/access/proposals")));
  const open = data?.proposals.filter(({ author, stage }) => author === login && /^(waiting|approved)$/.test(stage));
  if (!open?.length) return null;
  return (
    <Card title="Your proposals" tools={<a href={link("access", { of: "proposals" })}>All proposals</a>}>
      {open.map(({ id, stage, effects, decided_by }) => (
        <p key={id}>
          <b>{id}</b> <span class="verbatim">{effects.join("; ")}</span>{" "}
          <Badge tone={stage === "waiting" ? "warn" : "good"}>
            {stage === "waiting" ? "waits for a second person" : `approved by ${decided_by}: repeat it`}
          </Badge>
        </p>
      ))}
    </Card>
  );
}

/** The tenant of a new account. Only the platform's administrators have a choice. */
export function TenantField({ onChange }: { onChange: (tenant: string) => void }) {
  const { data } = useLoad(() => body(api.GET("/v1/tenants")), []);
  const names = new Set(["platform", ...(data?.tenants.map(({ name }) => name) ?? [])]);
  return <Select label="Tenant" name="tenant" options={[...names]} onChange={onChange} />;
}
