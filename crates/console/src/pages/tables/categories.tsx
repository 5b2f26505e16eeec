// The categories of a table's fields. Under an agreement, no role covers a field without one.

import { api, ifMatch, type Schema } from "../../api/client";
import { entriesOf } from "../../api/registers";
import { Button, Select } from "../../ui/form";
import { Badge, Card, Facts, Failure } from "../../ui/parts";
import { showChange, useAccounts } from "../admin/accounts";
import type { TableView } from "../data/values";

const OTHERS = "*";

export function Categories({ table }: { table: TableView }) {
  const load = useAccounts(() => Promise.all([entriesOf("agreement"), entriesOf("categories")]));
  const [agreements = [], entries = []] = load.data ?? [];
  if (!agreements.length) return <Failure error={load.error} />;
  const agreed = agreements.flatMap(({ fields }) => fields.categories?.split(/,\s*/) ?? []);
  const entry = entries.find(({ id }) => id === table.name);
  const given = new Map(Object.entries(entry?.fields ?? {}));
  const none = agreed.includes("unclassified") ? (
    "unclassified"
  ) : (
    <Badge tone="warn">none: hidden from every role</Badge>
  );
  const categoryOf = (name: string) => given.get(name) ?? given.get(OTHERS) ?? none;
  return (
    <Card title="Categories" tools={<Button onClick={() => edit(table, agreed, entry)}>Set categories</Button>}>
      <Facts of={Object.fromEntries(table.fields.map(({ name }) => [name, categoryOf(name)]))} />
    </Card>
  );
}

function edit(table: TableView, agreed: string[], entry?: Schema<"RegisterEntryView">) {
  const given = new Map(Object.entries(entry?.fields ?? {}));
  const options = Object.fromEntries([...agreed, ...given.values()].map((category) => [category, category]));
  const choice = (label: string, name: string, none: string) => (
    <Select key={name} label={label} name={name} options={{ "": none, ...options }} initial={given.get(name)} />
  );
  showChange({
    title: `Categories of ${table.name}`,
    content: (
      <>
        <p class="muted">Your processing agreement says which purposes may use each category.</p>
        {choice("Default, also for later fields", OTHERS, "none")}
        {table.fields.map(({ name }) => choice(name, name, "the default"))}
      </>
    ),
    submit: "Save",
    async send(values): Promise<undefined> {
      const fields = Object.fromEntries(Object.entries(values).flatMap(([name, one]) => (one ? [[name, one]] : [])));
      const params = { path: { kind: "categories", id: table.name }, header: ifMatch(entry?.etag) };
      await api.PUT("/v1/registers/{kind}/{id}", { params, body: { fields, sample: entry?.sample } });
    },
  });
}
