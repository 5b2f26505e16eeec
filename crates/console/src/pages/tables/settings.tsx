// The settings of a table: history, expiry, and where writes take effect.

import { useSession } from "../../api/session";
import { count } from "../../lib/format";
import { Button, Input, Select, Tick } from "../../ui/form";
import { Card, Facts } from "../../ui/parts";
import { type Subject, showChangeDialog } from "./change";

export const HistoryInput = ({ days }: { days: number }) => (
  <Input label="Days of history" name="history" type="number" min={0} max={3650} required initial={String(days)} />
);

function change(subject: Subject) {
  const { name, fields, history_days, expires_at, strong, combine_reads } = subject.table;
  const times = fields.filter(({ kind }) => kind === "time").map(({ name }) => [name, `at the time in ${name}`]);
  const ifNew = <T,>(value: T, present: T) => (value === present ? undefined : value);
  showChangeDialog(subject, {
    title: `Settings of ${name}`,
    content: (
      <>
        <HistoryInput days={history_days} />
        <Select
          label="Records expire"
          name="expires"
          options={{ "": "never", ...Object.fromEntries(times) }}
          initial={expires_at ?? ""}
        />
        <p class="muted">Expiry also deletes the records whose time has passed already.</p>
        <Tick label="Strong: all writes take effect in the home region" name="strong" initial={strong} />
        <Tick label="Reads by key share entries of the audit log" name="combines" initial={combine_reads} />
      </>
    ),
    submit: "Save",
    changes: (values) => ({
      history_days: ifNew(Number(values.history), history_days),
      expires_at: ifNew(values.expires ?? "", expires_at ?? ""),
      strong: ifNew(Boolean(values.strong), strong),
      combine_reads: ifNew(Boolean(values.combines), combine_reads),
    }),
  });
}

export function Settings({ subject }: { subject: Subject }) {
  const { history_days, expires_at, strong, combine_reads } = subject.table;
  const manages = useSession().may("table.manage");
  return (
    <Card title="Settings" tools={manages && <Button onClick={() => change(subject)}>Change settings</Button>}>
      <Facts
        of={{
          History: history_days ? count(history_days, "day") : "none",
          Expiry: expires_at ? `at the time in ${expires_at}` : "never",
          Writes: strong ? "in the home region (strong)" : "in every region",
          "Reads by key": combine_reads ? "audited together" : "audited one by one",
        }}
      />
    </Card>
  );
}
