// One measure: its demand, the way in which it is carried, and the finding of each check.

import { api, body, type Schema } from "../../api/client";
import { count, duration } from "../../lib/format";
import { useLoad } from "../../lib/load";
import { Markdown } from "../../ui/markdown";
import { Badge, Disclosure, Facts, Loaded } from "../../ui/parts";
import { Ago, Time } from "../../ui/time";
import { type Check, classOf, isAttestation, KINDS, type Measure, Result, STATES, stateOf } from "./labels";

export function MeasureRow({ measure, tenant }: { measure: Measure; tenant?: string }) {
  const { id, checks, exception } = measure;
  const prose = (text?: string | null) => text && <Markdown text={text} />;
  return (
    <Disclosure class="row measure" summary={<Summary measure={measure} />}>
      <div class="halves">
        <Facts
          of={{
            Demand: prose(measure.text),
            "Carried by": prose(measure.carried_by),
            Lowered: prose(measure.lowered),
            "Waits for": prose(measure.waits_for),
            Exception: exception && <Exception exception={exception} />,
            "Next step": prose(measure.next),
            Owner: measure.owner,
            "Results count for": duration(measure.freshness_ms),
            "ISO 27001": measure.iso.join(", "),
            GDPR: measure.gdpr.map((article) => `Art. ${article}`).join(", "),
          }}
        />
        <ul class="plain stack" aria-label={`Checks of ${id}`}>
          {checks.map((check, index) => (
            <Finding key={index} check={check} hasNext={check.next !== measure.next} />
          ))}
        </ul>
      </div>
      {checks.some(({ kind }) => kind === "probe") && (
        <Disclosure summary="The requests of the probes">
          <Probes id={id} tenant={tenant} />
        </Disclosure>
      )}
    </Disclosure>
  );
}

function Summary({ measure }: { measure: Measure }) {
  const { label, tone } = STATES[stateOf(measure)];
  const attestations = measure.checks.filter(isAttestation).length;
  return (
    <>
      <span class="state">
        <Badge tone={tone}>{label}</Badge>
      </span>
      <code>{measure.id}</code>
      <b class="grow">{measure.title}</b>
      {measure.checks.some(({ sample }) => sample) && <Badge tone="high">sample</Badge>}
      {attestations > 0 && <Badge tone="attested">{count(attestations, "attestation")}</Badge>}
      <span class="muted">{classOf(measure)}</span>
    </>
  );
}

const Exception = ({ exception }: { exception: Schema<"MeasureException"> }) => (
  <>
    <p class="verbatim">{exception.reason}</p>
    <p class="muted">
      Requested by {exception.author}, approved by {exception.approver}, until <Time ms={exception.until_ms} />
    </p>
  </>
);

const Finding = ({ check, hasNext }: { check: Check; hasNext: boolean }) => (
  <li class="finding" data-kind={check.kind}>
    <p class="row">
      <Result check={check} />
      <b>{KINDS[check.kind]}</b>
      <code class="grow">{check.name}</code>
      {check.sample && <Badge tone="high">sample</Badge>}
      {check.at_ms != null && <Ago ms={check.at_ms} />}
    </p>
    <Markdown text={check.holds} />
    <p class="verbatim muted">{check.detail}</p>
    {hasNext && check.next && <Markdown text={`**Next step:** ${check.next}`} />}
  </li>
);

function Probes({ id, tenant }: { id: string; tenant?: string }) {
  const params = { path: { id }, query: { tenant } };
  const load = useLoad((signal) => body(api.GET("/v1/controls/{id}", { params, signal })), [params]);
  return (
    <Loaded load={load}>
      {({ probes }) =>
        probes.map(({ name, steps }) => (
          <div key={name}>
            <h3>{name}</h3>
            <ol>
              {steps.map((step, index) => (
                <li key={index} class="verbatim">
                  {step}
                </li>
              ))}
            </ol>
          </div>
        ))
      }
    </Loaded>
  );
}
