// The frame of people, groups and service accounts, and the way that their changes take.

import type { ComponentChildren } from "preact";
import { useLayoutEffect } from "preact/hooks";
import { api, body } from "../../api/client";
import { useSession } from "../../api/session";
import { MINUTE_MS } from "../../lib/format";
import { useLoad } from "../../lib/load";
import { link, type Params } from "../../lib/route";
import { Store } from "../../lib/store";
import { showDialog } from "../../ui/dialog";
import { Select } from "../../ui/form";
import { Heading, type Parent, Tabs } from "../../ui/parts";
import { showOutcome } from "./secrets";

const TABS = { people: "People", groups: "Groups", services: "Service accounts" };

/** Fires after each attempt at a change, so that lists load again. */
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

export function showChange({ title, content, submit, send }: Change) {
  async function run(values: Params) {
    try {
      showOutcome(title, await send(values));
    } finally {
      attempts.set(attempts.value + 1);
    }
  }
  showDialog({ title, content, submit, run });
}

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

/** The tenant of a new account. Only the platform's administrators have a choice. */
export function TenantField({ onChange }: { onChange: (tenant: string) => void }) {
  const { data } = useLoad(() => body(api.GET("/v1/tenants")), []);
  const names = new Set(["platform", ...(data?.tenants.map(({ name }) => name) ?? [])]);
  return <Select label="Tenant" name="tenant" options={[...names]} onChange={onChange} />;
}
