// The inputs that describe a field, and the description that they give.

import { useState } from "preact/hooks";
import { text } from "../../lib/format";
import type { Params } from "../../lib/route";
import { Input, oneOf, Select, Textarea, Tick } from "../../ui/form";
import type { Parent } from "../../ui/parts";
import { type Field, isNested, isNumeric, type Kind, parseInput } from "../data/values";

const KINDS: Kind[] = ["text", "int", "decimal", "float", "bool", "time", "date", "list", "map", "bytes"];
const MERGES = { lww: "the later write wins", counter: "counter", max: "the largest stays", min: "the smallest stays" };

export const NAME = {
  required: true,
  pattern: "[a-z][a-z0-9_\\-]{0,63}",
  title: "Small letters, digits, _ and -, beginning with a letter",
};

const isOrdered = (kind: Kind) => isNumeric(kind) || kind === "time" || kind === "date";
const hasLength = (kind: Kind) => isNested(kind) || kind === "text" || kind === "bytes";

/** Returns a value of a rule as it is typed. The API gives times as numbers there. */
const written = (kind: Kind, value: unknown) =>
  kind === "time" && typeof value === "number" ? new Date(value).toJSON() : text(value ?? "");

/** Returns the rules of a field as texts, by their names in the API. */
function ruleTexts(field?: Field) {
  const of = (value: unknown) => written(field?.kind ?? "text", value);
  return {
    default: of(field?.default),
    minimum: of(field?.minimum),
    maximum: of(field?.maximum),
    min_length: text(field?.min_length ?? ""),
    max_length: text(field?.max_length ?? ""),
    pattern: field?.pattern ?? "",
    references: field?.references ?? "",
    enum: field?.enum?.map(of).join("\n") ?? "",
  };
}

export function describeRules(field: Field): string {
  const rules = Object.entries(ruleTexts(field)).filter(([, value]) => value);
  const named = rules.map(
    ([name, value]) => `${name.replace("enum", "one of").replace("_", " ")} ${value.replaceAll("\n", ", ")}`,
  );
  return [...(field.required ? ["required"] : []), ...named].join("; ");
}

/** The inputs of a field, whose names begin with `prefix`. An existing field keeps its name. */
export function FieldInputs({ prefix = "", field, children }: Parent & { prefix?: string; field?: Field }) {
  const [kind, setKind] = useState<Kind>(field?.kind ?? "text");
  const texts = ruleTexts(field);
  const rule = (name: keyof typeof texts) => ({ name: prefix + name, initial: texts[name] });
  const merges = Object.entries(MERGES).filter(([merge]) => merge !== "counter" || kind === "int");
  return (
    <div class="field-inputs">
      <div class="filters">
        {!field && <Input label="Field" name={`${prefix}name`} {...NAME} />}
        <Select
          label="Type"
          name={`${prefix}kind`}
          options={KINDS}
          initial={field?.kind}
          onChange={(value) => setKind(oneOf(KINDS, value) ?? kind)}
        />
        {isOrdered(kind) && (
          <Select
            key={kind}
            label="Merge rule"
            name={`${prefix}merge`}
            options={Object.fromEntries(merges)}
            initial={merges.find(([merge]) => merge === field?.merge)?.[0]}
          />
        )}
        <Tick label="Required" name={`${prefix}required`} initial={field?.required} />
        {children}
      </div>
      <details open={Boolean(field)}>
        <summary class="row">Rules</summary>
        <div class="rules">
          <Input label="Default" {...rule("default")} />
          {isOrdered(kind) && <Input label="Minimum" {...rule("minimum")} />}
          {isOrdered(kind) && <Input label="Maximum" {...rule("maximum")} />}
          {hasLength(kind) && <Input label="Least length" type="number" min={0} {...rule("min_length")} />}
          {hasLength(kind) && <Input label="Greatest length" type="number" min={0} {...rule("max_length")} />}
          {kind === "text" && <Input label="Regular expression" class="mono" {...rule("pattern")} />}
          {kind === "text" && <Input label="Refers to table or bucket" {...rule("references")} />}
          <Textarea label="Allowed values, one per line" rows={2} {...rule("enum")} />
        </div>
      </details>
    </div>
  );
}

export function readField(values: Params, prefix = "", before?: Field): Field {
  const given = (name: string) => values[prefix + name];
  const kind = oneOf(KINDS, given("kind")) ?? "text";
  const name = before?.name ?? given("name") ?? "";
  const texts = ruleTexts(before);
  const parse = (rule: string, typed = "") => parseInput(`the ${rule} of ${name}`, kind, typed) ?? undefined;
  // Inputs cannot hold every value, such as an empty text or one with line breaks.
  const isKept = (rule: keyof typeof texts) =>
    before?.kind === kind && (given(rule) ?? "") === texts[rule].replace(rule === "enum" ? /\r/g : /[\r\n]/g, "");
  const value = (rule: "default" | "minimum" | "maximum") => (isKept(rule) ? before?.[rule] : parse(rule, given(rule)));
  const length = (rule: string) => (given(rule) === undefined ? undefined : Number(given(rule)));
  const lines = given("enum")?.split(/\r?\n/).filter(Boolean);
  return {
    name,
    kind,
    merge: oneOf(["counter", "max", "min"], given("merge")),
    required: Boolean(given("required")),
    default: value("default"),
    minimum: value("minimum"),
    maximum: value("maximum"),
    min_length: length("min_length"),
    max_length: length("max_length"),
    pattern: given("pattern"),
    references: given("references"),
    enum: isKept("enum") ? before?.enum : lines?.map((line) => parse("allowed values", line)),
  };
}
