// Users, addresses, hosts and other entities, as links to their events and incidents.

import { Fragment } from "preact";
import type { Schema } from "../api/client";
import { number } from "../lib/format";
import { link } from "../lib/route";

/** Splits `user:ann`. The name may contain colons, as IPv6 addresses do. */
export function parseEntity(entity: string) {
  const at = entity.indexOf(":");
  return { kind: entity.slice(0, at), name: entity.slice(at + 1) };
}

export const entityLink = (entity: string, atMs?: number) => link("entity", { entity, at: atMs });

export const Entity = ({ entity, atMs }: { entity: string; atMs?: number }) => (
  <a class="entity" href={entityLink(entity, atMs)} title={entity}>
    {parseEntity(entity).name}
  </a>
);

/** The entities of one kind with the most events, and the number of the others. */
export function About(props: { about: Schema<"About">[]; kind: string; atMs: number; shown?: number }) {
  const about = props.about.find(({ kind }) => kind === props.kind);
  if (!about) return null;
  const first = about.first.slice(0, props.shown ?? 2);
  const rest = about.count - first.length;
  return (
    <>
      {first.map(({ entity }) => (
        <Fragment key={entity}>
          <Entity entity={entity} atMs={props.atMs} />{" "}
        </Fragment>
      ))}
      {rest > 0 && (
        <span class="muted nowrap">
          +{number(rest)}
          {about.others && " or more"}
        </span>
      )}
    </>
  );
}
