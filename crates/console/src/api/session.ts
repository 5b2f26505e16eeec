// The user and the permissions of the session. Pages check them first, because repeated denials raise an alert.

import { createContext } from "preact";
import { useContext } from "preact/hooks";
import type { Schema } from "./client";

export function sessionOf(me: Schema<"Me">, reload: () => void) {
  const tenant = me.user.tenant ?? "platform";
  const isPlatform = tenant === "platform";
  const may = (action: string) => me.permissions.includes(action);
  const runsPlatform = me.user.grants.some(({ role }) => role === "platform-admin");
  return {
    me,
    login: me.user.login,
    tenant,
    isPlatform,
    may,
    seesIncidents: isPlatform && may("incident.read"),
    searchesAllTenants: isPlatform && !runsPlatform,
    reload,
  };
}

export type Session = ReturnType<typeof sessionOf>;

export const SessionContext = createContext<Session | null>(null);

export function useSession(): Session {
  const session = useContext(SessionContext);
  if (!session) throw new Error("pages are shown only with a session");
  return session;
}
