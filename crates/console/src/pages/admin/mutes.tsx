// Mutes: entities and rules about which nobody is paged for a while.

import { api, body, type Schema } from "../../api/client";
import { useSession } from "../../api/session";
import { MINUTE_MS } from "../../lib/format";
import { useLoad } from "../../lib/load";
import { link } from "../../lib/route";
import { showDialog } from "../../ui/dialog";
import { entityLink } from "../../ui/entity";
import { Button, Input } from "../../ui/form";
import { Card, Empty, Loaded, Table } from "../../ui/parts";
import { Time } from "../../ui/time";
import { toast } from "../../ui/toast";
import { MuteFields, muteOf } from "../incidents/actions";

type Subject = Pick<Schema<"NewMute">, "entity" | "rule">;

const nameOf = ({ entity, rule }: Subject) => entity ?? rule;

/** Asks for a mute of the subject, or without one also for the subject. */
const showMuteDialog = (subject: Subject | undefined, done: () => void) =>
  showDialog({
    title: subject ? `Mute ${nameOf(subject)}` : "New mute",
    content: (
      <>
        {!subject && <Input label="Entity" name="entity" placeholder="user:ann" />}
        {!subject && <Input label="Or rule" name="rule" placeholder="api_brute_force" />}
        <MuteFields />
        <Input label="Only alerts of the tenant" name="tenant" placeholder="all" />
      </>
    ),
    submit: "Mute",
    async run(values) {
      const { entity, rule, tenant } = values;
      const mute = await body(api.POST("/v1/mutes", { body: { entity, rule, tenant, ...subject, ...muteOf(values) } }));
      toast(`Muted ${nameOf(mute)}`);
      done();
    },
  });

function useMutes() {
  const load = useLoad(() => body(api.GET("/v1/mutes")), [], MINUTE_MS);
  async function lift(mute: Schema<"MuteView">) {
    await api.DELETE("/v1/mutes/{id}", { params: { path: { id: mute.id } } }).finally(load.reload);
    toast(`Unmuted ${nameOf(mute)}`);
  }
  return { load, lift };
}

export function Mutes() {
  const manages = useSession().may("incident.manage");
  const { load, lift } = useMutes();
  const add = manages && <Button onClick={() => showMuteDialog(undefined, load.reload)}>New mute</Button>;
  return (
    <Card title="Muted entities and rules" tools={add}>
      <Loaded load={load}>
        {({ mutes }) =>
          mutes.length ? (
            <Table class="stacked" columns={["Subject", "Tenant", "Until", "By", "Reason", "Action"]}>
              {mutes.map((mute) => (
                <tr key={mute.id}>
                  <th scope="row">
                    <a
                      class="verbatim"
                      href={mute.entity ? entityLink(mute.entity) : link("rules", { rule: mute.rule })}
                      data-row
                    >
                      {nameOf(mute)}
                    </a>
                  </th>
                  <td data-label="tenant">{mute.tenant ?? "all"}</td>
                  <td data-label="until">
                    <Time ms={mute.until_ms} />
                  </td>
                  <td data-label="by">{mute.by}</td>
                  <td class="verbatim">{mute.why}</td>
                  <td>{manages && <Button onClick={() => lift(mute)}>Lift</Button>}</td>
                </tr>
              ))}
            </Table>
          ) : (
            <Empty>Nothing is muted. Muted incidents are marked in the queue.</Empty>
          )
        }
      </Loaded>
    </Card>
  );
}

/** The mutes of one entity or rule, and the button for another. */
export function MuteControl(subject: Subject) {
  const manages = useSession().may("incident.manage");
  const { load, lift } = useMutes();
  const own = load.data?.mutes.filter(({ entity, rule }) =>
    subject.entity ? entity === subject.entity : rule === subject.rule,
  );
  return (
    <>
      {own?.map((mute) => (
        <span key={mute.id} class="row">
          <span class="muted">
            muted {mute.tenant && `for ${mute.tenant}`} until <Time ms={mute.until_ms} />
          </span>
          {manages && <Button onClick={() => lift(mute)}>Lift</Button>}
        </span>
      ))}
      {manages && <Button onClick={() => showMuteDialog(subject, load.reload)}>Mute</Button>}
    </>
  );
}
