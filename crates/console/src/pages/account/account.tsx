// One's own account: session, passkeys and password.

import { useSession } from "../../api/session";
import { Card, Facts, Heading } from "../../ui/parts";
import { Time } from "../../ui/time";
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
        <Passkeys />
        <Card title="Password">
          <PasswordForm hasCode={me.user.mfa} />
        </Card>
      </div>
      <a href="/console/licences.txt">Licences of the console's libraries</a>
    </>
  );
}
