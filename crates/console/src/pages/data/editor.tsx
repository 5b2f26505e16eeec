// The dialogs that create, change and delete records. Only the fields that somebody has typed in are written.

import type { JSX } from "preact";
import { useId } from "preact/hooks";
import { api, body, isProblem, type Schema } from "../../api/client";
import { count, text } from "../../lib/format";
import { showDialog } from "../../ui/dialog";
import { Input } from "../../ui/form";
import { toast } from "../../ui/toast";
import { TABLE, type TablePath, transact } from "./requests";
import { excerpt, type Field, fieldOf, isNested, isNumeric, parseInput, type TableView } from "./values";

type RecordView = Schema<"RecordView">;
/** The text of each input that was changed, by field. */
type Draft = Map<string, string>;

const EMPTY_IS_NULL = <p class="muted small">An input that you empty becomes null. Shift+Enter begins a new line.</p>;

function parseDraft(fields: Field[], draft: Draft, only: (field: Field, typed: string) => boolean) {
  const entries = fields.flatMap((field) => {
    const typed = draft.get(field.name);
    return typed !== undefined && only(field, typed) ? [[field.name, parseInput(field.name, field.kind, typed)]] : [];
  });
  return Object.fromEntries(entries);
}

export function showCreateDialog(tenant: string, table: TableView, done: (key: string) => void) {
  const draft: Draft = new Map();
  showDialog({
    title: `New record in ${table.name}`,
    content: (
      <>
        <Input label="Key" name="key" placeholder="generated if empty" />
        {table.fields.map((field) => (
          <ValueInput key={field.name} field={field} draft={draft} />
        ))}
      </>
    ),
    submit: "Create",
    async run({ key }) {
      const fields = parseDraft(table.fields, draft, (_, typed) => typed !== "");
      const { results } = await transact(tenant, [{ op: "put", table: table.name, key, fields }]).catch((error) => {
        throw isProblem(error, "precondition-required") ? new Error("A record with this key exists already.") : error;
      });
      const made = key ?? results[0]?.key ?? "";
      toast(`Created ${made}`);
      done(made);
    },
  });
}

export function showEditDialog(tenant: string, table: TableView, record: RecordView, done: () => void) {
  const draft: Draft = new Map();
  const at = { table: table.name, key: record.key };
  let known = record;
  showDialog({
    title: `Edit ${record.key}`,
    content: (
      <>
        {table.fields.map((field) => (
          <ValueInput key={field.name} field={field} draft={draft} record={record} />
        ))}
        {EMPTY_IS_NULL}
      </>
    ),
    submit: "Save",
    async run() {
      const set = parseDraft(table.fields, draft, ({ merge }) => merge !== "counter");
      const increment = parseDraft(table.fields, draft, ({ merge }, typed) => merge === "counter" && typed !== "");
      const sets = Object.keys(set).length > 0;
      if (!sets && !Object.keys(increment).length) return;
      try {
        // An increment overwrites nobody's change.
        await transact(tenant, [{ op: "patch", ...at, set, increment, if_match: sets ? known.etag : "*" }]);
      } catch (error) {
        if (!isProblem(error, "precondition-failed")) throw error;
        const params = { path: { tenant, ...at }, query: { values: "text" } } as const;
        const before = known;
        known = await body(api.GET(`${TABLE}/records/{key}`, { params }));
        throw new Error(`${differences(table, before, known)}. Nothing was saved; Save now writes over that.`);
      }
      toast(`Saved ${record.key}`);
      done();
    },
  });
}

function differences({ fields }: TableView, before: RecordView, now: RecordView): string {
  const of = (record: RecordView, name: string) => JSON.stringify(fieldOf(record.fields, name) ?? null);
  const changed = fields.filter(({ name }) => of(before, name) !== of(now, name));
  const list = changed.map(({ name }) => `${name} is now ${excerpt(of(now, name))}`).join(", ");
  return `Somebody has written this record meanwhile${list && `: ${list}`}`;
}

export const showDeleteDialog = ({ tenant, table }: TablePath, records: RecordView[], done: () => void) =>
  showDialog({
    title: `Delete ${count(records.length, "record")}`,
    content: <p class="verbatim">{records.map(({ key }) => excerpt(key)).join(", ")}</p>,
    submit: "Delete",
    async run() {
      try {
        await transact(
          tenant,
          records.map(({ key, etag }) => ({ op: "delete", table, key, if_match: etag })),
        );
      } catch (error) {
        if (!isProblem(error, "precondition-failed") && !isProblem(error, "not-found")) throw error;
        done();
        throw new Error("A record has changed since it was shown, so none was deleted. Cancel, and look again.");
      }
      toast(`Deleted ${count(records.length, "record")}`);
      done();
    },
  });

function hint({ kind, merge, required, references, default: fallback }: Field, record?: RecordView): string {
  const notes = [
    { time: "time in UTC", bytes: "bytes in base64", list: "list in JSON", map: "map in JSON" }[kind as string] ?? kind,
    required && "required",
    references && `refers to ${references}`,
    merge === "max" && "keeps its largest value",
    merge === "min" && "keeps its smallest value",
    !record && fallback != null && `${excerpt(text(fallback))} if empty`,
  ];
  return notes.filter(Boolean).join(", ");
}

/** Lets Enter submit the form from a text of several lines too. */
function submitOnEnter(event: JSX.TargetedKeyboardEvent<HTMLTextAreaElement>) {
  if (event.key !== "Enter" || event.shiftKey || event.ctrlKey || event.metaKey || event.isComposing) return;
  event.preventDefault();
  event.currentTarget.form?.requestSubmit();
}

function ValueInput({ field, draft, record }: { field: Field; draft: Draft; record?: RecordView }) {
  const id = useId();
  const { name, kind } = field;
  const present = text(fieldOf(record?.fields, name) ?? "");
  const adds = record && field.merge === "counter";
  const shared = {
    id,
    "aria-describedby": `${id}-hint`,
    onInput: (event: { currentTarget: { value: string } }) => draft.set(name, event.currentTarget.value),
  };
  // Times among the allowed values are numbers, which nobody would recognise.
  const choices = kind === "bool" ? ["true", "false"] : kind === "time" ? undefined : field.enum?.map(text);
  function control() {
    if (adds) return <input {...shared} autocomplete="off" placeholder="such as 5 or -2" />;
    if (choices?.length) {
      return (
        <select {...shared}>
          {[...new Set(["", ...choices, present])].map((choice) => (
            <option key={choice} value={choice} selected={choice === present}>
              {choice}
            </option>
          ))}
        </select>
      );
    }
    if (kind === "time")
      return <input {...shared} type="datetime-local" step="any" defaultValue={present.slice(0, -1)} />;
    if (kind === "date") return <input {...shared} type="date" defaultValue={present} />;
    if (isNumeric(kind)) return <input {...shared} autocomplete="off" defaultValue={present} />;
    const look = isNested(kind) || kind === "bytes" ? "growing mono" : "growing";
    return <textarea {...shared} class={look} rows={1} defaultValue={present} onKeyDown={submitOnEnter} />;
  }
  return (
    <div class="field">
      <div class="row spread">
        <label for={id}>{adds ? `Add to ${name}` : name}</label>
        <span id={`${id}-hint`} class="muted small">
          {adds ? `counter, now ${present || 0}` : hint(field, record)}
        </span>
      </div>
      {control()}
    </div>
  );
}
