// A person's superior and attestations, which a request for access needs.

import { api, body, type Schema } from "../../api/client";
import { useSession } from "../../api/session";
import { time } from "../../lib/format";
import { Button, Input, Select } from "../../ui/form";
import { Badge, Facts, Failure } from "../../ui/parts";
import { showChange, useAccounts } from "./accounts";
import { usePolicy } from "./groups";
import { PersonField } from "./person-field";

export function Vetting({ login }: { login: string }) {
  const session = useSession();
  const load = useAccounts(() => body(api.GET("/v1/access/people")));
  const policy = usePolicy();
  const person = load.data?.people.find((one) => one.login === login);
  if (!person || !policy.data) return <Failure error={load.error ?? policy.error} />;
  const names = [...new Set([...(policy.data.needs ?? []), ...Object.keys(person.attested)])];
  async function change(changes: Schema<"AccessPersonChanges">): Promise<undefined> {
    await api.PATCH("/v1/access/people/{login}", { params: { path: { login } }, body: changes });
  }
  const setSuperior = () =>
    showChange({
      title: `Set superior: ${login}`,
      content: <PersonField label="Superior, who signs requests" name="superior" initial={person.superior ?? ""} />,
      submit: "Save",
      send: ({ superior }) => change({ superior }),
    });
  const attest = () =>
    showChange({
      title: `Attest: ${login}`,
      content: (
        <>
          <Select label="Fact" name="fact" options={names} initial={names.find((name) => !person.attested[name])} />
          <Input label="Document, and who has seen it" name="how" placeholder="passport, seen by Olga" required />
          <Input label="SHA-256 of the file, which the measures need" name="sha256" pattern="[0-9a-fA-F]{64}" />
          <Input label="Date of that file" name="dated" type="date" />
          <Input label="Expires (optional)" name="until" type="date" />
        </>
      ),
      submit: "Save",
      send: ({ fact = "", how = "", sha256, dated = "", until }) =>
        change({
          attested: { [fact]: { how, until_ms: until ? Date.parse(until) : undefined } },
          documents: sha256 ? { [fact]: { sha256, dated_ms: Date.parse(dated) } } : undefined,
        }),
    });
  const attestations = names.map((name) => [`Attested: ${name}`, describe(person.attested[name])]);
  return (
    <>
      <Facts of={{ Superior: person.superior ?? "none", ...Object.fromEntries(attestations) }} />
      {login !== session.login && (
        <div class="row">
          <Button onClick={setSuperior}>Set superior</Button>
          {names.length > 0 && <Button onClick={attest}>Attest</Button>}
        </div>
      )}
    </>
  );
}

function describe(attestation?: Schema<"Attestation">) {
  if (!attestation) return <Badge tone="warn">missing</Badge>;
  return attestation.until_ms ? `${attestation.how}, until ${time(attestation.until_ms)}` : attestation.how;
}
