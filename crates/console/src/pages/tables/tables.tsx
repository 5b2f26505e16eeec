// The tables of one's own tenant: their list, and the definition of each. No record is shown here.

import { useState } from "preact/hooks";
import { api, body, type Schema } from "../../api/client";
import { useSession } from "../../api/session";
import { count } from "../../lib/format";
import { go, link, type Params } from "../../lib/route";
import { showDialog } from "../../ui/dialog";
import { Button, Input } from "../../ui/form";
import { Badge, Card, Empty, Heading, Loaded, Table } from "../../ui/parts";
import { Ago } from "../../ui/time";
import { toast } from "../../ui/toast";
import { TABLE, useTables } from "../data/requests";
import { excerpt } from "../data/values";
import { Categories } from "./categories";
import type { Subject } from "./change";
import { FieldInputs, NAME, readField } from "./field";
import { Fields } from "./fields";
import { TableGroups } from "./groups";
import { Indexes } from "./indexes";
import { HistoryInput, Settings } from "./settings";

export function Tables({ params }: { params: Params }) {
  const { tenant } = useSession();
  const load = useTables();
  return (
    <Loaded load={load}>
      {(list) => {
        const table = list.tables.find(({ name }) => name === params.table);
        if (!table) return <Overview list={list} done={load.reload} />;
        return <Definition subject={{ path: { tenant, table: table.name }, table, done: load.reload }} />;
      }}
    </Loaded>
  );
}

function NewFields() {
  const [ids, setIds] = useState([0]);
  return (
    <>
      {ids.map((id, index) => (
        <fieldset key={id} aria-label={`Field ${index + 1}`}>
          <FieldInputs prefix={`${id}.`}>
            {ids.length > 1 && (
              <Button class="quiet" onClick={() => setIds(ids.toSpliced(index, 1))}>
                Remove
              </Button>
            )}
          </FieldInputs>
        </fieldset>
      ))}
      <div class="row">
        <Button onClick={() => setIds([...ids, Math.max(...ids) + 1])}>Another field</Button>
      </div>
    </>
  );
}

const showCreateDialog = (tenant: string, done: () => void) =>
  showDialog({
    title: "New table",
    content: (
      <>
        <div class="filters">
          <Input label="Name" name="name" {...NAME} />
          <HistoryInput days={0} />
        </div>
        <NewFields />
        <p class="muted">Every record has a key beside its fields.</p>
      </>
    ),
    submit: "Create",
    async run(values) {
      const prefixes = Object.keys(values).flatMap((name) => name.match(/^\d+\.(?=name$)/) ?? []);
      const fields = prefixes.map((prefix) => readField(values, prefix));
      const table = { name: values.name ?? "", fields, history_days: Number(values.history) };
      const made = await body(api.POST("/v1/tenants/{tenant}/tables", { params: { path: { tenant } }, body: table }));
      done();
      go(link("tables", { table: made.name }));
    },
  });

function Overview({ list, done }: { list: Schema<"TableList">; done: () => void }) {
  const { tenant, may } = useSession();
  const dropped = list.dropped?.filter(({ bucket }) => !bucket) ?? [];
  async function restore(table: string) {
    await api.POST(`${TABLE}/restore`, { params: { path: { tenant, table } } });
    toast(`Restored ${table}`);
    done();
  }
  return (
    <>
      <Heading title={`Tables of ${tenant}`}>
        <span class="grow" />
        {may("table.manage") && (
          <Button class="primary" onClick={() => showCreateDialog(tenant, done)}>
            New table
          </Button>
        )}
      </Heading>
      <Card title="Tables">
        {list.tables.length ? (
          <Table class="stacked" columns={["Name", "Fields", "Indexes", "History"]}>
            {list.tables.map(({ name, fields, indexes, history_days, strong }) => (
              <tr key={name}>
                <th scope="row">
                  <a href={link("tables", { table: name })} data-row>
                    {name}
                  </a>{" "}
                  {strong && <Badge tone="info">strong</Badge>}
                </th>
                <td>{excerpt(fields.map(({ name }) => name).join(", "))}</td>
                <td data-label="Indexes">{indexes.length}</td>
                <td data-label="History">{history_days ? count(history_days, "day") : "none"}</td>
              </tr>
            ))}
          </Table>
        ) : (
          <Empty>There is no table yet.</Empty>
        )}
        {!may("record.read") && (
          <p class="muted">
            Your roles include the definitions of tables, but not their records.{" "}
            <a href={link("access")}>Request access</a> to see those.
          </p>
        )}
      </Card>
      {dropped.length > 0 && (
        <Card title="Dropped tables">
          {dropped.map(({ name, dropped_ms }) => (
            <p key={`${name} ${dropped_ms}`} class="row">
              <span class="grow">{name}</span>
              <Ago ms={dropped_ms} />
              <Button label={`Restore ${name}`} onClick={() => restore(name)}>
                Restore
              </Button>
            </p>
          ))}
        </Card>
      )}
    </>
  );
}

const showDropDialog = ({ path, done }: Subject) =>
  showDialog({
    title: `Drop ${path.table}`,
    content: <p>Programs lose the table and its records at once. Until they are purged, it can be restored here.</p>,
    submit: "Drop",
    async run() {
      await api.DELETE(TABLE, { params: { path } });
      done();
      go(link("tables"));
    },
  });

function Definition({ subject }: { subject: Subject }) {
  const { may } = useSession();
  const { table } = subject.path;
  return (
    <>
      <Heading title={table}>
        <span class="grow muted">
          <a href={link("tables")}>All tables</a>
        </span>
        {may("record.read") && (
          <a class="button" href={link("data", { table })}>
            Records
          </a>
        )}
        {may("table.manage") && <Button onClick={() => showDropDialog(subject)}>Drop the table</Button>}
      </Heading>
      <div class="with-side">
        <Fields subject={subject} />
        <div class="stack">
          {may("user.manage") && <Categories table={subject.table} />}
          {may("user.manage") && <TableGroups table={table} />}
          <Indexes subject={subject} />
          <Settings subject={subject} />
        </div>
      </div>
    </>
  );
}
