// A new exception. It is a file with Sigma filters, which is saved in the stored settings or copied by hand.

import { useState } from "preact/hooks";
import { api, body, type Schema } from "../../api/client";
import type { Session } from "../../api/session";
import type { Params } from "../../lib/route";
import { showDialog } from "../../ui/dialog";
import { parseEntity } from "../../ui/entity";
import { Button, Input } from "../../ui/form";
import { toast } from "../../ui/toast";
import { type Named, Preview } from "./exception-preview";
import { Copyable } from "./parts";

type Rule = Schema<"RuleDetail">;

const TITLE_CHARACTERS_MAX = 200;

/** Returns JSON, which is also YAML, without the characters that YAML refuses or takes for the end of a line. */
const yaml = (value: unknown) =>
  JSON.stringify(value).replace(
    /[\u007f-\u009f\u2028\u2029\ufeff\ufffe\uffff]/g,
    (sign) => `\\u${sign.charCodeAt(0).toString(16).padStart(4, "0")}`,
  );

const yamlList = (members: unknown[] = []) => `[${members.map(yaml).join(", ")}]`;

/** Returns one Sigma filter for each log source of the rule. It excepts the events that name all of the entities. */
function filters(rule: Rule, entities: Named[], reason: string) {
  const sources = new Map<string, string[]>();
  for (const { rule: name, ...source } of rule.made_of) {
    const key = yaml(Object.fromEntries(Object.entries(source).filter(([, value]) => value)));
    sources.set(key, [...(sources.get(key) ?? []), name]);
  }
  const title = [...`${rule.title}: not for ${entities.map(({ name }) => name).join(", ")}`];
  const selections = entities.map(({ kind, name }, index) => {
    // In rules, `*` and `?` are wildcards.
    const literal = name.replace(/[\\*?]/g, "\\$&");
    return `  who${index}: ${yamlList(rule.entity_fields?.[kind]?.map((field) => ({ [field]: literal })))}`;
  });
  const documents = [...sources].map(([source, rules]) => [
    `title: ${yaml(title.slice(0, TITLE_CHARACTERS_MAX).join(""))}`,
    `description: ${yaml(reason || "an exception")}`,
    `logsource: ${source}`,
    "filter:",
    `  rules: ${yamlList(rules)}`,
    ...selections,
    "  condition: not all of who*\n",
  ]);
  return documents.map((lines) => lines.join("\n")).join("---\n");
}

const kindsOf = (rule: Rule) => Object.keys(rule.entity_fields ?? {}).reverse();

const chosenIn = (rule: Rule, values: Params) =>
  kindsOf(rule).flatMap((kind) => {
    const name = values[kind]?.trim();
    return name ? { kind, name } : [];
  });

async function save(rule: Rule, { reason = "", previewed, ...values }: Params) {
  if (!previewed) throw new Error("fill in whom the exception is for, and select Preview first");
  const text = filters(rule, chosenIn(rule, values), reason);
  // The same exception gets the same name, so the request can be repeated after an approval.
  const hash = new DataView(await crypto.subtle.digest("SHA-256", new TextEncoder().encode(text))).getBigUint64(0);
  const path = `${rule.pack_folder ?? "exceptions"}/exception-${hash.toString(16)}.yml`;
  await api.PATCH("/v1/settings", { body: { files: { [path]: text }, reason } });
  toast("The exception is saved");
}

/** Writes an exception of a rule. `entities` are those of an alert, to choose from. */
export async function showExceptionDialog({ isPlatform, may }: Session, id: string, entities: string[] = []) {
  const rule = await body(api.GET("/v1/detection/rules/{id}", { params: { path: { id } } }));
  const maySave = isPlatform && may("incident.manage") && may("cluster.read");
  const canSave = maySave && (await body(api.GET("/v1/settings"))).version > 0;
  const byHand = maySave
    ? "This cluster does not store its settings. Put this into a new .yml file in the folder detection.rules of every node."
    : "Only the platform's analysts save exceptions. Send them this file.";
  showDialog({
    title: `Exception: ${rule.title}`,
    content: <Draft rule={rule} entities={entities.map(parseEntity)} byHand={canSave ? undefined : byHand} />,
    ...(canSave && { submit: "Save", run: (values) => save(rule, values) }),
  });
}

function Draft({ rule, entities, byHand }: { rule: Rule; entities: Named[]; byHand?: string }) {
  const [values, setValues] = useState<Params>({});
  const [previewed, setPreviewed] = useState("");
  const chosen = chosenIn(rule, values);
  const others = rule.shares_events_with ?? [];
  function read({ target }: Event) {
    if (target instanceof HTMLInputElement) setValues({ ...values, [target.name]: target.value });
  }
  return (
    <div class="stack draft" onInput={read}>
      <p class="muted">
        The rule ignores the events that name all of these. So do other rules that count the same events
        {others.length > 0 && `: ${others.join(", ")}`}.
      </p>
      <div class="pairs">
        {kindsOf(rule).map((kind) => (
          <div key={kind}>
            <Input label={kind.replace(/^./, (first) => first.toUpperCase())} name={kind} list={`known-${kind}`} />
            <datalist id={`known-${kind}`}>
              {entities.map(({ kind: of, name }) => of === kind && <option key={name} value={name} />)}
            </datalist>
          </div>
        ))}
      </div>
      <Input label="Reason" name="reason" required />
      <div>
        <Button disabled={!chosen.length} onClick={() => setPreviewed(JSON.stringify(chosen))}>
          Preview
        </Button>
      </div>
      {previewed === JSON.stringify(chosen) && (
        <>
          <input type="hidden" name="previewed" value="yes" />
          <Preview rules={[rule.id, ...others]} entities={chosen} />
        </>
      )}
      {!byHand && (
        <p class="muted">
          It applies to every tenant that has the rule, after a trial. To skip that, select Activate now on the rule's
          page.
        </p>
      )}
      {byHand && chosen.length > 0 && (
        <>
          <Copyable label="File" text={filters(rule, chosen, values.reason ?? "")} />
          <p class="notice">{byHand}</p>
        </>
      )}
    </div>
  );
}
