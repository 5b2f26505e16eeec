// The accounts of people, from joining to leaving.

import { useState } from "preact/hooks";
import { advice } from "../../api/advice";
import { api, body, ifMatch, type Schema } from "../../api/client";
import { useSession } from "../../api/session";
import { link, type Params } from "../../lib/route";
import { Button, Filter, Input } from "../../ui/form";
import { Badge, Disclosure, Facts, Loaded } from "../../ui/parts";
import { Time } from "../../ui/time";
import { type Change, Frame, showChange, TenantField, useAccounts } from "./accounts";
import { GrantsField, grantsOf, grantsText } from "./grants";
import { Groups } from "./groups";
import { matches, Notices, Rows, Search } from "./parts";
import { generatePassword, SECOND_FACTOR } from "./secrets";
import { ServiceAccounts } from "./service-accounts";
import { Vetting } from "./vetting";

type User = Schema<"UserView">;

const STATES = { "": "active and disabled", active: "active", disabled: "disabled", left: "leavers" };

const stateOf = ({ left, disabled }: User) => (left ? "left" : disabled ? "disabled" : "active");

export function People({ params }: { params: Params }) {
  if (params.of === "groups") return <Groups />;
  return params.of === "services" ? <ServiceAccounts params={params} /> : <Users params={params} />;
}

function Users({ params }: { params: Params }) {
  const { tenant } = useSession();
  const load = useAccounts(() => body(api.GET("/v1/users")));
  const isShown = (user: User) =>
    (params.state ? stateOf(user) === params.state : !user.left) &&
    matches(params.text, [user.login, user.person, user.tenant, user.email, grantsText(user.grants)]);
  return (
    <>
      <Frame tab="people">
        <Button class="primary" onClick={() => create(tenant)}>
          New person
        </Button>
      </Frame>
      <Search params={params} hint="login, name or role">
        <Filter label="State" name="state" initial={params.state} options={STATES} />
      </Search>
      <Loaded load={load}>
        {({ users }) => (
          <Rows
            columns={["Login", "Name", "Direct roles", "State"]}
            rows={users.filter(isShown).map((user) => <Row key={user.login} user={user} />)}
            empty="Nobody matches."
          />
        )}
      </Loaded>
    </>
  );
}

function Row({ user }: { user: User }) {
  const { login, isPlatform, may } = useSession();
  const summary = (
    <>
      <b>{user.login}</b>
      <span class="verbatim">{user.person}</span>
      <span class="muted">{grantsText(user.grants)}</span>
      <span>
        <Badge tone={stateOf(user)} /> {!!user.withheld?.length && <Badge tone="warn">withheld</Badge>}
      </span>
    </>
  );
  return (
    <Disclosure class="account-row" summary={summary}>
      <Notices texts={user.withheld?.map((reason) => `A role is withheld: ${advice(reason)}`) ?? []} />
      <Facts
        of={{
          Tenant: isPlatform && (user.tenant ?? "platform"),
          "E-mail": user.email,
          "Single sign-on": user.sso_name,
          "Second factor": user.mfa ? "required" : "none",
          "Password expires": user.password_expires_ms && <Time ms={user.password_expires_ms} />,
          History: may("audit.read") && <a href={link("audit", { actor: user.login })}>Entries of the audit log</a>,
        }}
      />
      {user.login === login ? (
        <p class="muted">
          This is <a href={link("account")}>your account</a>. Another administrator changes it.
        </p>
      ) : (
        <div class="row">
          {changesOf(user).map((change) => (
            <Button key={change.submit} onClick={() => showChange(change)}>
              {change.submit}
            </Button>
          ))}
        </div>
      )}
      {!user.left && <Vetting login={user.login} />}
    </Disclosure>
  );
}

const ChangeRequest = () => (
  <Input label="Change request (without one, a privileged role raises an alert)" name="change" placeholder="CHG-1042" />
);

function NewPerson() {
  const session = useSession();
  const [tenant, setTenant] = useState(session.tenant);
  return (
    <>
      {session.isPlatform && <TenantField onChange={setTenant} />}
      <Input label="Login" name="login" placeholder={tenant === "platform" ? "carol" : `${tenant}-carol`} required />
      <Input label="Full name" name="person" required />
      <p class="muted">Without a direct role, the person requests access after the first login.</p>
      <GrantsField tenant={tenant} initial={[]} />
      <ChangeRequest />
    </>
  );
}

const create = (own: string) =>
  showChange({
    title: "New person",
    content: <NewPerson />,
    submit: "Create",
    async send(values) {
      const { login = "", person = "", tenant = own, change } = values;
      const user = { login, person, tenant, change, grants: grantsOf(values), password: generatePassword() };
      const { totp_uri } = await body(api.POST("/v1/users", { body: user }));
      return { [`First password of ${login}`]: user.password, [SECOND_FACTOR]: totp_uri };
    },
  });

const Details = ({ user }: { user: User }) => (
  <>
    <Input label="Full name" name="person" initial={user.person} required />
    <Input label="E-mail, for notifications about access" name="email" type="email" initial={user.email ?? ""} />
    <Input label="Single sign-on name (it replaces the password)" name="sso_name" initial={user.sso_name ?? ""} />
  </>
);

function changesOf(user: User): Change[] {
  const { login, grants } = user;
  const change = (
    submit: string,
    note: string,
    of: (values: Params) => Schema<"UserChanges">,
    fields?: Change["content"],
  ) => ({
    title: `${submit}: ${login}`,
    submit,
    content: (
      <>
        {fields}
        <p class="muted">{note}</p>
      </>
    ),
    async send(values: Params) {
      const changes = of(values);
      const params = { path: { login }, header: ifMatch(changes.grants && user.etag) };
      const { totp_uri } = await body(api.PATCH("/v1/users/{login}", { params, body: changes }));
      return { [`First password of ${login}`]: changes.password, [SECOND_FACTOR]: totp_uri };
    },
  });
  // Unchanged details are not sent: others may have changed them, and a single sign-on name may need a second person.
  const differing = (now = "", before?: string | null) => (now === (before ?? "") ? undefined : now);
  const details = ({ person, email, sso_name }: Params) => ({
    person: differing(person, user.person),
    email: differing(email, user.email),
    sso_name: differing(sso_name, user.sso_name),
  });
  const roles = (
    <>
      <GrantsField tenant={user.tenant ?? "platform"} initial={grants} />
      <ChangeRequest />
    </>
  );
  const ends = "The person's sessions end.";
  if (user.left) return [];
  return [
    change(
      "Set roles",
      `Roles from access requests stay. ${ends}`,
      (values) => ({ grants: grantsOf(values), change: values.change }),
      roles,
    ),
    change("Change details", ends, details, <Details user={user} />),
    change("Unlock", `This ends a lockout after wrong passwords. ${ends}`, () => ({ unlock: true })),
    change("Reset password", `You get a password that must be changed at the next login. ${ends}`, () => ({
      password: generatePassword(),
    })),
    change("Reset second factor", `All passkeys are removed too. ${ends}`, () => ({ new_second_factor: true })),
    user.disabled
      ? change("Enable", "The person can log in again.", () => ({ disabled: false }))
      : change("Disable", `The person cannot log in until you enable the account. ${ends}`, () => ({ disabled: true })),
    change(
      "End account",
      "For a leaver: roles, access and credentials end permanently, and the login is never used again. The person's service accounts need a new owner.",
      () => ({ left: true }),
      <Input label={`Type ${login} to confirm`} name="login" pattern={login.replace(/[^\w-]/g, "\\$&")} required />,
    ),
  ];
}
