// The records of one's own tenant. The API leaves out what the caller may not see.

import { useSession } from "../../api/session";
import { link, type Params } from "../../lib/route";
import { Empty, Heading, Loaded, Tabs } from "../../ui/parts";
import { TableConflicts } from "./conflicts";
import { Import } from "./import";
import { RecordPage } from "./record";
import { Records } from "./records";
import { useTables } from "./requests";

export function Data({ params }: { params: Params }) {
  const { tenant, may } = useSession();
  const load = useTables();
  return (
    <Loaded load={load}>
      {({ tables }) => {
        const table = tables.find(({ name }) => name === (params.table ?? name));
        if (table && params.key)
          return <RecordPage table={table} tables={tables} recordKey={params.key} older={params.older} />;
        if (table && params.view === "import" && may("record.write")) return <Import key={table.id} table={table} />;
        const tabs = Object.fromEntries(tables.map(({ name }) => [name, name]));
        return (
          <>
            <Heading title={`Data of ${tenant}`}>
              {tables.length > 0 && (
                <Tabs label="Tables" tabs={tabs} current={table?.name ?? ""} to={(table) => link("data", { table })} />
              )}
              {table && <a href={link("tables", { table: table.name })}>Fields and indexes</a>}
            </Heading>
            {table ? (
              <div key={table.id} class="stack">
                <Records table={table} params={params} changed={load.reload} />
                <TableConflicts table={table.name} />
              </div>
            ) : (
              <Empty>
                {params.table ? "There is no such table." : "There is no table yet."}{" "}
                {may("table.manage") && <a href={link("tables")}>Create a table</a>}
              </Empty>
            )}
          </>
        );
      }}
    </Loaded>
  );
}
