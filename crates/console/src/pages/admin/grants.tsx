// Roles with their tables, buckets and fields: as text, and as a control of a form.

import { useState } from "preact/hooks";
import { api, body, type Schema } from "../../api/client";
import { useSession } from "../../api/session";
import { useLoad } from "../../lib/load";
import type { Params } from "../../lib/route";
import { Button, Check, Input, oneOf, Select } from "../../ui/form";
import { Loaded } from "../../ui/parts";

type Grant = Schema<"Grant">;
type Role = Grant["role"];
/** Tables and buckets by name, each with its permitted fields, or `null` for all. */
type Limits = NonNullable<Grant["tables"]>;

const PURPOSES: Record<Role, string> = {
  reader: "reads data",
  agent: "reads and changes data",
  soc: "works on alerts and events",
  auditor: "reads the audit log",
  "tenant-admin": "manages tables and accounts",
  "platform-admin": "runs the cluster",
  "bucket-admin": "manages buckets",
  custodian: "lifts locks of recordings",
  provisioner: "reports joiners and leavers",
  firewall: "fetches blocked addresses",
};
const ROLES = Object.keys(PURPOSES) as Role[];

const takesTables = (role: Role) => ["agent", "reader", "auditor"].includes(role);

export function parseLimits(text: string): Limits {
  const parts = text.replace(/\s*([:,])\s*/g, "$1").match(/[^\s;]+/g) ?? [];
  const pairs = parts.map((part) => part.split(/[:,]/));
  return Object.fromEntries(pairs.map(([name = "", ...fields]) => [name, fields.length ? fields : null]));
}

export const limitTexts = (limits: Limits) =>
  Object.entries(limits).map(([name, fields]) => (fields ? `${name}:${fields.join(",")}` : name));

export const grantsText = (grants: Grant[]) =>
  grants.map(({ role, tables }) => (tables ? `${role} on ${limitTexts(tables).join("; ")}` : role)).join(" · ");

/** Reads the value of a `GrantsField`. */
export function grantsOf({ grants = "[]" }: Params): Grant[] {
  const all: Grant[] = JSON.parse(grants);
  for (const { role, tables } of all) {
    const limits = Object.entries(tables ?? {});
    if (tables && !limits.length) throw new Error(`choose the tables or buckets of the role ${role}`);
    for (const [name, fields] of limits) if (fields?.length === 0) throw new Error(`choose the fields of ${name}`);
  }
  return all;
}

interface Props {
  tenant: string;
  initial: Grant[];
  isService?: boolean;
}

export function GrantsField({ tenant, initial, isService = false }: Props) {
  const [rows, setRows] = useState(initial.map((grant, id) => ({ id, grant })));
  const roles = ROLES.filter((role) =>
    role.endsWith("-admin") && role !== "bucket-admin"
      ? !isService && (role === "platform-admin") === (tenant === "platform")
      : true,
  );
  // A role for data begins with no table, so that nobody grants all of them by omission.
  const fresh = (role: Role): Grant => (role === "agent" || role === "reader" ? { role, tables: {} } : { role });
  const add = () => setRows([...rows, { id: (rows.at(-1)?.id ?? 0) + 1, grant: fresh("reader") }]);
  return (
    <>
      <input type="hidden" name="grants" value={JSON.stringify(rows.map(({ grant }) => grant))} />
      {rows.map(({ id, grant }, index) => {
        const set = (grant: Grant) => setRows(rows.with(index, { id, grant }));
        const offered = [...new Set([...roles, grant.role])].map((role) => [
          role,
          `${role}: ${PURPOSES[role] ?? "a custom role"}`,
        ]);
        return (
          <fieldset key={id} class="grant stack" aria-label={`Grant ${index + 1}`}>
            <div class="filters">
              <Select
                label="Role"
                name={`role-${id}`}
                initial={grant.role}
                options={Object.fromEntries(offered)}
                onChange={(name) => {
                  const role = oneOf(ROLES, name) ?? grant.role;
                  set(takesTables(role) && grant.tables ? { role, tables: grant.tables } : fresh(role));
                }}
              />
              <Button onClick={() => setRows(rows.toSpliced(index, 1))}>Remove</Button>
            </div>
            {(takesTables(grant.role) || grant.tables) && (
              <Scope tenant={tenant} grant={grant} isService={isService} set={set} />
            )}
          </fieldset>
        );
      })}
      <div>
        <Button onClick={add}>Add a role</Button>
      </div>
    </>
  );
}

