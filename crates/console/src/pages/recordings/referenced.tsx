// The recordings that the fields of a record refer to.

import { api, body, type Schema } from "../../api/client";
import { useSession } from "../../api/session";
import { text } from "../../lib/format";
import { useLoad } from "../../lib/load";
import { Loaded } from "../../ui/parts";
import { Recording } from "./recording";

export function useBuckets() {
  const path = { tenant: useSession().tenant };
  return useLoad(() => body(api.GET("/v1/tenants/{tenant}/buckets", { params: { path } })), []);
}

/** `tables` are those that the session may see: a reference to one of them is no recording. */
export function ReferencedRecordings(props: {
  table: Schema<"TableView">;
  tables: Schema<"TableView">[];
  record: Schema<"RecordView">;
}) {
  const references = props.table.fields.flatMap(({ name: field, references: target }) => {
    const name = text(props.record.fields[field] ?? "");
    return target && name && !props.tables.some((table) => table.name === target) ? { field, target, name } : [];
  });
  return references.length ? <Recordings references={references} /> : null;
}

function Recordings({ references }: { references: { field: string; target: string; name: string }[] }) {
  return (
    <Loaded load={useBuckets()}>
      {({ buckets }) =>
        references.map(({ field, target, name }) => {
          const bucket = buckets.find((one) => one.name === target);
          return bucket ? (
            <Recording key={field} title={`Recording: ${field}`} bucket={bucket} name={name} />
          ) : (
            <p key={field} class="notice">
              The field {field} refers to {target}, which your roles do not include.
            </p>
          );
        })
      }
    </Loaded>
  );
}
