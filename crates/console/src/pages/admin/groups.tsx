// The groups of the access policy: the roles that people can request.

import { api, body, type Schema } from "../../api/client";
import { useSession } from "../../api/session";
import { Button, Input } from "../../ui/form";
import { Card, Empty, Loaded, Table } from "../../ui/parts";
import { groupRoles } from "../access/request";
import { Frame, showChange, useAccounts } from "./accounts";
import { GrantsField, grantsOf, limitTexts, parseLimits } from "./grants";
import { PersonField } from "./person-field";

type Policy = Schema<"ConceptView">;

export const MEMBERS_REQUEST = "Members keep what was approved for them, and request the group again to get more.";

export const usePolicy = () => useAccounts(() => body(api.GET("/v1/access/concept")));

/** The policy has the version that was shown, so the node refuses this if somebody has changed it since. */
export async function putGroup(policy: Policy, name: string, group: Schema<"AccessGroup">): Promise<undefined> {
  await api.PUT("/v1/access/concept", { body: { ...policy, groups: { ...policy.groups, [name]: group } } });
}

export function Groups() {
  const { tenant } = useSession();
  const load = usePolicy();
  const policy = load.data;
  const groups = Object.entries(policy?.groups ?? {});
  return (
    <>
      <Frame tab="groups">
        {policy && (
          <Button class="primary" onClick={() => edit(tenant, policy)}>
            New group
          </Button>
        )}
      </Frame>
      <Card title="Groups that people can request">
        <Loaded load={load}>
          {(policy) =>
            groups.length ? (
              <Table class="stacked" columns={["Name", "Roles", "Purposes", "Owner", "Action"]}>
                {groups.map(([name, { roles, purposes, owner }]) => (
                  <tr key={name}>
                    <th scope="row">{name}</th>
                    <td>{groupRoles(roles)}</td>
                    <td data-label="Purposes">{purposes?.join(", ") || "any"}</td>
                    <td data-label="Owner">{owner}</td>
                    <td>
                      <Button label={`Change ${name}`} onClick={() => edit(tenant, policy, name)}>
                        Change
                      </Button>
                    </td>
                  </tr>
                ))}
              </Table>
            ) : (
              <Empty>There is no group yet.</Empty>
            )
          }
        </Loaded>
      </Card>
    </>
  );
}

function edit(tenant: string, policy: Policy, existing?: string) {
  const group = existing ? policy.groups?.[existing] : undefined;
  const grants = (group?.roles ?? []).map(({ role, tables }) => ({
    role: role as Schema<"Grant">["role"],
    tables: tables && parseLimits(tables.join(" ")),
  }));
  showChange({
    title: existing ? `Change ${existing}` : "New group",
    content: (
      <>
        {!policy.version && (
          <p class="notice">
            This begins the access policy. People's roles then count only once their identity is attested.
          </p>
        )}
        {!existing && <Input label="Name" name="name" required />}
        <PersonField label="Owner, who grants requests" name="owner" initial={group?.owner} />
        <Input label="Purposes, with commas" name="purposes" initial={group?.purposes?.join(", ")} placeholder="any" />
        <GrantsField tenant={tenant} initial={grants} />
        {existing && <p class="muted">{MEMBERS_REQUEST} They lose at once what you remove.</p>}
      </>
    ),
    submit: "Save",
    send(values) {
      const { name = existing ?? "", owner = "" } = values;
      if (!existing && Object.hasOwn(policy.groups ?? {}, name)) throw new Error(`the group ${name} exists already`);
      const roles = grantsOf(values).map(({ role, tables }) => ({ role, tables: tables && limitTexts(tables) }));
      const purposes = (values.purposes ?? "").split(",").flatMap((purpose) => purpose.trim() || []);
      return putGroup(policy, name, { ...group, owner, roles, purposes });
    },
  });
}
