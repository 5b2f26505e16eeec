// The dialog that requests access.

import { useState } from "preact/hooks";
import { api, body, type Schema } from "../../api/client";
import { DAY_MS, HOUR_MS, MINUTE_MS } from "../../lib/format";
import { showDialog } from "../../ui/dialog";
import { Check, Input, Select, Textarea } from "../../ui/form";
import { groupRoles } from "./request";

const DAYS_USUAL = 90;

export async function showRequestDialog(done: () => void) {
  const { groups = {} } = await body(api.GET("/v1/access/concept"));
  if (!Object.keys(groups).length)
    throw new Error("Your tenant's access policy defines no groups. Ask its administrator to add one.");
  showDialog({
    title: "Request access",
    content: <Fields groups={groups} />,
    submit: "Request",
    run({ group = "", purpose = "", why = "", days, hours }) {
      // A minute less, so that the longest time is accepted also if this clock is a little ahead.
      const until_ms = Date.now() + (hours ? Number(hours) * HOUR_MS : Number(days) * DAY_MS) - MINUTE_MS;
      return api
        .POST("/v1/access/requests", { body: { group, purpose, why, until_ms, emergency: Boolean(hours) } })
        .then(done);
    },
  });
}

function Fields({ groups }: { groups: Record<string, Schema<"AccessGroup">> }) {
  const [name, setName] = useState(Object.keys(groups)[0] ?? "");
  const [isEmergency, setEmergency] = useState(false);
  const { roles = [], owner, purposes = [], days_max, emergency_hours = 0 } = groups[name] ?? {};
  return (
    <>
      <Select label="Group" name="group" options={Object.keys(groups)} onChange={setName} />
      <p class="muted">
        {groupRoles(roles) || "No roles, only membership"}; owned by {owner}
      </p>
      {purposes.length ? (
        <Select key={name} label="Purpose" name="purpose" options={purposes} />
      ) : (
        <Input label="Purpose" name="purpose" required />
      )}
      <Textarea label="Reason" name="why" required />
      {emergency_hours > 0 && (
        <Check
          label="Emergency: immediate access, with an alert and a review"
          checked={isEmergency}
          onChange={setEmergency}
        />
      )}
      {isEmergency && emergency_hours > 0 ? (
        <Input label="Hours" name="hours" type="number" min={1} max={emergency_hours} initial="1" required />
      ) : (
        <Input
          label="Days"
          name="days"
          type="number"
          min={1}
          max={days_max}
          initial={String(Math.min(DAYS_USUAL, days_max ?? DAYS_USUAL))}
          required
        />
      )}
    </>
  );
}
