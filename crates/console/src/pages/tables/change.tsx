// Dialogs that change a table. A change that stored records could be in the way of has a dry run first.

import type { ComponentChildren } from "preact";
import { api, body, ifMatch, isProblem, type Schema } from "../../api/client";
import { count, number } from "../../lib/format";
import { link, type Params } from "../../lib/route";
import { Store, useStore } from "../../lib/store";
import { showDialog } from "../../ui/dialog";
import { Tick } from "../../ui/form";
import { Table } from "../../ui/parts";
import { toast } from "../../ui/toast";
import { TABLE, type TablePath } from "../data/requests";
import type { TableView } from "../data/values";

type Changes = Schema<"TableChanges">;
/** The result of a dry run, with its request as JSON. */
type Checked = { request: string; check: Schema<"TableCheck">; outcome: string } | null;

/** A table that is being changed. */
export interface Subject {
  path: TablePath;
  table: TableView;
  done: () => void;
}

interface ChangeDialog {
  title: string;
  content: ComponentChildren;
  submit: string;
  changes: (values: Params) => Changes;
}

const concernsRecords = ({ add_fields, change_fields, add_unique_indexes, expires_at }: Changes) =>
  Boolean(add_fields ?? change_fields ?? add_unique_indexes ?? expires_at);

/** Returns what a change does to the records in its way. */
function outcome({ change_fields, expires_at }: Changes, { fields }: TableView): string {
  if (expires_at) return "The change deletes the records that have expired.";
  const retypes = change_fields?.some(({ name, kind }) => fields.some((old) => old.name === name && old.kind !== kind));
  return `After the change, values that break a rule stay${retypes ? ", and texts that do not fit the new type read as null" : ""}.`;
}

export function showChangeDialog({ path, table, done }: Subject, { title, content, submit, changes }: ChangeDialog) {
  const checked = new Store<Checked>(null);
  showDialog({
    title,
    content: (
      <>
        {content}
        <Obstacles checked={checked} table={path.table} />
      </>
    ),
    submit,
    async run(values, signal) {
      const wanted = changes(values);
      const request = JSON.stringify(wanted);
      // The consent is to the obstacles that were shown, not to those of a change that was edited since.
      const isForced = Boolean(values.anyway) && checked.value?.request === request;
      if (concernsRecords(wanted) && !isForced) {
        const params = { path, query: { dry_run: true } };
        const { check } = await body(api.PATCH(TABLE, { params, body: wanted, signal }));
        const isClear = !check || (check.complete && !check.count && !check.unchecked.length);
        checked.set(isClear ? null : { request, check, outcome: outcome(wanted, table) });
        if (!isClear) throw new Error("Nothing was changed. Correct the records or the change, or make it anyway.");
      }
      const query = isForced ? { check: false } : {};
      const params = { path, query, header: ifMatch(wanted.change_fields && table.etag) };
      const { pending_regions } = await body(api.PATCH(TABLE, { params, body: wanted })).catch((error) => {
        if (isProblem(error, "precondition-failed")) done();
        throw error;
      });
      toast(`Changed ${path.table}${pending_regions?.length ? `; not yet in ${pending_regions.join(", ")}` : ""}`);
      done();
    },
  });
}

function Obstacles({ checked, table }: { checked: Store<Checked>; table: string }) {
  const shown = useStore(checked);
  if (!shown) return null;
  const { checked: read, complete, count: found, obstacles, unchecked } = shown.check;
  return (
    <section key={shown.request} class="stack" aria-label="Records in the way">
      <p class="notice" role="status">
        {found > 0 && `In the way: ${number(found)} of ${count(read, "record")}. `}
        {!complete && `The table is too large to check beyond its first ${count(read, "record")}. `}
        {unchecked.length > 0 && `This session cannot check the stored values of ${unchecked.join(", ")}. `}
        {shown.outcome}
      </p>
      {obstacles.length > 0 && (
        <Table class="obstacles" columns={["Key", "Fields", "Reason"]}>
          {obstacles.map(({ key, fields, reason, same_as }) => (
            <tr key={key}>
              <th scope="row">
                <a href={link("data", { table, key })} target="_blank" rel="noopener">
                  {key}
                </a>
              </th>
              <td>{fields.join(", ")}</td>
              <td class="verbatim">{same_as ? `${reason}: ${same_as}` : reason}</td>
            </tr>
          ))}
        </Table>
      )}
      <Tick label="Make the change anyway" name="anyway" />
    </section>
  );
}
