// The buckets and recordings of one's own tenant. Slashes in names are shown as folders.

import { api, body, type Schema } from "../../api/client";
import { useSession } from "../../api/session";
import { bytes, count, time } from "../../lib/format";
import { useLoad } from "../../lib/load";
import { go, here, link, type Params } from "../../lib/route";
import { Filter, Form, Input, Submit } from "../../ui/form";
import { Badge, Card, Empty, Facts, Heading, Loaded, Table, Tabs } from "../../ui/parts";
import { Time } from "../../ui/time";
import { Lock, Recording } from "./recording";
import { useBuckets } from "./referenced";

const PAGE_RECORDINGS = 50;

type BucketView = Schema<"BucketView">;

export function Recordings({ params }: { params: Params }) {
  const { tenant, may } = useSession();
  return (
    <Loaded load={useBuckets()}>
      {({ buckets }) => {
        const bucket = buckets.find(({ name }) => name === (params.bucket ?? name));
        const to = (bucket: string) => link("recordings", { bucket });
        if (bucket && params.name) {
          return (
            <>
              <Heading title={params.name}>
                <span class="grow muted">
                  in <a href={to(bucket.name)}>{bucket.name}</a>
                </span>
              </Heading>
              <Recording title="Recording" bucket={bucket} name={params.name} version={params.version} />
            </>
          );
        }
        const tabs = Object.fromEntries(buckets.map(({ name }) => [name, name]));
        return (
          <>
            <Heading title={`Recordings of ${tenant}`}>
              <Tabs label="Buckets" tabs={tabs} current={bucket?.name ?? ""} to={to} />
            </Heading>
            {bucket ? (
              <div class="with-side">
                {may("record.read") ? (
                  <List bucket={bucket.name} params={params} />
                ) : (
                  <Empty>Your roles do not include recordings.</Empty>
                )}
                <Settings bucket={bucket} />
              </div>
            ) : (
              <Empty>There is no such bucket, or your roles do not include it.</Empty>
            )}
          </>
        );
      }}
    </Loaded>
  );
}

function List({ bucket, params: { prefix, versions, after } }: { bucket: string; params: Params }) {
  const path = { tenant: useSession().tenant, bucket };
  const query = { prefix, delimiter: "/", versions: versions === "all", page_token: after, limit: PAGE_RECORDINGS };
  const load = useLoad(
    () => body(api.GET("/v1/tenants/{tenant}/buckets/{bucket}/recordings", { params: { path, query } })),
    [path, query],
  );
  return (
    <Card title="Recordings">
      <Form class="filters" run={(values) => go(link("recordings", { bucket, ...values }))}>
        <Input label="Name prefix" name="prefix" initial={prefix} size={30} data-search />
        <Filter label="Versions" name="versions" initial={versions} options={["current", "all"]} />
        <Submit>Find</Submit>
      </Form>
      <Loaded load={load}>
        {({ recordings, prefixes, next_page_token }) => (
          <>
            <Table class="nowrap" columns={["Name", "Size", "Uploaded", "Lock"]}>
              {prefixes.map((folder) => (
                <tr key={folder}>
                  <th scope="row">
                    <a href={here({ prefix: folder, after: null })} data-row>
                      {folder}
                    </a>
                  </th>
                  <td class="muted" colSpan={3}>
                    folder
                  </td>
                </tr>
              ))}
              {recordings.map((recording) => (
                <Row key={recording.id} bucket={bucket} recording={recording} />
              ))}
            </Table>
            {!recordings.length && !prefixes.length && !next_page_token && <Empty>No recording matches.</Empty>}
            {next_page_token && <a href={here({ after: next_page_token })}>Next page</a>}
          </>
        )}
      </Loaded>
    </Card>
  );
}

function Row({ bucket, recording }: { bucket: string; recording: Schema<"RecordingView"> }) {
  const { id, name, size, created_ms, lock, marker, latest, replaced } = recording;
  return (
    <tr>
      <th scope="row">
        {marker ? (
          name
        ) : (
          <a href={link("recordings", { bucket, name, version: id })} data-row>
            {name}
          </a>
        )}{" "}
        {marker && <Badge tone="bad">delete marker</Badge>}{" "}
        {!latest && <Badge tone="info">{replaced ? "replaced" : "earlier"}</Badge>}
      </th>
      <td>{!marker && bytes(size)}</td>
      <td class="muted">
        <Time ms={created_ms} />
      </td>
      <td>
        <Lock lock={lock} />
      </td>
    </tr>
  );
}

const Settings = ({ bucket: { default_retention: retention, ...bucket } }: { bucket: BucketView }) => (
  <Card title="Settings">
    <Facts
      of={{
        Created: time(bucket.created_ms),
        Versioning: bucket.versioning,
        "Object lock": bucket.object_lock ? "on" : "off",
        "Default retention": retention && `${retention.mode}, ${count(retention.days, "day")}`,
        "Uploads wait for": count(bucket.remote_copies, "other region"),
      }}
    />
  </Card>
);
