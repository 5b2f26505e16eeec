// One's own account: session, roles, passkeys and password.

import { advice } from "../../api/advice";
import type { Schema } from "../../api/client";
import { useSession } from "../../api/session";
import { link } from "../../lib/route";
import { Badge, Card, Empty, Facts, Heading } from "../../ui/parts";
import { Time } from "../../ui/time";
import { groupRoles } from "../access/request";
import { Passkeys } from "./passkeys";
import { PasswordForm } from "./password";

export function Account() {
  const { me, login, tenant } = useSession();
  return (
    <>
      <Heading title={me.user.person} />
      <div class="tiles">
        <Card title="Session">
          <Facts
            of={{
              Login: login,
              Tenant: tenant,
              Address: me.address,
              Ends: <Time ms={me.expires_ms} />,
              Permissions: me.permissions.join(", "),
            }}
          />
        </Card>
        <Roles roles={me.roles ?? []} />
        <Passkeys />
        <Card title="Password">
          <PasswordForm hasCode={me.user.mfa} />
        </Card>
      </div>
      <a href={link("service-accounts")}>Service accounts that you own or may see</a>
      <a href="/console/licences.txt">Licences of the console's libraries</a>
    </>
  );
}

const Roles = ({ roles }: { roles: Schema<"HeldRole">[] }) => (
  <Card title="Roles">
    {!roles.length && <Empty>You have no roles.</Empty>}
    {roles.map(({ role, tables, access, withheld }, index) => (
      <p key={index}>
        <b>{groupRoles([{ role, tables }])}</b>{" "}
        <span class="muted">{access == null ? "assigned directly" : `by request ${access}`}</span>{" "}
        {withheld && (
          <>
            <Badge tone="warn">withheld</Badge> {advice(withheld)}
          </>
        )}
      </p>
    ))}
  </Card>
);
