// The pages before a session can be used: the login, and the change of a password that is new or expired.

import { api, body } from "../../api/client";
import { ended, setToken } from "../../api/token";
import type { Params } from "../../lib/route";
import { useStore } from "../../lib/store";
import { Button, Form, Input, Submit } from "../../ui/form";
import { Brand, Heading } from "../../ui/parts";
import { logInWithPasskey } from "./passkeys";
import { PasswordForm } from "./password";
import { SingleSignOn } from "./sso";

async function logIn({ login = "", password = "", totp }: Params) {
  setToken((await body(api.POST("/v1/sessions", { body: { login, password, totp } }))).token);
}

export function Login() {
  const reason = useStore(ended);
  return (
    <main class="card login">
      <Brand />
      <Heading title="Log in" />
      {reason && (
        <p class="notice" role="status">
          {reason}
        </p>
      )}
      <SingleSignOn />
      <Form run={logIn}>
        <Input label="Login" name="login" autocomplete="username" autocapitalize="none" required autofocus />
        <Input label="Password" name="password" type="password" autocomplete="current-password" required />
        <Input label="One-time or recovery code, if you have one" name="totp" autocomplete="one-time-code" />
        <Submit>Log in</Submit>
      </Form>
      <Form run={logInWithPasskey}>
        <button type="submit">Use a passkey</button>
      </Form>
    </main>
  );
}

/** Ends a session that cannot be used yet. */
export const abandon = () => api.DELETE("/v1/sessions/current").finally(() => setToken(null));

export const FirstPassword = () => (
  <main class="card login">
    <Brand />
    <Heading title="Choose a new password" />
    <p class="muted">Your password is temporary or has expired.</p>
    <PasswordForm hasCode={false} />
    <Button onClick={abandon}>Cancel</Button>
  </main>
);
