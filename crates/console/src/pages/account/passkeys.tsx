// Passkeys. The API speaks the JSON of WebAuthn Level 3, which the browser converts.

import { api, body, type Schema } from "../../api/client";
import { setToken } from "../../api/token";
import { useLoad } from "../../lib/load";
import { showDialog } from "../../ui/dialog";
import { Button, Form, Input, Submit } from "../../ui/form";
import { Card, Loaded } from "../../ui/parts";
import { Time } from "../../ui/time";

function json(credential: Credential | null) {
  if (!(credential instanceof PublicKeyCredential)) throw new Error("No passkey was chosen.");
  return credential.toJSON();
}

export async function logInWithPasskey() {
  const options: unknown = (await body(api.POST("/v1/sessions/passkey/options"))).publicKey;
  const publicKey = PublicKeyCredential.parseRequestOptionsFromJSON(options as PublicKeyCredentialRequestOptionsJSON);
  const credential = json(await navigator.credentials.get({ publicKey }));
  setToken((await body(api.POST("/v1/sessions/passkey", { body: { credential } }))).token);
}

async function add(name: string) {
  const options: unknown = (await body(api.POST("/v1/me/passkeys/options"))).publicKey;
  const publicKey = PublicKeyCredential.parseCreationOptionsFromJSON(options as PublicKeyCredentialCreationOptionsJSON);
  const credential = json(await navigator.credentials.create({ publicKey }));
  const { recovery_codes } = await body(api.POST("/v1/me/passkeys", { body: { name, credential } }));
  if (!recovery_codes.length) return;
  showDialog({
    title: "Recovery codes",
    content: (
      <>
        <p>With your password, each replaces the passkey once. They are shown only now.</p>
        <pre>{recovery_codes.join("\n")}</pre>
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
