// All pages, in the order of the menu.

import type { FunctionComponent } from "preact";
import type { Session } from "./api/session";
import type { Params } from "./lib/route";
import { Access } from "./pages/access/access";
import { Account } from "./pages/account/account";
import { Backups } from "./pages/admin/backups";
import { People } from "./pages/admin/people";
import { Rules } from "./pages/admin/rules";
import { ServiceAccounts } from "./pages/admin/service-accounts";
import { Audit } from "./pages/audit/audit";
import { Registers } from "./pages/audit/registers";
import { Cluster } from "./pages/cluster/cluster";
import { Status } from "./pages/cluster/status";
import { Usage } from "./pages/cluster/usage";
import { Data } from "./pages/data/data";
import { EntityPage } from "./pages/entity";
import { Events } from "./pages/events/events";
import { Alerts } from "./pages/incidents/alerts";
import { Incident } from "./pages/incidents/incident";
import { Overview } from "./pages/incidents/overview";
import { Queue } from "./pages/incidents/queue";
import { Measures } from "./pages/measures/measures";
import { Recordings } from "./pages/recordings/recordings";
import { Sources } from "./pages/sources";
import { Sql } from "./pages/sql/sql";
import { Subjects } from "./pages/subjects/subjects";
import { Tables } from "./pages/tables/tables";

interface Page {
  name: string;
  View: FunctionComponent<{ params: Params }>;
  isFor: (session: Session) => boolean;
  /** The label in the navigation, and the key that leads there after `g`. */
  menu?: [string, string];
}

export const PAGES: Page[] = [
  { name: "overview", View: Overview, menu: ["Overview", "o"], isFor: ({ seesIncidents }) => seesIncidents },
  { name: "incidents", View: Queue, menu: ["Incidents", "i"], isFor: ({ seesIncidents }) => seesIncidents },
  { name: "alerts", View: Alerts, menu: ["Alerts", "l"], isFor: ({ may }) => may("incident.read") },
  { name: "events", View: Events, menu: ["Events", "e"], isFor: ({ may }) => may("event.search") },
  { name: "rules", View: Rules, menu: ["Rules", "n"], isFor: ({ may }) => may("incident.read") },
  { name: "sources", View: Sources, menu: ["Sources", "s"], isFor: ({ may }) => may("incident.read") },
  {
    name: "status",
    View: Status,
    menu: ["Status", "h"],
    isFor: ({ may, isPlatform }) => isPlatform && may("cluster.read"),
  },
  {
    name: "cluster",
    View: Cluster,
    menu: ["Cluster", "c"],
    isFor: ({ may, isPlatform }) => isPlatform && may("cluster.read"),
  },
  { name: "usage", View: Usage, menu: ["Usage", "z"], isFor: ({ may }) => may("cluster.manage") },
  { name: "data", View: Data, menu: ["Data", "d"], isFor: ({ may }) => may("record.read") },
  { name: "sql", View: Sql, menu: ["SQL", "q"], isFor: ({ may }) => may("record.read") },
  { name: "tables", View: Tables, menu: ["Tables", "t"], isFor: ({ may }) => may("table.read") },
  { name: "recordings", View: Recordings, menu: ["Recordings", "r"], isFor: ({ may }) => may("table.read") },
  { name: "people", View: People, menu: ["People", "p"], isFor: ({ may }) => may("user.manage") },
  {
    name: "subjects",
    View: Subjects,
    menu: ["Data subjects", "x"],
    isFor: ({ may, me }) => may("table.manage") || Boolean(me.subject_requests),
  },
  {
    name: "backups",
    View: Backups,
    menu: ["Backups", "b"],
    isFor: ({ may, isPlatform }) => isPlatform && may("cluster.read"),
  },
  { name: "audit", View: Audit, menu: ["Audit", "u"], isFor: ({ may }) => may("audit.read") },
  { name: "registers", View: Registers, menu: ["Registers", "v"], isFor: ({ may }) => may("audit.read") },
  { name: "access", View: Access, menu: ["Access", "a"], isFor: () => true },
  {
    name: "measures",
    View: Measures,
    menu: ["Measures", "m"],
    isFor: ({ may }) => may("audit.read") || may("user.manage") || may("incident.read"),
  },
  { name: "account", View: Account, isFor: () => true },
  { name: "service-accounts", View: ServiceAccounts, isFor: () => true },
  { name: "incident", View: Incident, isFor: ({ seesIncidents }) => seesIncidents },
  { name: "entity", View: EntityPage, isFor: ({ may }) => may("event.search") || may("incident.read") },
];

/** Returns the page on which a session opens: its overview, its records, its audit log, or the first that it may see. */
export function startPage(session: Session): Page | undefined {
  const permitted = PAGES.filter(({ isFor }) => isFor(session));
  return permitted.find(({ name }) => ["overview", "data", "audit"].includes(name)) ?? permitted[0];
}
