// Requests of data subjects. Administrators see all, and other people those that they own.

import { api, body, type Schema } from "../../api/client";
import { useSession } from "../../api/session";
import { time } from "../../lib/format";
import { useLoad } from "../../lib/load";
import { go, link, type Params } from "../../lib/route";
import { showDialog } from "../../ui/dialog";
import { Button, Input, oneOf, Select } from "../../ui/form";
import { Card, Empty, Heading, Loaded, Table } from "../../ui/parts";
import { PersonField } from "../admin/person-field";
import { Due, SubjectRequest } from "./request";

const RIGHTS: Schema<"SubjectRight">[] = ["access", "portability", "rectification", "restriction", "erasure"];

export function Subjects({ params }: { params: Params }) {
  const { may } = useSession();
  const load = useLoad(async () => (await body(api.GET("/v1/subject-requests"))).requests, []);
  const request = load.data?.find(({ id }) => id === params.id);
  if (request) return <SubjectRequest key={request.id} request={request} changed={load.reload} />;
  return (
    <>
      <Heading title="Data subjects">
        <span class="grow" />
        {may("table.manage") && (
          <Button class="primary" onClick={() => create(load.reload)}>
            New request
          </Button>
        )}
      </Heading>
      <Card title="Requests">
        <Loaded load={load}>
          {(requests) => (requests.length ? <List requests={requests} /> : <Empty>There is no request.</Empty>)}
        </Loaded>
      </Card>
    </>
  );
}

const List = ({ requests }: { requests: Schema<"SubjectRequest">[] }) => (
  <Table class="stacked" columns={["Reference", "Right", "Owner", "Deadline"]}>
    {requests.map((request) => (
      <tr key={request.id}>
        <th scope="row">
          <a href={link("subjects", { id: request.id })} data-row>
            {request.id}
          </a>
        </th>
        <td>{request.right}</td>
        <td data-label="Owner">{request.owner}</td>
        <td>
          <Due request={request} />
        </td>
      </tr>
    ))}
  </Table>
);

function create(done: () => void) {
  const today = time(Date.now()).slice(0, 10);
  showDialog({
    title: "New request of a data subject",
    content: (
      <>
        <Input label="Reference" name="id" placeholder="ticket-4711" required />
        <p class="muted">It is kept for good, so it must not name the person.</p>
        <Select label="Right" name="right" options={RIGHTS} />
        <Input label="Received" name="received" type="date" initial={today} max={today} required />
        <PersonField label="Owner" name="owner" />
        <p class="muted">The owner searches and exports, and needs a role that reads all tables and buckets.</p>
      </>
    ),
    submit: "Create",
    async run({ id = "", right, received = today, owner }) {
      const request = { id, owner, right: oneOf(RIGHTS, right) ?? "access", received_ms: Date.parse(received) };
      const made = await body(api.POST("/v1/subject-requests", { body: request }));
      done();
      go(link("subjects", { id: made.id }));
    },
  });
}
