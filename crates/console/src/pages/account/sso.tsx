// Single sign-on. The node derives state, nonce and PKCE verifier from a ticket, which stays in this tab meanwhile.

import { api, body, isProblem } from "../../api/client";
import { setToken, token } from "../../api/token";
import { asError, useLoad } from "../../lib/load";
import { go, link } from "../../lib/route";
import { Store, useStore } from "../../lib/store";
import { Form, Input } from "../../ui/form";
import { Failure } from "../../ui/parts";

/** A login for which the browser has left for the provider. */
interface Pending {
  provider: string;
  ticket: string;
  state: string;
  /** The fragment of the page that was asked for. */
  page: string;
  totp?: string;
}

const PENDING = "sso";

/** The progress after the browser came back. `codeFor` is the provider whose login needs a one-time code too. */
const progress = new Store<{ isBusy?: boolean; error?: Error; codeFor?: string }>({});
token.listeners.add((value) => value && progress.set({}));

async function begin(provider: string, totp?: string) {
  const start = { provider, redirect_uri: `${location.origin}/console` };
  const { url, ticket, state } = await body(api.POST("/v1/sessions/oidc/options", { body: start }));
  const pending: Pending = { provider, ticket, state, page: location.hash, totp };
  sessionStorage.setItem(PENDING, JSON.stringify(pending));
  location.assign(url);
}

/** Finishes the login if the browser comes from a provider. */
export async function finishSingleSignOn() {
  const answer = new URLSearchParams(location.search);
  const pending: Pending | null = JSON.parse(sessionStorage.getItem(PENDING) ?? "null");
  sessionStorage.removeItem(PENDING);
  if (!answer.has("state")) return;
  const page = pending?.page || link("");
  history.replaceState(null, "", location.pathname + page);
  go(page);
  progress.set({ isBusy: true });
  try {
    // Anybody can send a link with a code or an error text, but not with this state.
    if (!pending || answer.get("state") !== pending.state)
      throw new Error("This login did not begin in this tab: begin again.");
    const code = answer.get("code");
    const why = answer.get("error_description") ?? answer.get("error") ?? "it gives no reason";
    if (!code) throw new Error(`The provider refused the login: ${why}`);
    const login = { ticket: pending.ticket, code, iss: answer.get("iss"), totp: pending.totp };
    setToken((await body(api.POST("/v1/sessions/oidc", { body: login }))).token);
  } catch (error) {
    // The provider's code is used up, so the login begins again once the one-time code is entered.
    progress.set({ error: asError(error), codeFor: isProblem(error, "mfa-required") ? pending?.provider : undefined });
  }
}

export function SingleSignOn() {
  const { data } = useLoad(() => body(api.GET("/v1/sessions/oidc/providers")), []);
  const { isBusy, error, codeFor } = useStore(progress);
  if (isBusy) return <p aria-busy="true">Logging in…</p>;
  return (
    <>
      <Failure error={error} />
      {data?.providers.map((provider) => (
        <Form key={provider} run={({ totp }) => begin(provider, totp)}>
          {provider === codeFor && (
            <Input label={`One-time or recovery code for ${provider}`} name="totp" autocomplete="one-time-code" />
          )}
          <button type="submit">Log in with {provider}</button>
        </Form>
      ))}
    </>
  );
}
