// The fields of a table, and their changes.

import { useSession } from "../../api/session";
import { Button, Input } from "../../ui/form";
import { Card, Table } from "../../ui/parts";
import { type Field, mayBeRounded } from "../data/values";
import { type Subject, showChangeDialog } from "./change";
import { describeRules, FieldInputs, NAME, readField } from "./field";

const add = (subject: Subject) =>
  showChangeDialog(subject, {
    title: `New field in ${subject.table.name}`,
    content: (
      <>
        <FieldInputs />
        <p class="muted">Existing records have no value in it, also if it has a default.</p>
      </>
    ),
    submit: "Add",
    changes: (values) => ({ add_fields: [readField(values)] }),
  });

function change(subject: Subject, field: Field) {
  if (field.kind !== "float" && mayBeRounded(field)) {
    throw new Error("A browser would round a number in the rules of this field: change it through the API.");
  }
  showChangeDialog(subject, {
    title: `Change ${field.name}`,
    content: <FieldInputs field={field} />,
    submit: "Change",
    changes: (values) => ({ change_fields: [readField(values, "", field)] }),
  });
}

const rename = (subject: Subject, { name }: Field) =>
  showChangeDialog(subject, {
    title: `Rename ${name}`,
    content: (
      <>
        <Input label="New name" name="name" initial={name} {...NAME} />
        <p class="muted">The values stay. Programs that use the present name fail from then on.</p>
      </>
    ),
    submit: "Rename",
    changes: (values) => ({ rename_fields: { [name]: values.name ?? name } }),
  });

const retire = (subject: Subject, { name }: Field) =>
  showChangeDialog(subject, {
    title: `Retire ${name}`,
    content: <p class="notice bad">Its values are hidden for ever, also from a new field with this name.</p>,
    submit: "Retire",
    changes: () => ({ retire_fields: [name] }),
  });

export function Fields({ subject }: { subject: Subject }) {
  const manages = useSession().may("table.manage");
  const actions = Object.entries({ Change: change, Rename: rename, Retire: retire });
  return (
    <Card title="Fields" tools={manages && <Button onClick={() => add(subject)}>New field</Button>}>
      <Table class="stacked" columns={["Name", "Type", "Rules", ...(manages ? [<Actions key="actions" />] : [])]}>
        {subject.table.fields.map((field) => (
          <tr key={field.name}>
            <th scope="row">{field.name}</th>
            <td class="nowrap muted">
              {(field.merge ?? "lww") === "lww" ? field.kind : `${field.kind}, ${field.merge}`}
            </td>
            <td class="verbatim">{describeRules(field)}</td>
            {manages && (
              <td class="nowrap number">
                {actions.map(([verb, show]) => (
                  <Button key={verb} class="quiet" label={`${verb} ${field.name}`} onClick={() => show(subject, field)}>
                    {verb}
                  </Button>
                ))}
              </td>
            )}
          </tr>
        ))}
      </Table>
    </Card>
  );
}

const Actions = () => <span class="spoken">Actions</span>;
