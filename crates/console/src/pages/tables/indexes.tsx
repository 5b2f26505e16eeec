// The indexes of a table, and whether this region has built them.

import { useState } from "preact/hooks";
import { useSession } from "../../api/session";
import type { Params } from "../../lib/route";
import { Button, Select, Tick } from "../../ui/form";
import { Badge, Card, Reloading } from "../../ui/parts";
import type { Field } from "../data/values";
import { type Subject, showChangeDialog } from "./change";

const COLUMNS_MAX = 8;

/** Returns the columns that a field can give an index, each with its label. */
function forms({ name, kind }: Field): [string, string][] {
  if (kind === "map") return [];
  if (kind === "list") return [[`each(${name})`, `each(${name}): members of the list`]];
  if (kind !== "text") return [[name, name]];
  return [
    [name, name],
    [`fold(${name})`, `fold(${name}): without case and accents`],
    [`words(${name})`, `words(${name}): beginnings of words`],
  ];
}

function Columns({ fields }: { fields: Field[] }) {
  const options = Object.fromEntries(fields.flatMap(forms));
  const first = Object.keys(options)[0] ?? "";
  const [columns, setColumns] = useState([first]);
  return (
    <>
      {columns.map((column, index) => (
        <div key={index} class="filters">
          <Select
            label={`Column ${index + 1}`}
            name={`column-${index}`}
            options={options}
            onChange={(chosen) => setColumns(columns.with(index, chosen))}
          />
          {!/^(each|words)\(/.test(column) && <Tick label="Descending" name={`descending-${index}`} />}
        </div>
      ))}
      <div class="row">
        <Button disabled={columns.length >= COLUMNS_MAX} onClick={() => setColumns([...columns, first])}>
          Another column
        </Button>
        {columns.length > 1 && <Button onClick={() => setColumns(columns.slice(0, -1))}>Remove the last</Button>}
      </div>
    </>
  );
}

const readColumns = (values: Params) =>
  Array.from({ length: COLUMNS_MAX }, (_, index) => index).flatMap((index) => {
    const column = values[`column-${index}`];
    return column ? column + (values[`descending-${index}`] ? " desc" : "") : [];
  });

const add = (subject: Subject) =>
  showChangeDialog(subject, {
    title: `New index of ${subject.table.name}`,
    content: (
      <>
        <Columns fields={subject.table.fields} />
        <Tick label="Unique; all writes of the table then need the home region" name="unique" />
        <p class="muted">Put the fields that lists compare with = first, then those by which they sort.</p>
      </>
    ),
    submit: "Add",
    changes: (values) => ({ [values.unique ? "add_unique_indexes" : "add_indexes"]: [readColumns(values)] }),
  });

const drop = (subject: Subject, columns: string[]) =>
  showChangeDialog(subject, {
    title: `Drop the index on ${columns.join(", ")}`,
    content: <p>Lists that need it are refused from then on. No record changes.</p>,
    submit: "Drop",
    changes: () => ({ drop_indexes: [columns] }),
  });

export function Indexes({ subject }: { subject: Subject }) {
  const manages = useSession().may("table.manage");
  const { indexes } = subject.table;
  return (
    <Card title="Indexes" tools={manages && <Button onClick={() => add(subject)}>New index</Button>}>
      <ul class="plain">
        {indexes.map(({ fields, unique, ready }) => (
          <li key={fields.join()} class="row index">
            <code class="grow">{fields.join(", ")}</code>
            {unique && <Badge tone="info">unique</Badge>}
            <Badge tone={ready ? "good" : "warn"}>{ready ? "ready" : "being built"}</Badge>
            {manages && (
              <Button class="quiet" label={`Drop ${fields.join(", ")}`} onClick={() => drop(subject, fields)}>
                Drop
              </Button>
            )}
          </li>
        ))}
      </ul>
      {!indexes.length && <p class="muted">None: records are found by their keys, and by SQL.</p>}
      {indexes.some(({ ready }) => !ready) && <Reloading reload={subject.done}>Building…</Reloading>}
    </Card>
  );
}
