// The player. It requests no link and no byte until it is started, because every request is a listen in the audit log.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { api, body } from "../../api/client";
import { MINUTE_MS } from "../../lib/format";
import { asError } from "../../lib/load";
import { Button } from "../../ui/form";
import { Failure } from "../../ui/parts";

export const RECORDING = "/v1/tenants/{tenant}/buckets/{bucket}/recording";

/** The parameters of requests about one recording. */
export interface Address {
  path: { tenant: string; bucket: string };
  query: { name: string; version?: string };
}

/** A link of this age may have expired, so it is replaced once if it fails. A newer one fails for another reason. */
const RENEW_MS = MINUTE_MS;

interface Source {
  url: string;
  createdMs: number;
  fromSeconds: number;
}

export function Player({ address, onListen }: { address: Address; onListen: () => void }) {
  const [{ source, error }, setState] = useState<{ source?: Source; error?: Error }>({});

  async function start(fromSeconds: number) {
    try {
      const { url } = await body(api.POST(`${RECORDING}/links`, { params: address }));
      setState({ source: { url, createdMs: Date.now(), fromSeconds } });
    } catch (thrown) {
      setState({ error: asError(thrown) });
    }
  }

  if (!source) {
    return (
      <>
        <Failure error={error} />
        <div class="row">
          <Button class="primary" onClick={() => start(0)}>
            Play
          </Button>
          <span class="muted">Every listen is recorded with your name.</span>
        </div>
      </>
    );
  }
  const fail = async ({ currentTarget }: JSX.TargetedEvent<HTMLAudioElement>) => {
    if (Date.now() - source.createdMs > RENEW_MS) return start(currentTarget.currentTime || source.fromSeconds);
    setState({ error: await diagnose(source.url) });
    onListen();
  };
  return (
    // biome-ignore lint/a11y/useMediaCaption: recordings have no transcripts
    <audio
      key={source.url}
      src={`${source.url}#t=${source.fromSeconds}`}
      class="player"
      aria-label="Player"
      controls
      controlslist="nodownload"
      autoplay
      onLoadedData={onListen}
      onPause={onListen}
      onError={fail}
    />
  );
}

/** Returns why a link cannot be played. The element does not tell the node's response, so one byte is requested. */
async function diagnose(url: string): Promise<Error> {
  const params = { path: { ticket: url.slice(url.lastIndexOf("/") + 1) }, header: { Range: "bytes=0-0" } };
  try {
    await api.GET("/v1/listen/{ticket}", { params, parseAs: "blob" });
    return new Error("This browser cannot play the recording. Try again, or download it with an S3 client.");
  } catch (thrown) {
    return new Error(`The recording cannot be read: ${asError(thrown).message}`);
  }
}
