// One recording: its player, details and lock, and who has listened to it.

import { api, body, isProblem, orNull, type Schema } from "../../api/client";
import { useSession } from "../../api/session";
import { bytes, time } from "../../lib/format";
import { type Load, useLoad } from "../../lib/load";
import { link } from "../../lib/route";
import { showDialog } from "../../ui/dialog";
import { Button } from "../../ui/form";
import { Badge, Card, Empty, Facts, Loaded, Table } from "../../ui/parts";
import { Time } from "../../ui/time";
import { type Address, Player, RECORDING } from "./player";

type RecordingView = Schema<"RecordingView">;

const WAYS: Record<string, string> = { api: "API", s3: "S3", link: "presigned link" };

export function Recording(props: { title: string; bucket: Schema<"BucketView">; name: string; version?: string }) {
  const { tenant, may } = useSession();
  const { title, bucket, name, version } = props;
  const params = { path: { tenant, bucket: bucket.name }, query: { name, version } };
  const mayRead = may("record.read");
  const load = useLoad(async () => (mayRead ? body(api.GET(RECORDING, { params })).catch(orNull) : null), [params]);
  if (!mayRead || isProblem(load.error, "forbidden") || isProblem(load.error, "not-instructed")) {
    return (
      <Card title={title}>
        <Empty>You are not permitted to listen to this recording{load.error && `: ${load.error.message}`}.</Empty>
      </Card>
    );
  }
  if (load.data) {
    const address = { ...params, query: { name, version: load.data.id } };
    return <Found key={load.data.id} {...props} address={address} recording={load.data} reload={load.reload} />;
  }
  return (
    <Card title={title} tools={<Button onClick={load.reload}>Look again</Button>}>
      <Loaded load={load}>{() => <Empty>This recording has not arrived in this region, or was deleted.</Empty>}</Loaded>
    </Card>
  );
}

function Found(props: {
  title: string;
  bucket: Schema<"BucketView">;
  address: Address;
  recording: RecordingView;
  reload: () => void;
}) {
  const { title, bucket, address, recording, reload } = props;
  const listens = useLoad(() => body(api.GET(`${RECORDING}/listens`, { params: address })), [address]);
  const { name, id, size, content_type, created_ms, region, lock, latest, metadata } = recording;
  return (
    <div class="halves recording">
      <Card title={title} tools={bucket.object_lock && <Hold address={address} isHeld={!!lock.hold} done={reload} />}>
        <Player address={address} onListen={listens.reload} />
        <Facts
          of={{
            Name: (
              <a class="verbatim" href={link("recordings", { bucket: bucket.name, prefix: name, versions: "all" })}>
                {name}
              </a>
            ),
            Uploaded: `${time(created_ms)} in ${region}`,
            Size: bytes(size),
            Type: content_type,
            Version: <span class="verbatim">{latest ? id : `${id} (not the current one)`}</span>,
            Lock: (lock.hold || lock.retention) && <Lock lock={lock} />,
          }}
        />
        {Object.keys(metadata).length > 0 && (
          <>
            <h3>Metadata</h3>
            <Facts of={metadata} />
          </>
        )}
      </Card>
      <Listeners load={listens} address={address} />
    </div>
  );
}

export const Lock = ({ lock: { hold, retention } }: { lock: RecordingView["lock"] }) => (
  <>
    {hold && <Badge tone="warn">legal hold</Badge>} {retention && `${retention.mode} until ${time(retention.until_ms)}`}
  </>
);

function Hold({ address, isHeld, done }: { address: Address; isHeld: boolean; done: () => void }) {
  const { may } = useSession();
  if (!may("record.write") || (isHeld && !may("lock.bypass"))) return null;
  const title = isHeld ? "Release the legal hold" : "Place a legal hold";
  const effect = isHeld
    ? "The version can then be purged, unless a retention keeps it."
    : "Nobody can purge the version until a custodian releases it.";
  const run = () => api.PUT(`${RECORDING}/lock`, { params: address, body: { hold: !isHeld } }).then(done);
  const ask = () => showDialog({ title, content: <p>{effect}</p>, submit: isHeld ? "Release" : "Hold", run });
  return <Button onClick={ask}>{title}</Button>;
}

function Listeners({ load, address }: { load: Load<Schema<"ListenList">>; address: Address }) {
  const entries = link("audit", { table: address.path.bucket, key: address.query.version });
  return (
    <Card title="Who listened" tools={useSession().may("audit.read") && <a href={entries}>Audit log</a>}>
      <Loaded load={load}>
        {({ listens, unreachable_regions, incomplete_regions }) => (
          <>
            {unreachable_regions.length > 0 && (
              <p class="notice bad">Listens in {unreachable_regions.join(", ")} are missing: no node responds.</p>
            )}
            {incomplete_regions.length > 0 && (
              <p class="notice">Earlier listens in {incomplete_regions.join(", ")} may be missing.</p>
            )}
            {listens.length ? (
              <Table class="nowrap" columns={["Account", "Address", "Way", "Region", "First", "Last", "Requested"]}>
                {listens.map((one) => (
                  <tr key={[one.account, one.session, one.address, one.via, one.region].join()}>
                    <th scope="row">{one.account}</th>
                    <td>{one.address}</td>
                    <td>{one.via && (WAYS[one.via] ?? one.via)}</td>
                    <td>{one.region}</td>
                    <td>
                      <Time ms={one.first_ms} />
                    </td>
                    <td>
                      <Time ms={one.last_ms} />
                    </td>
                    <td>{bytes(one.bytes)}</td>
                  </tr>
                ))}
              </Table>
            ) : (
              <Empty>No listen was found.</Empty>
            )}
          </>
        )}
      </Loaded>
    </Card>
  );
}
