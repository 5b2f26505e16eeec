// The result of a search with SQL.

import type { Schema } from "../../api/client";
import { count, text } from "../../lib/format";
import { useLoad } from "../../lib/load";
import { Entity } from "../../ui/entity";
import { Card, Loaded, Table } from "../../ui/parts";
import { Notes, type Scope, search } from "./job";

/** A failed login has a second entry, `login.counted`, for the lockout of its address. */
export const SQL_EXAMPLE = `SELECT src_address, user_name, count(*) AS failures, max(time) AS latest
FROM events WHERE status = 'Failure' AND coalesce(operation, '') <> 'login.counted'
GROUP BY 1, 2 ORDER BY failures DESC LIMIT 20`;

const KINDS = new Map([
  ["user_name", "user"],
  ["src_address", "address"],
  ["host", "host"],
]);

export function SqlResult({ sql, dialect, scope }: { sql: string; dialect?: Schema<"SqlDialect">; scope: Scope }) {
  const load = useLoad((signal) => search({ ...scope, sql, dialect }, signal), [sql, dialect, scope]);
  const cell = (column: string, value: string) =>
    value && KINDS.has(column) ? <Entity entity={`${KINDS.get(column)}:${value}`} /> : value;
  return (
    <Loaded load={load}>
      {(job) => (
        <>
          <Notes job={job} />
          {job.dialect === "legacy" && <p class="muted">The query was read in the legacy dialect.</p>}
          <Card
            title={`${job.truncated ? "The first " : ""}${count(job.rows.length, "row")}`}
            tools={<span class="muted">{count(job.rows_read, "event")} read</span>}
          >
            <Table columns={job.columns}>
              {(job.rows as Record<string, unknown>[]).map((row, index) => (
                <tr key={index}>
                  {job.columns.map((column) => (
                    <td key={column} class="message">
                      {cell(column, text(row[column]))}
                    </td>
                  ))}
                </tr>
              ))}
            </Table>
          </Card>
        </>
      )}
    </Loaded>
  );
}
