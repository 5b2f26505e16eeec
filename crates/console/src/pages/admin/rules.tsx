// The detection rules that this node has loaded, with their exceptions and the mutes.

import { api, body, type Schema } from "../../api/client";
import { useSession } from "../../api/session";
import { count, words } from "../../lib/format";
import { useLoad } from "../../lib/load";
import { here, link, type Params } from "../../lib/route";
import { Filter, oneOf } from "../../ui/form";
import { Badge, Card, Empty, Heading, Loaded, Table, Tabs } from "../../ui/parts";
import { SEVERITIES } from "../incidents/actions";
import { Exceptions } from "./exceptions";
import { Mutes } from "./mutes";
import { matches, Search } from "./parts";
import { audienceOf, Rule, STATES, State, stateOf } from "./rule";

const TABS = { rules: "Rules", exceptions: "Exceptions", mutes: "Mutes" };
const PAGE_RULES = 200;

export function Rules({ params }: { params: Params }) {
  const { seesIncidents } = useSession();
  if (params.rule) return <Rule id={params.rule} />;
  const tab = (seesIncidents && oneOf(["exceptions", "mutes"], params.of)) || "rules";
  return (
    <>
      <Heading title={TABS[tab]}>
        {seesIncidents && <Tabs label="Detection" tabs={TABS} current={tab} to={(of) => link("rules", { of })} />}
      </Heading>
      {tab === "rules" && <List params={params} />}
      {tab === "mutes" && <Mutes />}
      {tab === "exceptions" && (
        <>
          <Search params={params} hint="title, rule or file" />
          <Card title="Loaded by this node">
            <Exceptions
              isShown={({ title, description, file, rules }) =>
                matches(params.text, [title, description, file, ...(rules ?? [])])
              }
              empty="No exception matches. To write one, open an alert or a rule."
            />
          </Card>
        </>
      )}
    </>
  );
}

async function readAll(signal: AbortSignal) {
  const all: Schema<"RuleView">[] = [];
  for (let page_token: string | undefined; ; ) {
    const page = await body(api.GET("/v1/detection/rules", { params: { query: { limit: 500, page_token } }, signal }));
    all.push(...page.rules);
    if (!page.next_page_token) return all.sort((one, other) => one.title.localeCompare(other.title));
    page_token = page.next_page_token;
  }
}

function List({ params }: { params: Params }) {
  const load = useLoad(readAll, []);
  const { text, state = "any", level = "any" } = params;
  const shown = Number(params.shown) || PAGE_RULES;
  const isShown = (rule: Schema<"RuleView">) =>
    ["any", stateOf(rule)].includes(state) &&
    ["any", rule.level].includes(level) &&
    matches(text, [rule.title, rule.id, rule.name, rule.tenant, ...rule.tags]);
  return (
    <>
      <Search params={params} hint="title, name or tag">
        <Filter label="State" name="state" initial={state} options={["any", ...Object.keys(STATES)]} />
        <Filter label="Severity" name="level" initial={level} options={["any", ...SEVERITIES]} />
      </Search>
      <Loaded load={load}>
        {(all) => {
          const rules = all.filter(isShown);
          return (
            <Card title={count(rules.length, "rule")}>
              {rules.length ? (
                <Table class="stacked" columns={["Rule", "Name", "Severity", "Kind", "For", "State"]}>
                  {rules.slice(0, shown).map((rule, index) => (
                    <Row key={index} rule={rule} />
                  ))}
                </Table>
              ) : (
                <Empty>No rule matches.</Empty>
              )}
              {rules.length > shown && <a href={here({ shown: shown + PAGE_RULES })}>More rules</a>}
            </Card>
          );
        }}
      </Loaded>
    </>
  );
}

const Row = ({ rule }: { rule: Schema<"RuleView"> }) => (
  <tr>
    <td class="full">
      <a href={link("rules", { rule: rule.id })} data-row>
        {rule.title}
      </a>
    </td>
    <td class="message wide-only">{rule.name ?? rule.id}</td>
    <td>{rule.alerts ? <Badge tone={rule.level} /> : <span class="muted nowrap">only feeds others</span>}</td>
    <td class="muted">{words(rule.kind)}</td>
    <td class="muted">{audienceOf(rule)}</td>
    <td>
      <State rule={rule} />
    </td>
  </tr>
);
