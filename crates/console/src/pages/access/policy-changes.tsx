// The differences between a proposed access policy and the one in force, so that an approver need not compare them.

import { api, body, type Schema } from "../../api/client";
import { useLoad } from "../../lib/load";
import { Loaded } from "../../ui/parts";

type Policy = Schema<"ConceptView">;

/** Returns each setting as JSON under its path, such as `groups.support.roles`. */
function settings(value: unknown, path: string[] = []): [string, string][] {
  if (typeof value !== "object" || value === null || Array.isArray(value))
    return [[path.join("."), JSON.stringify(value)]];
  return Object.entries(value).flatMap(([name, inner]) => settings(inner, [...path, name]));
}

function changes(from: Policy, to: Policy) {
  const [now, proposed] = [new Map(settings(from)), new Map(settings(to))];
  return [...new Set([...now.keys(), ...proposed.keys()])]
    .filter((path) => path !== "version" && now.get(path) !== proposed.get(path))
    .map((path) => ({ path, now: now.get(path), proposed: proposed.get(path) }));
}

const shown = (json?: string) => (json ? <code>{json}</code> : <span class="muted">not set</span>);

export function PolicyChanges({ to }: { to: Policy }) {
  const load = useLoad(() => body(api.GET("/v1/access/concept")), [to.version]);
  return (
    <Loaded load={load}>
      {(from) => (
        <ul>
          {changes(from, to).map(({ path, now, proposed }) => (
            <li key={path} class="verbatim">
              <b>{path}</b> is {shown(now)}, and becomes {shown(proposed)}
            </li>
          ))}
        </ul>
      )}
    </Loaded>
  );
}
