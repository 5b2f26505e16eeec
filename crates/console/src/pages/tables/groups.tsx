// The groups whose roles cover a table.

import type { Schema } from "../../api/client";
import { link } from "../../lib/route";
import { Button, Select } from "../../ui/form";
import { Card, Facts, Loaded } from "../../ui/parts";
import { groupRoles } from "../access/request";
import { showChange } from "../admin/accounts";
import { MEMBERS_REQUEST, putGroup, usePolicy } from "../admin/groups";

type Policy = Schema<"ConceptView">;

const ROLES = { reader: "reader: reads data", agent: "agent: reads and changes data" };

export function TableGroups({ table }: { table: string }) {
  return (
    <Card title="Groups" tools={<a href={link("people", { of: "groups" })}>All groups</a>}>
      <Loaded load={usePolicy()}>
        {(policy) => {
          const covers = ({ role, tables }: Schema<"AccessRole">) =>
            (policy.roles?.[role]?.like ?? role) in ROLES &&
            (tables?.some((one) => one.split(":")[0] === table) ?? true);
          const groups = Object.entries(policy.groups ?? {});
          const held = Object.fromEntries(groups.map(([name, { roles }]) => [name, groupRoles(roles.filter(covers))]));
          const others = Object.keys(held).filter((name) => !held[name]);
          return (
            <>
              {others.length < groups.length ? <Facts of={held} /> : <p class="muted">No group has this table.</p>}
              {others.length > 0 && (
                <div>
                  <Button onClick={() => give(policy, table, others)}>Give to a group</Button>
                </div>
              )}
            </>
          );
        }}
      </Loaded>
    </Card>
  );
}

const give = (policy: Policy, table: string, groups: string[]) =>
  showChange({
    title: `Give ${table} to a group`,
    content: (
      <>
        <Select label="Group" name="name" options={groups} />
        <Select label="Role" name="role" options={ROLES} />
        <p class="muted">{MEMBERS_REQUEST}</p>
      </>
    ),
    submit: "Give",
    send({ name = "", role = "" }) {
      const group = structuredClone(policy.groups?.[name]);
      if (!group) throw new Error("choose a group");
      const tables = group.roles.find((one) => one.role === role)?.tables;
      if (tables) tables.push(table);
      else group.roles.push({ role, tables: [table] });
      return putGroup(policy, name, group);
    },
  });
