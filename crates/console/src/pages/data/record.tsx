// One record, with its conflicts and its versions side by side.

import { api, body, orNull, type Schema } from "../../api/client";
import { useSession } from "../../api/session";
import { count, text } from "../../lib/format";
import { useLoad } from "../../lib/load";
import { here, link } from "../../lib/route";
import { Button } from "../../ui/form";
import { Badge, Card, Empty, Facts, Heading, Loaded, Table } from "../../ui/parts";
import { Time } from "../../ui/time";
import { ReferencedRecordings } from "../recordings/referenced";
import { RECORD, RecordConflicts, type RecordPath } from "./conflicts";
import { showDeleteDialog, showEditDialog } from "./editor";
import { fieldOf } from "./values";

const PAGE_VERSIONS = 8;

export function RecordPage({
  table,
  tables,
  recordKey: key,
  older,
}: {
  table: Schema<"TableView">;
  tables: Schema<"TableView">[];
  recordKey: string;
  older?: string;
}) {
  const { tenant, may } = useSession();
  const path = { tenant, table: table.name, key };
  const load = useLoad(
    () => body(api.GET(RECORD, { params: { path, query: { values: "text" } } })).catch(orNull),
    [path],
  );
  const names = table.fields.map(({ name }) => name);
  const shown = load.data;
  return (
    <>
      <Heading title={key}>
        <span class="grow muted">
          in <a href={link("data", { table: table.name })}>{table.name}</a>
        </span>
        {shown && may("record.write") && (
          <Button onClick={() => showEditDialog(tenant, table, shown, load.reload)}>Edit</Button>
        )}
        {shown && may("record.delete") && (
          <Button onClick={() => showDeleteDialog(path, [shown], load.reload)}>Delete</Button>
        )}
        {may("audit.read") && (
          <a class="button" href={link("audit", { table: table.name, key })}>
            Who saw or changed this?
          </a>
        )}
      </Heading>
      <Loaded load={load}>
        {(record) => (
          <>
            <div class="halves">
              <Card title="Now">
                {record ? (
                  <Facts
                    of={Object.fromEntries(
                      names.map((name) => [
                        name,
                        <span key={name} class="verbatim">
                          {text(fieldOf(record.fields, name))}
                        </span>,
                      ]),
                    )}
                  />
                ) : (
                  <Empty>There is no such record.</Empty>
                )}
              </Card>
              <RecordConflicts path={path} record={record} done={load.reload} />
            </div>
            {record && <ReferencedRecordings table={table} tables={tables} record={record} />}
            <Card
              title="History"
              tools={<span class="muted">newest first, kept for {count(table.history_days, "day")}</span>}
            >
              {table.history_days ? (
                <History key={record?.etag} path={path} names={names} older={older} />
              ) : (
                <Empty>This table keeps no history.</Empty>
              )}
            </Card>
          </>
        )}
      </Loaded>
    </>
  );
}

function History({ path, names, older }: { path: RecordPath; names: string[]; older?: string }) {
  const query = { values: "text", limit: PAGE_VERSIONS, page_token: older } as const;
  const load = useLoad(() => body(api.GET(`${RECORD}/versions`, { params: { path, query } })), [path, query]);
  const title = ({ began_ms, record }: Schema<"VersionView">) => (
    <>
      <Time ms={began_ms} /> {!record && <Badge tone="bad">deleted</Badge>}
    </>
  );
  return (
    <Loaded load={load}>
      {({ versions, next_page_token }) => (
        <>
          <Table columns={["Field", ...versions.map(title)]}>
            {names.map((name) => (
              <tr key={name}>
                <th scope="row">{name}</th>
                {versions
                  .map(({ record }) => text(fieldOf(record?.fields, name)))
                  .map((value, index, values) => (
                    <td key={index} class="verbatim">
                      {value === (values[index + 1] ?? value) ? value : <mark>{value || "–"}</mark>}
                    </td>
                  ))}
              </tr>
            ))}
          </Table>
          {next_page_token && <a href={here({ older: next_page_token })}>Older versions</a>}
        </>
      )}
    </Loaded>
  );
}
