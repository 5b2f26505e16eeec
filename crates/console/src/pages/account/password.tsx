// The change of one's own password, which ends all sessions. The node replaces that of this browser.

import { useState } from "preact/hooks";
import { api, isProblem } from "../../api/client";
import { setToken } from "../../api/token";
import type { Params } from "../../lib/route";
import { showDialog } from "../../ui/dialog";
import { Form, Input, Submit } from "../../ui/form";
import { toast } from "../../ui/toast";

async function change({ current = "", chosen = "", repeated, totp }: Params) {
  if (chosen !== repeated) throw new Error("The two new passwords differ.");
  const { data } = await api.PUT("/v1/me/password", {
    params: { header: { Prefer: "return=representation" } },
    body: { current, new: chosen, totp },
  });
  const warning = data?.warnings.map((text) => `Warning: ${text}.`).join(" ") ?? "";
  setToken(data?.session?.token ?? null, data?.session ? "" : `Password changed. Log in with the new one. ${warning}`);
  if (!data?.session) return;
  if (warning) showDialog({ title: "Password changed", content: <p>{warning}</p> });
  else toast("Password changed");
}

/** Without `hasCode` it asks for a code only if the node does: that of a login a moment ago may be enough. */
export function PasswordForm({ hasCode }: { hasCode: boolean }) {
  const [needsCode, setNeedsCode] = useState(hasCode);
  const run = (values: Params) =>
    change(values).catch((error) => {
      if (isProblem(error, "mfa-required")) setNeedsCode(true);
      throw error;
    });
  return (
    <Form run={run}>
      <Input label="Current password" name="current" type="password" autocomplete="current-password" required />
      <Input label="New password" name="chosen" type="password" autocomplete="new-password" required />
      <Input label="Confirm password" name="repeated" type="password" autocomplete="new-password" required />
      {needsCode && <Input label="One-time or recovery code" name="totp" autocomplete="one-time-code" />}
      <Submit>Change password</Submit>
    </Form>
  );
}
