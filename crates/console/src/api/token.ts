// The session's token. It ends with the last tab: a new tab gets it from an open one, never from lasting storage.

import { Store } from "../lib/store";

export const token = new Store(sessionStorage.getItem("token"));
/** The reason why the last session ended, for the login page. */
export const ended = new Store("");

const tabs = new BroadcastChannel("session");

token.listeners.add((value) => (value ? sessionStorage.setItem("token", value) : sessionStorage.removeItem("token")));

tabs.onmessage = ({ data }: MessageEvent<"wanted" | { token: string | null }>) => {
  if (data !== "wanted") token.set(data.token);
  else if (token.value) tabs.postMessage({ token: token.value });
};
if (!token.value) tabs.postMessage("wanted");

/** Begins or ends the session in all tabs. */
export function setToken(value: string | null, reason = "") {
  ended.set(reason);
  token.set(value);
  tabs.postMessage({ token: value });
}
