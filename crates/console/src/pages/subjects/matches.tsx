// The search for a data subject, and the decision about each match. The values never get into the URL.

import { useState } from "preact/hooks";
import type { Schema } from "../../api/client";
import { link, type Params } from "../../lib/route";
import { Button, Form, Submit, Textarea } from "../../ui/form";
import { Badge, Card, Empty, Table } from "../../ui/parts";
import { Notices } from "../admin/parts";
import { useTables } from "../data/requests";

const TONES = { included: "good", undecided: "warn", removed: "removed" };

export function Matches({ take }: { take: (act: Schema<"SubjectAct">) => Promise<Schema<"SubjectRequest">> }) {
  const [search, setSearch] = useState<Schema<"SubjectSearch"> | null>();
  const tables = useTables().data?.tables.map(({ name }) => name);
  const run = async (act: Schema<"SubjectAct">) => setSearch((await take(act)).search);
  const find = ({ values = "" }: Params) =>
    run({ step: "find", values: values.split("\n").flatMap((value) => value.trim() || []) });
  return (
    <Card title="Matches">
      <Form class="filters" run={find}>
        <Textarea label="The person's phone numbers, mail addresses, names and ids, one per line" name="values" />
        <Submit>Search</Submit>
        <span class="muted">Values that were given before are searched again.</span>
      </Form>
      <Notices texts={search?.unsearched.map((place) => `Not searched: ${place}`) ?? []} />
      {search?.matches.length === 0 && <Empty>Nothing matches.</Empty>}
      {!!search?.matches.length && (
        <Table class="stacked" columns={["Record", "Field", "Found as", "State", "Decision"]}>
          {search.matches.map(({ id, table, dropped, key, field, place, reason, state }) => (
            <tr key={id}>
              <th scope="row">
                {table}
                {dropped && " (dropped)"}:{" "}
                {key && !dropped && tables?.includes(table) ? (
                  <a href={link("data", { table, key })} target="_blank" rel="noopener">
                    {key}
                  </a>
                ) : (
                  (key ?? "outside your roles")
                )}
              </th>
              <td data-label="Field">{field}</td>
              <td data-label="Found as">{place === "record" ? reason : `${reason} (${place})`}</td>
              <td>
                <Badge tone={TONES[state]}>{state === "removed" ? "left out" : state}</Badge>
              </td>
              <td class="nowrap">
                {state !== "included" && <Button onClick={() => run({ step: "add", matches: [id] })}>Include</Button>}{" "}
                {state !== "removed" && (
                  <Button onClick={() => run({ step: "remove", matches: [id] })}>Leave out</Button>
                )}
              </td>
            </tr>
          ))}
        </Table>
      )}
      {search?.remains.map(({ what, count, why }) => (
        <p key={what} class="muted">
          Neither exported nor erased: {what} ({count || "not counted"}); {why}
        </p>
      ))}
    </Card>
  );
}
