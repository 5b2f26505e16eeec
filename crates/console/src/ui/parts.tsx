// Small parts that all pages share.

import { type ComponentChildren, Fragment } from "preact";
import { useEffect, useState } from "preact/hooks";
import { advice } from "../api/advice";
import { words } from "../lib/format";
import type { Load } from "../lib/load";

const RELOAD_MS = 1000;

export interface Parent {
  children?: ComponentChildren;
}

export const Brand = () => (
  <span class="brand">
    <img src="/console/icon.svg" alt="" width="24" height="24" /> Holdfast
  </span>
);

export function Heading({ title, children }: Parent & { title: string }) {
  useEffect(() => {
    document.title = `${title} · Holdfast`;
  }, [title]);
  return (
    <div class="row heading">
      <h1>{title}</h1>
      {children}
    </div>
  );
}

export const Card = ({ title, tools, children }: Parent & { title: string; tools?: ComponentChildren }) => (
  <section class="card" aria-label={title}>
    <div class="row spread">
      <h2>{title}</h2>
      {tools}
    </div>
    {children}
  </section>
);

/** A label. The style sheet gives each tone its colour: `good`, `bad`, `warn`, `info`, or the name of a state. */
export const Badge = ({ tone, children }: Parent & { tone: string }) => (
  <span class="badge" data-tone={tone}>
    {children ?? words(tone)}
  </span>
);

/** A bar beside a number, filled by a share from 0 to 1. */
export const Bar = ({ share, tone = "info" }: { share: number; tone?: string }) => (
  <span class="bar" data-tone={tone}>
    <span style={{ width: `${Math.min(share, 1) * 100}%` }} />
  </span>
);

export const Empty = ({ children }: Parent) => <p class="empty">{children}</p>;

/** Says why a filter may match nothing. */
export const Note = ({ text }: { text?: string | null }) => (text ? <p class="notice">{advice(text)}</p> : null);

export const Failure = ({ error }: { error?: Error }) =>
  error ? (
    <p class="notice bad" role="alert">
      {error.message}
    </p>
  ) : null;

export function Loaded<T>({ load, children }: { load: Load<T>; children: (data: T) => ComponentChildren }) {
  return (
    <>
      <Failure error={load.error} />
      {load.data !== undefined
        ? children(load.data)
        : !load.error && (
            <p class="empty" aria-busy="true">
              Loading…
            </p>
          )}
    </>
  );
}

/** A note that something is under way. It calls `reload` for as long as it is shown. */
export function Reloading({ reload, children }: Parent & { reload: () => void }) {
  useEffect(() => {
    const timer = setInterval(() => document.hidden || reload(), RELOAD_MS);
    return () => clearInterval(timer);
  }, [reload]);
  return (
    <p class="muted" aria-busy="true">
      {children}
    </p>
  );
}

export const Tabs = (props: {
  label: string;
  tabs: Record<string, string>;
  current: string;
  to: (tab: string) => string;
}) => (
  <nav class="tabs" aria-label={props.label}>
    {Object.entries(props.tabs).map(([tab, label]) => (
      <a key={tab} href={props.to(tab)} aria-current={tab === props.current}>
        {label}
      </a>
    ))}
  </nav>
);

export const Scroller = ({ children }: Parent) => (
  // biome-ignore lint/a11y/noNoninteractiveTabindex: keyboards can scroll only what takes the focus
  <div class="scroller" tabIndex={0}>
    {children}
  </div>
);

export const Table = (props: Parent & { columns: ComponentChildren[]; class?: string }) => (
  <Scroller>
    <table class={props.class}>
      <thead>
        <tr>
          {props.columns.map((column, index) => (
            <th key={index} scope="col">
              {column}
            </th>
          ))}
        </tr>
      </thead>
      <tbody>{props.children}</tbody>
    </table>
  </Scroller>
);

/** Names with their values. Those without a value are left out. */
export const Facts = ({ of }: { of: Record<string, ComponentChildren> }) => (
  <dl class="facts">
    {Object.entries(of).map(([name, value]) =>
      value ? (
        <Fragment key={name}>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </Fragment>
      ) : null,
    )}
  </dl>
);

/** A row that opens. Its content exists only then, so it loads nothing before. */
export function Disclosure(props: Parent & { summary: ComponentChildren; class?: string }) {
  const [isOpen, setOpen] = useState(false);
  return (
    <details onToggle={(event) => setOpen(event.currentTarget.open)}>
      <summary class={props.class ?? "row"} data-row>
        {props.summary}
      </summary>
      {isOpen && <div class="stack">{props.children}</div>}
    </details>
  );
}
