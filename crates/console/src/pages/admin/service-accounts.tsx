// The accounts of applications, and their secrets. The API calls them programs.

import { useState } from "preact/hooks";
import { advice } from "../../api/advice";
import { api, body, ifMatch, type Schema } from "../../api/client";
import { useSession } from "../../api/session";
import { DAY_MS, time } from "../../lib/format";
import type { Params } from "../../lib/route";
import { Button, Input } from "../../ui/form";
import { Badge, Disclosure, Facts, Loaded } from "../../ui/parts";
import { Time } from "../../ui/time";
import { type Change, Frame, showChange, TenantField, useAccounts } from "./accounts";
import { GrantsField, grantsOf, grantsText } from "./grants";
import { matches, Notices, Rows, Search } from "./parts";

type Account = Schema<"ProgramView">;

/** The time before the end of a secret from which it is marked, as by the daily alert. */
const WARNING_MS = 14 * DAY_MS;

const day = (ms: number) => time(ms).slice(0, 10);
const networksOf = (text = "") => text.match(/[^\s,]+/g) ?? [];
const secretOf = ({ name, secret, secret_expires_ms }: Schema<"NewSecret">) => ({
  [`Secret of ${name}, valid until ${day(secret_expires_ms)}`]: secret,
});

function stateOf(account: Account): [tone: string, label: string] {
  const leftMs = account.secret_expires_ms - Date.now();
  if (account.disabled) return ["disabled", "disabled"];
  if (account.expires_ms <= Date.now()) return ["bad", "expired"];
  if (account.owner_disabled) return ["bad", "needs an owner"];
  if (account.needs_new_secret || leftMs <= 0) return ["bad", "needs a secret"];
  if (account.withheld?.length) return ["warn", "withheld"];
  return leftMs < WARNING_MS ? ["warn", "secret expires"] : ["active", "active"];
}

export function ServiceAccounts({ params }: { params: Params }) {
  const { tenant, may } = useSession();
  const load = useAccounts(() => body(api.GET("/v1/programs")));
  const isShown = (one: Account) => matches(params.text, [one.name, one.owner, one.tenant, grantsText(one.grants)]);
  return (
    <>
      <Frame tab="services">
        {may("user.manage") && (
          <Button class="primary" onClick={() => create(tenant)}>
            New service account
          </Button>
        )}
      </Frame>
      <Search params={params} hint="name, owner, role or table" />
      <Loaded load={load}>
        {({ programs }) => (
          <Rows
            columns={["Name", "Owner", "Roles", "State"]}
            rows={programs.filter(isShown).map((account) => <Row key={account.name} account={account} />)}
            empty={programs.length ? "No service account matches." : "There are no service accounts that you may see."}
          />
        )}
      </Loaded>
    </>
  );
}

function Row({ account }: { account: Account }) {
  const { login, isPlatform, may } = useSession();
  const [tone, label] = stateOf(account);
  const manages = may("user.manage");
  const changes = [
    ...(manages || account.owner === login ? [rotation(account)] : []),
    ...(manages ? changesOf(account) : []),
  ];
  const summary = (
    <>
      <b>{account.name}</b>
      <span>{account.owner}</span>
      <span class="muted">{grantsText(account.grants)}</span>
      <span>
        <Badge tone={tone}>{label}</Badge>
      </span>
    </>
  );
  return (
    <Disclosure class="account-row" summary={summary}>
      <Notices
        texts={[
          account.owner_disabled && "Its owner is disabled or has left: name a new one, then rotate the secret.",
          account.needs_new_secret && "A former owner may know the secret: rotate it.",
          ...(account.withheld?.map((reason) => `A role is withheld: ${advice(reason)}`) ?? []),
        ]}
      />
      <Facts
        of={{
          Tenant: isPlatform && (account.tenant ?? "platform"),
          Networks: account.networks.join(", ") || "any",
          "Secret expires": <Time ms={account.secret_expires_ms} />,
          "Account expires": <Time ms={account.expires_ms} />,
          "Review due": account.review_due_ms && <Time ms={account.review_due_ms} />,
        }}
      />
      <div class="row">
        {changes.map((change) => (
          <Button key={change.submit} onClick={() => showChange(change)}>
            {change.submit}
          </Button>
        ))}
      </div>
    </Disclosure>
  );
}

const Details = ({ account }: { account?: Account }) => (
  <>
    <Input
      label="Networks (empty for any; strict mode needs some)"
      name="networks"
      initial={account?.networks.join(" ")}
      placeholder="10.1.0.0/16 10.2.0.0/16"
    />
    <Input label="Owner" name="owner" initial={account?.owner} placeholder="you" required={!!account} />
    <Input
      label="Expires (by default and at most in a year)"
      name="expires"
      type="date"
      initial={account && day(account.expires_ms)}
    />
  </>
);

function NewAccount() {
  const session = useSession();
  const [tenant, setTenant] = useState(session.tenant);
  return (
    <>
      {session.isPlatform && <TenantField onChange={setTenant} />}
      <Input label="Name" name="name" placeholder={`${tenant}-billing`} required />
      <GrantsField tenant={tenant} initial={[{ role: "reader", tables: {} }]} isService />
      <Details />
    </>
  );
}

const create = (own: string) =>
  showChange({
    title: "New service account",
    content: <NewAccount />,
    submit: "Create",
    send(values) {
      const { name = "", tenant = own, owner, networks, expires } = values;
      const details = { owner, networks: networksOf(networks), expires_ms: expires ? Date.parse(expires) : undefined };
      return body(api.POST("/v1/programs", { body: { name, tenant, grants: grantsOf(values), ...details } })).then(
        secretOf,
      );
    },
  });

const rotation = ({ name }: Account): Change => ({
  title: `Rotate secret: ${name}`,
  submit: "Rotate secret",
  content: (
    <p class="muted">
      The present secret works for another day. If it has leaked, rotate twice, or disable the account.
    </p>
  ),
  send: () => body(api.POST("/v1/programs/{program}/secret", { params: { path: { program: name } } })).then(secretOf),
});

function changesOf(account: Account): Change[] {
  const change = (submit: string, content: Change["content"], of: (values: Params) => Schema<"ProgramChanges">) => ({
    title: `${submit}: ${account.name}`,
    submit,
    content,
    async send(values: Params): Promise<undefined> {
      const changes = of(values);
      const params = {
        path: { program: account.name },
        header: ifMatch((changes.grants ?? changes.networks) && account.etag),
      };
      await api.PATCH("/v1/programs/{program}", { params, body: changes });
    },
  });
  // An owner who has left would be refused, and the day would cut the time of the expiry off.
  const details = ({ networks, owner, expires }: Params) => ({
    networks: networksOf(networks),
    owner: owner === account.owner ? undefined : owner,
    expires_ms: expires && expires !== day(account.expires_ms) ? Date.parse(expires) : undefined,
  });
  const roles = <GrantsField tenant={account.tenant ?? "platform"} initial={account.grants} isService />;
  return [
    change("Set roles", roles, (values) => ({ grants: grantsOf(values) })),
    change("Change details", <Details account={account} />, details),
    account.disabled
      ? change("Enable", <p class="muted">Its secret works again.</p>, () => ({ disabled: false }))
      : change("Disable", <p class="muted">Its secret stops working at once.</p>, () => ({ disabled: true })),
  ];
}
