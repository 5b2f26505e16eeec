// The enrolment of a second factor, for a session that may do nothing else.

import { useState } from "preact/hooks";
import { api, body, type Schema } from "../../api/client";
import { setToken } from "../../api/token";
import type { Params } from "../../lib/route";
import { Store } from "../../lib/store";
import { Button, Form, Input, Submit } from "../../ui/form";
import { Brand, Heading } from "../../ui/parts";
import { abandon } from "./login";
import { enrolPasskey } from "./passkeys";

type User = Schema<"UserView">;

const BASE32 = "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
/** The length of 20 bytes in base32. */
const SECRET_DIGITS = 32;

/** The recovery codes of an enrolment. They are shown until they are confirmed, although the session has ended. */
export const recoveryCodes = new Store<string[]>([]);

const newSecret = () =>
  Array.from(crypto.getRandomValues(new Uint8Array(SECRET_DIGITS)), (byte) => BASE32[byte % BASE32.length]).join("");

async function addPasskey({ name = "" }: Params) {
  recoveryCodes.set(await enrolPasskey(name));
  await api.DELETE("/v1/sessions/current");
  setToken(null, "Log in with your passkey.");
}

export const FirstFactor = ({ user }: { user: User }) => (
  <main class="card login">
    <Brand />
    <Heading title={user.mfa ? "Log in with your second factor" : "Add a second factor"} />
    {user.mfa ? (
      <p class="muted">This session began without it.</p>
    ) : (
      <>
        <p class="muted">Your account needs an authenticator app or a passkey.</p>
        <Authenticator user={user} />
        <Form run={addPasskey}>
          <Input label="Name of the passkey's device" name="name" required />
          <button type="submit">Add a passkey</button>
        </Form>
      </>
    )}
    <Button onClick={abandon}>Log out</Button>
  </main>
);

function Authenticator({ user }: { user: User }) {
  const [secret] = useState(newSecret);
  // A person who logs in at an identity provider has no password.
  const hasPassword = !user.sso_name || Boolean(user.password_expires_ms);
  async function enrol({ current = "", code = "" }: Params) {
    const change = { current, secret, code: code.replaceAll(" ", "") };
    recoveryCodes.set((await body(api.PUT("/v1/me/second-factor", { body: change }))).recovery_codes);
    setToken(null, "Log in with a code of your authenticator app.");
  }
  return (
    <Form run={enrol}>
      <p>
        Enter this key in the app, or{" "}
        <a href={`otpauth://totp/Holdfast:${user.login}?secret=${secret}&issuer=Holdfast`}>open it there</a>:
      </p>
      <pre>{secret}</pre>
      {hasPassword && (
        <Input label="Password" name="current" type="password" autocomplete="current-password" required />
      )}
      <Input label="Code that the app shows" name="code" autocomplete="one-time-code" required />
      <Submit>Add the app</Submit>
    </Form>
  );
}

export const RecoveryCodes = ({ codes }: { codes: string[] }) => (
  <main class="card login">
    <Brand />
    <Heading title="Recovery codes" />
    <p>Each replaces your second factor once. They are shown only now.</p>
    <pre>{codes.join("\n")}</pre>
    <Button class="primary" onClick={() => recoveryCodes.set([])}>
      I have saved them
    </Button>
  </main>
);
