// The login, or the frame around the pages of a session.

import { useErrorBoundary, useLayoutEffect, useRef } from "preact/hooks";
import { api, body } from "./api/client";
import { author } from "./api/proposed";
import { SessionContext, sessionOf, useSession } from "./api/session";
import { token } from "./api/token";
import { useLoad } from "./lib/load";
import { route } from "./lib/route";
import { useStore } from "./lib/store";
import { Navigation } from "./navigation";
import { PAGES, startPage } from "./pages";
import { carriedOut, OwnProposals } from "./pages/access/own-proposals";
import { Policies } from "./pages/access/policies";
import { FirstPassword, Login } from "./pages/account/login";
import { FirstFactor, RecoveryCodes, recoveryCodes } from "./pages/account/second-factor";
import { Withheld } from "./pages/account/withheld";
import { Dialogs } from "./ui/dialog";
import { Empty, Failure, Heading } from "./ui/parts";
import { Toasts } from "./ui/toast";

/** The interval at which the session is read, which also shows that the node responds. */
const SESSION_MS = 3000;
const RESPONSE_MS = 5000;

export function App() {
  const current = useStore(token);
  const codes = useStore(recoveryCodes);
  if (codes.length) return <RecoveryCodes codes={codes} />;
  return current ? <Frame key={current} /> : <Login />;
}

function Frame() {
  const me = useLoad(() => body(api.GET("/v1/me", { signal: AbortSignal.timeout(RESPONSE_MS) })), [], SESSION_MS);
  const { page } = useStore(route);
  const carried = useStore(carriedOut);
  const login = me.data?.user.login ?? "";
  useLayoutEffect(() => author.set(login), [login]);
  if (!me.data) return <Failure error={me.error} />;
  if (me.data.must_change_password) return <FirstPassword />;
  if (me.data.needs_second_factor) return <FirstFactor user={me.data.user} />;
  return (
    <SessionContext.Provider value={sessionOf(me.data, me.reload)}>
      <div class="frame">
        <Navigation />
        <main>
          <Outage error={me.error} />
          <Page key={`${page} ${carried}`} />
        </main>
      </div>
      <Dialogs />
      <Toasts />
    </SessionContext.Provider>
  );
}

function Page() {
  const session = useSession();
  const { page, params } = useStore(route);
  const [error] = useErrorBoundary((thrown) => reportError(thrown));
  const content = useRef<HTMLDivElement>(null);
  const found = page ? PAGES.find(({ name, isFor }) => name === page && isFor(session)) : startPage(session);
  useLayoutEffect(() => {
    if (found && !page) location.replace(`#/${found.name}`);
    scrollTo(0, 0);
    content.current?.focus({ preventScroll: true });
  }, [found, page]);
  return (
    <div class="stack page" ref={content} tabIndex={-1}>
      <OwnProposals />
      {error ? <Failure error={error} /> : found ? page && <found.View params={params} /> : <NoPage />}
    </div>
  );
}

const NoPage = () =>
  useSession().me.user.withheld?.length ? (
    <>
      <Heading title="Your roles do not include this page" />
      <Withheld />
      <Policies />
    </>
  ) : (
    <>
      <Heading title="No such page" />
      <Empty>It does not exist, or your roles do not include it.</Empty>
    </>
  );

/** Offers the other nodes if this one is lost. Their addresses are loaded while it still responds. */
function Outage({ error }: { error?: Error }) {
  const endpoints = useLoad(() => body(api.GET("/v1/endpoints")), []);
  if (!error) return null;
  return (
    <div class="notice bad row outage" role="alert">
      <strong>This page is out of date: {error.message}.</strong> Continue at
      {endpoints.data?.regions.flatMap((region) =>
        region.api
          .filter((address) => address !== location.origin)
          .map((address) => (
            <a key={address} href={`${address}/console${location.hash}`}>
              {region.name} ({new URL(address).host})
            </a>
          )),
      )}
    </div>
  );
}
