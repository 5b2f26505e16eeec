// The words and colours of measures and checks. Only "satisfied" is green, and no attestation looks like enforcement.

import type { Schema } from "../../api/client";
import { Badge } from "../../ui/parts";

export type Measure = Schema<"MeasureView">;
export type Check = Schema<"CheckView">;

export const STATES: Record<Schema<"MeasureState"> | "in-part", { label: string; tone: string }> = {
  satisfied: { label: "satisfied", tone: "good" },
  "in-part": { label: "in part", tone: "warn" },
  failed: { label: "failed", tone: "bad" },
  "no-evidence": { label: "no evidence", tone: "warn" },
  "risk-accepted": { label: "risk accepted", tone: "high" },
  "not-applicable": { label: "not applicable", tone: "neutral" },
  waiting: { label: "waiting", tone: "neutral" },
};

export const stateOf = (measure: Measure) => (measure.in_part ? "in-part" : measure.state);

export const KINDS: Record<Schema<"CheckKind">, string> = {
  probe: "violation tried",
  observation: "observed",
  attestation: "attestation, not enforcement",
};

export const isAttestation = ({ kind }: Check) => kind === "attestation";

/** Returns the way in which a measure is carried, in the words of the printed report. */
export function classOf(measure: Measure): string {
  if (measure.class !== "enforced") return measure.class;
  if (measure.checks.every(isAttestation)) return "attested";
  return measure.lowered ? "enforced in part" : "enforced";
}

export function Result({ check }: { check: Check }) {
  if (check.state === "failed") return <Badge tone="bad">failed</Badge>;
  if (check.state === "missing") return <Badge tone="warn">no result</Badge>;
  return isAttestation(check) ? <Badge tone="attested" /> : <Badge tone="good">passed</Badge>;
}
