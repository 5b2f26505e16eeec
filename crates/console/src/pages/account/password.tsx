// The change of one's own password, which ends all sessions.

import { api } from "../../api/client";
import { setToken } from "../../api/token";
import type { Params } from "../../lib/route";
import { Form, Input, Submit } from "../../ui/form";

async function change({ current = "", chosen = "", repeated, totp }: Params) {
  if (chosen !== repeated) throw new Error("The two new passwords differ.");
  const { response } = await api.PUT("/v1/me/password", { body: { current, new: chosen, totp } });
  const warning = response.headers.get("holdfast-warning");
  setToken(null, `Password changed. Log in with the new one.${warning ? ` Warning: ${warning}.` : ""}`);
}

export const PasswordForm = ({ hasCode }: { hasCode: boolean }) => (
  <Form run={change}>
    <Input label="Current password" name="current" type="password" autocomplete="current-password" required />
    <Input label="New password" name="chosen" type="password" autocomplete="new-password" required />
    <Input label="Confirm password" name="repeated" type="password" autocomplete="new-password" required />
    {hasCode && <Input label="One-time or recovery code" name="totp" autocomplete="one-time-code" />}
    <Submit>Change password</Submit>
  </Form>
);
