// Passkeys. The API speaks the JSON of WebAuthn Level 3.

import { api, body, type Schema } from "../../api/client";
import { setToken } from "../../api/token";
import { useLoad } from "../../lib/load";
import { showDialog } from "../../ui/dialog";
import { Button, Form, Input, Submit } from "../../ui/form";
import { Card, Loaded } from "../../ui/parts";
import { Time } from "../../ui/time";

function base64url(bytes: ArrayBuffer): string {
  const base64 = btoa(String.fromCharCode(...new Uint8Array(bytes)));
  return base64.replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
}

/** Encodes a credential. Its own `toJSON` throws if it comes from a password manager, such as 1Password. */
function json<T extends AuthenticatorResponse>(credential: Credential | null, fields: (response: T) => object) {
  if (!credential) throw new Error("No passkey was chosen.");
  const { rawId, type, response } = credential as PublicKeyCredential;
  const clientDataJSON = base64url(response.clientDataJSON);
  return { id: base64url(rawId), type, response: { clientDataJSON, ...fields(response as T) } };
}

function assertion({ authenticatorData, signature, userHandle }: AuthenticatorAssertionResponse) {
  if (!userHandle) throw new Error("The passkey names no account: choose another one.");
  return {
    authenticatorData: base64url(authenticatorData),
    signature: base64url(signature),
    userHandle: base64url(userHandle),
  };
}

function registration(response: AuthenticatorAttestationResponse) {
  const publicKey = response.getPublicKey();
  if (!publicKey) throw new Error("The browser cannot read this passkey's public key: use another authenticator.");
  return {
    authenticatorData: base64url(response.getAuthenticatorData()),
    publicKey: base64url(publicKey),
    publicKeyAlgorithm: response.getPublicKeyAlgorithm(),
  };
}

export async function logInWithPasskey() {
  const options: unknown = (await body(api.POST("/v1/sessions/passkey/options"))).publicKey;
  const publicKey = PublicKeyCredential.parseRequestOptionsFromJSON(options as PublicKeyCredentialRequestOptionsJSON);
  const credential = json(await navigator.credentials.get({ publicKey }), assertion);
  setToken((await body(api.POST("/v1/sessions/passkey", { body: { credential } }))).token);
}

/** Enrols a passkey. Returns recovery codes if the account had none. */
export async function enrolPasskey(name: string): Promise<string[]> {
  const options: unknown = (await body(api.POST("/v1/me/passkeys/options"))).publicKey;
  const publicKey = PublicKeyCredential.parseCreationOptionsFromJSON(options as PublicKeyCredentialCreationOptionsJSON);
  const credential = json(await navigator.credentials.create({ publicKey }), registration);
  return (await body(api.POST("/v1/me/passkeys", { body: { name, credential } }))).recovery_codes;
}

async function add(name: string) {
  const codes = await enrolPasskey(name);
  if (!codes.length) return;
  showDialog({
    title: "Recovery codes",
    content: (
      <>
        <p>With your password, each replaces the passkey once. They are shown only now.</p>
        <pre>{codes.join("\n")}</pre>
      </>
    ),
  });
}

const remove = ({ id, name }: Schema<"PasskeyView">) =>
  showDialog({
    title: `Remove the passkey ${name}`,
    content: <p>This ends all your sessions.</p>,
    submit: "Remove",
    async run() {
      await api.DELETE("/v1/me/passkeys/{id}", { params: { path: { id } } });
      setToken(null, "Passkey removed.");
    },
  });

export function Passkeys() {
  const list = useLoad(() => body(api.GET("/v1/me/passkeys")), []);
  return (
    <Card title="Passkeys">
      <Loaded load={list}>
        {({ passkeys }) =>
          passkeys.map((passkey) => (
            <div key={passkey.id} class="row spread">
              <b>{passkey.name}</b>
              <Time ms={passkey.created_ms} />
              <Button onClick={() => remove(passkey)}>Remove</Button>
            </div>
          ))
        }
      </Loaded>
      <p class="muted">Once you have a passkey, your password alone no longer logs you in.</p>
      <Form class="filters" run={({ name = "" }) => add(name).then(list.reload)}>
        <Input label="Name of the device" name="name" required />
        <Submit>Add a passkey</Submit>
      </Form>
    </Card>
  );
}
