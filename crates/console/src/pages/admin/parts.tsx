// Parts that the pages for administrators share: lists of rows that open, searches, and texts to copy.

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { go, here, type Params } from "../../lib/route";
import { Button, Form, Input, Submit } from "../../ui/form";
import { Empty, type Parent } from "../../ui/parts";
import "./admin.css";

/** Whether each word of a search is in one of the texts. */
export function matches(search: string | undefined, texts: (string | null | undefined)[]) {
  const all = texts.join(" ").toLowerCase();
  const wanted = (search ?? "").toLowerCase().split(/\s+/);
  return wanted.every((word) => all.includes(word));
}

/** A search whose words are the parameter `text`. The children are further filters. */
export const Search = ({ params, hint, children }: Parent & { params: Params; hint: string }) => (
  <Form class="filters" run={(values) => go(here(values))}>
    <Input label="Search" name="text" initial={params.text} placeholder={hint} data-search />
    {children}
    <Submit>Find</Submit>
  </Form>
);

/** Rows that open, under the names of their columns. Each summary has the class `account-row`. */
export const Rows = (props: { columns: string[]; rows: ComponentChildren[]; empty: string }) => (
  <div class="card">
    {props.rows.length ? (
      <div>
        <div class="account-row columns" aria-hidden="true">
          {props.columns.map((column) => (
            <span key={column}>{column}</span>
          ))}
        </div>
        {props.rows}
      </div>
    ) : (
      <Empty>{props.empty}</Empty>
    )}
  </div>
);

export const Notices = ({ texts, tone = "" }: { texts: (string | false | null | undefined)[]; tone?: string }) => (
  <>
    {texts.map(
      (text, index) =>
        text && (
          <p key={index} class={`notice ${tone}`}>
            {text}
          </p>
        ),
    )}
  </>
);

export function Copyable({ label, text }: { label: string; text: string }) {
  const [copied, setCopied] = useState<string>();
  const copy = () => navigator.clipboard.writeText(text).then(() => setCopied(text));
  return (
    <figure class="copyable" aria-label={label}>
      <div class="row spread">
        <h3>{label}</h3>
        <Button onClick={copy}>{copied === text ? "Copied" : "Copy"}</Button>
      </div>
      <pre>{text}</pre>
    </figure>
  );
}