function Scope(props: { tenant: string; grant: Grant; isService: boolean; set: (grant: Grant) => void }) {
  const session = useSession();
  const { role, tables } = props.grant;
  const set = (tables?: Limits) => props.set({ role, tables });
  const Limited = props.tenant === session.tenant && session.may("table.read") ? Chosen : Typed;
  const mustName = props.isService && role !== "auditor";
  return (
    <>
      {!(mustName && tables) && (
        <Check label="All tables and buckets" checked={!tables} onChange={(isAll) => set(isAll ? undefined : {})} />
      )}
      {tables && <Limited tenant={props.tenant} limits={tables} set={set} />}
    </>
  );
}

interface LimitProps {
  tenant: string;
  limits: Limits;
  set: (limits: Limits) => void;
}

/** The platform's administrators cannot list a tenant's tables, and type their names. */
function Typed({ limits, set }: LimitProps) {
  const [initial] = useState(limitTexts(limits).join(" "));
  return (
    <div onInput={(event) => set(parseLimits((event.target as HTMLInputElement).value))}>
      <Input
        label="Tables and buckets"
        name="tables"
        initial={initial}
        placeholder="calls contacts:name,city"
        required
      />
    </div>
  );
}

function Chosen({ tenant, limits, set }: LimitProps) {
  const load = useLoad(async () => {
    const params = { path: { tenant } };
    const [{ tables }, { buckets }] = await Promise.all([
      body(api.GET("/v1/tenants/{tenant}/tables", { params })),
      body(api.GET("/v1/tenants/{tenant}/buckets", { params })),
    ]);
    return [
      ...tables.map(({ name, fields }) => ({ name, label: name, fields: fields.map(({ name }) => name) })),
      ...buckets.map(({ name }) => ({ name, label: `${name} (bucket)`, fields: [] })),
    ];
  }, [tenant]);
  const granted = new Map(Object.entries(limits));
  function change(name: string, fields: string[] | null | undefined) {
    if (fields === undefined) granted.delete(name);
    else granted.set(name, fields);
    set(Object.fromEntries(granted));
  }
  return (
    <Loaded load={load}>
      {(known) => {
        // A grant may name a table that is dropped. It must stay visible, so that it can be removed.
        const gone = [...granted.keys()].filter((name) => !known.some((one) => one.name === name));
        const all = [...known, ...gone.map((name) => ({ name, label: name, fields: [] }))];
        if (!all.length) return <p class="muted">There are no tables or buckets yet.</p>;
        return all.map((one) => <Choice key={one.name} {...one} chosen={granted.get(one.name)} change={change} />);
      }}
    </Loaded>
  );
}

function Choice(props: {
  name: string;
  label: string;
  fields: string[];
  /** The permitted fields; `null` for all, and `undefined` if the table is not granted. */
  chosen?: string[] | null;
  change: (name: string, fields?: string[] | null) => void;
}) {
  const { name, label, fields, chosen, change } = props;
  const isGranted = chosen !== undefined;
  return (
    <fieldset class="row choice" aria-label={name}>
      <Check label={label} checked={isGranted} onChange={(is) => change(name, is ? null : undefined)} />
      {isGranted && fields.length > 0 && (
        <Check label="only some fields" checked={!!chosen} onChange={(is) => change(name, is ? [] : null)} />
      )}
      {chosen && (
        <div class="row full">
          {[...new Set([...fields, ...chosen])].map((field) => (
            <Check
              key={field}
              label={field}
              checked={chosen.includes(field)}
              onChange={(is) => change(name, is ? [...chosen, field].sort() : chosen.filter((one) => one !== field))}
            />
          ))}
        </div>
      )}
    </fieldset>
  );
}
