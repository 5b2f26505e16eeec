// Exceptions: the loaded ones, and the file for a new one. Only files change rules, so that reviews see every change.

import { useState } from "preact/hooks";
import { api, body, type Schema } from "../../api/client";
import { count, MINUTE_MS } from "../../lib/format";
import { useLoad } from "../../lib/load";
import { link } from "../../lib/route";
import { showDialog } from "../../ui/dialog";
import { parseEntity } from "../../ui/entity";
import { Input } from "../../ui/form";
import { Badge, Empty, Loaded, Table } from "../../ui/parts";
import { Copyable } from "./parts";

type Rule = Schema<"RuleDetail">;
type Exception = Schema<"RuleException">;

const TITLE_CHARACTERS_MAX = 200;

async function readAll(signal: AbortSignal) {
  const all: Exception[] = [];
  for (let page_token: string | undefined; ; ) {
    const page = await body(
      api.GET("/v1/detection/exceptions", { params: { query: { limit: 500, page_token } }, signal }),
    );
    all.push(...page.exceptions);
    if (!page.next_page_token) return all;
    page_token = page.next_page_token;
  }
}

export function Exceptions({ isShown, empty }: { isShown: (exception: Exception) => boolean; empty: string }) {
  const load = useLoad(readAll, [], MINUTE_MS);
  return (
    <Loaded load={load}>
      {(all) =>
        all.some(isShown) ? (
          <Table class="stacked" columns={["Exception", "Rules", "File"]}>
            {all.filter(isShown).map(({ title, description, rules, narrowed, file, line }, index) => (
              <tr key={index}>
                <td class="verbatim">
                  <b>{title}</b> <span class="muted">{description}</span>
                </td>
                <td>
                  <span class="row">
                    {rules?.map((rule) => (
                      <a key={rule} href={link("rules", { rule })}>
                        {rule}
                      </a>
                    )) ?? `${count(narrowed, "rule")} of its log source`}
                    {!narrowed && <Badge tone="warn">no effect</Badge>}
                  </span>
                </td>
                <td class="message">{`${file}:${line}`}</td>
              </tr>
            ))}
          </Table>
        ) : (
          <Empty>{empty}</Empty>
        )
      }
    </Loaded>
  );
}

/** Returns JSON, which is also YAML, without the characters that YAML refuses or takes for the end of a line. */
const yaml = (value: unknown) =>
  JSON.stringify(value).replace(
    /[\u007f-\u009f\u2028\u2029\ufeff\ufffe\uffff]/g,
    (sign) => `\\u${sign.charCodeAt(0).toString(16).padStart(4, "0")}`,
  );

const yamlList = (members: unknown[] = []) => `[${members.map(yaml).join(", ")}]`;

/** Returns one Sigma filter for each log source of the rule. It excepts the events that name all of the entities. */
function filters(rule: Rule, entities: { kind: string; name: string }[], reason: string) {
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

/** Writes an exception of a rule. `entities` are those of an alert, to choose from. */
export async function showExceptionDialog(id: string, entities: string[] = []) {
  const rule = await body(api.GET("/v1/detection/rules/{id}", { params: { path: { id } } }));
  showDialog({
    title: `Exception: ${rule.title}`,
    content: <Draft rule={rule} entities={entities.map(parseEntity)} />,
  });
}

function Draft({ rule, entities }: { rule: Rule; entities: { kind: string; name: string }[] }) {
  const [values, setValues] = useState<Record<string, string>>({});
  const kinds = Object.keys(rule.entity_fields ?? {}).reverse();
  const chosen = kinds.flatMap((kind) => {
    const name = values[kind]?.trim();
    return name ? { kind, name } : [];
  });
  function read({ target }: Event) {
    if (target instanceof HTMLInputElement) setValues({ ...values, [target.name]: target.value });
  }
  return (
    <div class="stack draft" onInput={read}>
      <p class="muted">
        The rule ignores the events that name all of these. So do other rules that count the same events.
      </p>
      <div class="pairs">
        {kinds.map((kind) => (
          <div key={kind}>
            <Input label={kind.replace(/^./, (first) => first.toUpperCase())} name={kind} list={`known-${kind}`} />
            <datalist id={`known-${kind}`}>
              {entities.map(({ kind: of, name }) => of === kind && <option key={name} value={name} />)}
            </datalist>
          </div>
        ))}
      </div>
      <Input label="Reason" name="reason" />
      {chosen.length > 0 && (
        <>
          <Copyable label="File" text={filters(rule, chosen, values.reason ?? "")} />
          <p class="notice">
            Nothing is saved here. Put this into a new <code>.yml</code> file in the folder <code>detection.rules</code>{" "}
            of every node, or in that of the tenant's own rules. It is rolled out like any change of rules.
          </p>
        </>
      )}
    </div>
  );
}
