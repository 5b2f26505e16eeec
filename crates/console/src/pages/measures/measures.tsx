// All security measures with their state, for the whole cluster or for one tenant.

import { api, body, type Schema } from "../../api/client";
import { useSession } from "../../api/session";
import { count, MINUTE_MS } from "../../lib/format";
import { useLoad } from "../../lib/load";
import { go, here, type Params } from "../../lib/route";
import { Button, Filter, Form, Input, Submit } from "../../ui/form";
import { Card, Empty, Heading, Loaded } from "../../ui/parts";
import { Time } from "../../ui/time";
import { showExportDialog } from "./export-dialog";
import { type Measure, STATES, stateOf } from "./labels";
import { MeasureRow } from "./measure";

const CLASSES: Record<Schema<"MeasureClass"> | "", string> = {
  "": "any",
  enforced: "enforced",
  evidenced: "evidenced",
  organisational: "organisational",
};

export function Measures({ params }: { params: Params }) {
  const { isPlatform } = useSession();
  const query = { tenant: (isPlatform && params.tenant?.trim()) || undefined };
  const load = useLoad((signal) => body(api.GET("/v1/controls", { params: { query }, signal })), [query], MINUTE_MS);
  const { data } = load;
  const find = (values: Params) => (here(values) === location.hash ? load.reload() : go(here(values)));
  return (
    <>
      <Heading title="Security measures">
        {data && (
          <>
            <span class="muted grow">
              of {data.tenant && `tenant ${data.tenant} in `}cluster {data.cluster}, at <Time ms={data.at_ms} />
            </span>
            <Button onClick={() => showExportDialog(data.tenant ?? undefined)}>Export</Button>
          </>
        )}
      </Heading>
      {data?.sample && (
        <p class="notice sample" role="note">
          <strong>Sample company.</strong> The registers have made-up entries, so this page is no evidence about a real
          company.
        </p>
      )}
      <Form class="filters" run={find}>
        <Input
          label="Words"
          name="q"
          initial={params.q}
          placeholder="id, title, owner, ISO control or finding"
          data-search
        />
        <Filter label="Class" name="class" initial={params.class} options={CLASSES} />
        {isPlatform && <Input label="Tenant" name="tenant" initial={params.tenant} placeholder="all" size={12} />}
        <Submit>Find</Submit>
      </Form>
      <Loaded load={load}>
        {({ measures }) => (
          <>
            <Counts measures={measures} current={params.state} />
            <Sections measures={measures} params={params} tenant={query.tenant} />
          </>
        )}
      </Loaded>
    </>
  );
}

/** The number of all measures in each state. Filters do not change it, so that none hides a failure. */
function Counts({ measures, current }: { measures: Measure[]; current?: string }) {
  return (
    <nav class="counts" aria-label="States">
      <a href={here({ state: null })} data-tone="neutral" aria-current={!current}>
        <b>{measures.length}</b> measures
      </a>
      {Object.entries(STATES).map(([state, { label, tone }]) => {
        const { length } = measures.filter((measure) => stateOf(measure) === state);
        return (
          <a key={state} href={here({ state })} data-tone={length ? tone : "neutral"} aria-current={state === current}>
            <b>{length}</b> {label}
          </a>
        );
      })}
    </nav>
  );
}

function Sections({ measures, params, tenant }: { measures: Measure[]; params: Params; tenant?: string }) {
  const found = measures.filter((measure) => matches(measure, params));
  if (!found.length) return <Empty>No measure matches.</Empty>;
  const inSection = (measures: Measure[], title: string) => measures.filter(({ section }) => section === title);
  function section(title: string) {
    const all = inSection(measures, title);
    const satisfied = all.filter((measure) => stateOf(measure) === "satisfied").length;
    const share = `${satisfied} of ${count(all.length, "measure")} satisfied`;
    return (
      <Card key={title} title={title} tools={<span class="muted">{share}</span>}>
        <div>
          {inSection(found, title).map((measure) => (
            <MeasureRow key={measure.id} measure={measure} tenant={tenant} />
          ))}
        </div>
      </Card>
    );
  }
  return <>{[...new Set(found.map(({ section }) => section))].map(section)}</>;
}

function matches(measure: Measure, params: Params): boolean {
  if (params.state && params.state !== stateOf(measure)) return false;
  if (params.class && params.class !== measure.class) return false;
  const { id, section, title, text, carried_by, lowered, owner, iso, gdpr, checks } = measure;
  const findings = checks.flatMap(({ name, detail }) => [name, detail]);
  const all = [id, section, title, text, carried_by, lowered, owner, ...iso, ...gdpr, ...findings].join(" ");
  const words = (params.q ?? "").toLowerCase().split(/\s+/);
  return words.every((word) => all.toLowerCase().includes(word));
}
