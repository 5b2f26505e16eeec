// Reviews of the roles that accounts have without a request, and of logs.

import { api, body, type Schema } from "../../api/client";
import { useSession } from "../../api/session";
import { count, number } from "../../lib/format";
import { useLoad } from "../../lib/load";
import { link, type Params } from "../../lib/route";
import { showDialog } from "../../ui/dialog";
import { Button, Form, Submit } from "../../ui/form";
import { Card, Disclosure, Loaded, Table } from "../../ui/parts";
import { Ago, Deadline, Time } from "../../ui/time";
import { toast } from "../../ui/toast";
import { groupRoles } from "./request";

export function rolesOf(grants: Schema<"Grant">[]): string {
  const named = ([table, fields]: [string, string[] | null]) => (fields ? `${table}:${fields.join(",")}` : table);
  return groupRoles(grants.map(({ role, tables }) => ({ role, tables: tables && Object.entries(tables).map(named) })));
}

export function DirectRoles() {
  const session = useSession();
  const load = useLoad(() => body(api.GET("/v1/access/people")), []);
  const review = (login: string, keep_direct_roles: boolean) =>
    api
      .PATCH("/v1/access/people/{login}", { params: { path: { login } }, body: { keep_direct_roles } })
      .then(load.reload);
  const end = (login: string) =>
    showDialog({
      title: `Revoke the roles of ${login}`,
      content: <p>This ends the person's sessions.</p>,
      submit: "Revoke",
      run: () => review(login, false),
    });
  return (
    <Card title="Directly assigned roles">
      <Loaded load={load}>
        {({ people }) => (
          <Table columns={["Person", "Roles", "Reviewed", "Decision"]}>
            {people.map(
              ({ login, person, direct_roles, reviewed_ms }) =>
                direct_roles.length > 0 && (
                  <tr key={login}>
                    <th scope="row">
                      {person} <span class="muted">{login}</span>
                    </th>
                    <td>{rolesOf(direct_roles)}</td>
                    <td>{reviewed_ms ? <Ago ms={reviewed_ms} /> : "never"}</td>
                    <td class="nowrap">
                      {session.may("user.manage") && login !== session.login && (
                        <>
                          <Button onClick={() => review(login, true).then(() => toast(`Kept the roles of ${login}`))}>
                            Keep
                          </Button>{" "}
                          <Button onClick={() => end(login)}>Revoke</Button>
                        </>
                      )}
                    </td>
                  </tr>
                ),
            )}
          </Table>
        )}
      </Loaded>
    </Card>
  );
}

export const LogReviews = () => (
  <Card title="Logs">
    <div>
      <Disclosure summary="Failed logins, every week">
        <LogReview kind="failed-logins" />
      </Disclosure>
      <Disclosure summary="Access to records, every quarter">
        <LogReview kind="access-log" />
      </Disclosure>
    </div>
  </Card>
);

function LogReview(path: { kind: Schema<"LogKind"> }) {
  // A long period takes several requests, and one with too many items is reviewed in parts.
  async function read(signal: AbortSignal, until_ms?: number): Promise<Schema<"LogReview">> {
    const review = await body(api.GET("/v1/access/logs/{kind}", { params: { path, query: { until_ms } }, signal }));
    const next = review.read_percent == null ? review.signable_until_ms : review.until_ms;
    return next == null ? review : read(signal, next);
  }
  const load = useLoad(read, [path]);
  async function sign({ items, hash, until_ms }: Schema<"LogReview">, findings: Params) {
    const decisions = items.map((_, index) => ({ fine: !findings[index], why: findings[index] }));
    await api.POST("/v1/access/logs/{kind}", { params: { path }, body: { decisions, hash, until_ms } });
    toast("The review is signed");
    load.reload();
  }
  return (
    <Loaded load={load}>
      {(review) => (
        <Form key={review.hash} run={(findings) => sign(review, findings)}>
          <p>
            Region {review.region}, from <Time ms={review.from_ms} /> to <Time ms={review.until_ms} />{" "}
            <Deadline ms={review.due_ms} />
          </p>
          {(review.cut || review.others > 0) && (
            <p class="notice">
              The list is incomplete: review a shorter period with <code>holdfast access logs</code>.
            </p>
          )}
          {review.overlaps && (
            <p class="notice">After an upgrade or a restore, the end of the last period counts again.</p>
          )}
          <Table columns={["User", "Address or table", "Times", "Changes", "Last", "Finding (raises an alert)"]}>
            {review.items.map((item, index) => (
              <tr key={index}>
                <td>{item.user && <a href={link("audit", { actor: item.user, table: item.table })}>{item.user}</a>}</td>
                <td>{item.address ?? item.table}</td>
                <td>{number(item.count)}</td>
                <td>{number(item.changes)}</td>
                <td>
                  <Time ms={item.last_ms} />
                </td>
                <td>
                  <input name={String(index)} aria-label={`Finding about ${item.user}`} placeholder="none" />
                </td>
              </tr>
            ))}
          </Table>
          <div>
            <Submit>Sign the review of {count(review.items.length, "item")}</Submit>
          </div>
        </Form>
      )}
    </Loaded>
  );
}
