// Forms and their controls. Each runs one request at a time, and shows why it failed.

import type { JSX } from "preact";
import { useId, useLayoutEffect, useRef, useState } from "preact/hooks";
import { words } from "../lib/format";
import { asError } from "../lib/load";
import type { Params } from "../lib/route";
import { Failure, type Parent } from "./parts";
import { attempt } from "./toast";

/** A form whose `run` gets the values by name; empty ones are `undefined`. Ctrl+Enter submits it from any field. */
export function Form(props: Parent & { run: (values: Params, form: HTMLFormElement) => unknown; class?: string }) {
  const [state, setState] = useState<{ isBusy?: boolean; error?: Error }>({});
  const element = useRef<HTMLFormElement>(null);
  // The reason is the form's last child, which a long form has out of sight.
  useLayoutEffect(() => {
    if (state.error) element.current?.lastElementChild?.scrollIntoView({ block: "nearest" });
  }, [state.error]);
  async function submit(event: JSX.TargetedSubmitEvent<HTMLFormElement>) {
    event.preventDefault();
    if (state.isBusy) return;
    const form = event.currentTarget;
    const values = [...new FormData(form)].map(([name, value]) => [name, String(value) || undefined]);
    setState({ isBusy: true });
    try {
      await props.run(Object.fromEntries(values), form);
      setState({});
    } catch (error) {
      setState({ error: asError(error) });
    }
  }
  function press(event: JSX.TargetedKeyboardEvent<HTMLFormElement>) {
    if (event.key !== "Enter" || !(event.ctrlKey || event.metaKey)) return;
    event.preventDefault();
    event.currentTarget.requestSubmit();
  }
  return (
    <form ref={element} class={props.class ?? "stack"} aria-busy={state.isBusy} onSubmit={submit} onKeyDown={press}>
      {props.children}
      <Failure error={state.error} />
    </form>
  );
}

export const Submit = ({ children }: Parent) => (
  <button type="submit" class="primary">
    {children}
  </button>
);

type ButtonProps = Parent & {
  onClick: () => unknown;
  shortcut?: string;
  class?: string;
  label?: string;
  disabled?: boolean;
};

export function Button({ onClick, shortcut, label, children, ...rest }: ButtonProps) {
  const [isBusy, setBusy] = useState(false);
  async function click() {
    if (isBusy) return;
    setBusy(true);
    await attempt(onClick);
    setBusy(false);
  }
  return (
    <button type="button" aria-label={label} aria-keyshortcuts={shortcut} aria-busy={isBusy} onClick={click} {...rest}>
      {children}
      {shortcut && (
        <span aria-hidden="true" class="wide-only">
          <kbd>{shortcut}</kbd>
        </span>
      )}
    </button>
  );
}

function Field({ label, children }: { label: string; children: (id: string) => JSX.Element }) {
  const id = useId();
  return (
    <div class="field">
      <label for={id}>{label}</label>
      {children(id)}
    </div>
  );
}

/** Keeps what the user types until the page gives another initial value, as it does on the way back in the history. */
function useValue(initial: string) {
  const [state, setState] = useState({ initial, value: initial });
  if (state.initial !== initial) setState({ initial, value: initial });
  const onInput = (event: { currentTarget: { value: string } }) =>
    setState({ initial, value: event.currentTarget.value });
  return { value: state.value, onInput };
}

interface Control {
  label: string;
  name: string;
  initial?: string;
}

export function Input({ label, initial = "", ...rest }: Control & JSX.InputHTMLAttributes<HTMLInputElement>) {
  const value = useValue(initial);
  return (
    <Field label={label}>{(id) => <input id={id} autocomplete="off" spellcheck={false} {...value} {...rest} />}</Field>
  );
}

export function Textarea({ label, initial = "", ...rest }: Control & JSX.TextareaHTMLAttributes<HTMLTextAreaElement>) {
  const value = useValue(initial);
  return <Field label={label}>{(id) => <textarea id={id} rows={3} {...value} {...rest} />}</Field>;
}

type Options = readonly string[] | Record<string, string>;

export function Select(
  props: Control & {
    options: Options;
    required?: boolean;
    onChange?: (value: string, form: HTMLFormElement | null) => void;
  },
) {
  const options = Array.isArray(props.options)
    ? props.options.map((name) => [name, words(name)])
    : Object.entries(props.options);
  const value = useValue(props.initial ?? options[0]?.[0] ?? "");
  return (
    <Field label={props.label}>
      {(id) => (
        <select
          id={id}
          name={props.name}
          required={props.required}
          {...value}
          onChange={({ currentTarget }) => props.onChange?.(currentTarget.value, currentTarget.form)}
        >
          {options.map(([name, label]) => (
            <option key={name} value={name}>
              {label}
            </option>
          ))}
        </select>
      )}
    </Field>
  );
}

/** A choice that submits its form at once. */
export const Filter = (props: Control & { options: Options }) => (
  <Select {...props} onChange={(_, form) => form?.requestSubmit()} />
);

export const Check = (props: {
  label: string;
  isBare?: boolean;
  checked: boolean;
  onChange: (checked: boolean) => void;
}) => (
  <label class="check">
    <input type="checkbox" checked={props.checked} onChange={(event) => props.onChange(event.currentTarget.checked)} />
    <span class={props.isBare ? "spoken" : ""}>{props.label}</span>
  </label>
);

/** A checkbox of a form. Its value is `on` or `undefined`. */
export const Tick = ({ label, name, initial }: { label: string; name: string; initial?: boolean }) => (
  <label class="check">
    <input type="checkbox" name={name} defaultChecked={initial} />
    <span>{label}</span>
  </label>
);

/** Narrows a value of a form or URL to one of some words. */
export const oneOf = <T extends string>(options: readonly T[], value?: string) =>
  options.find((option) => option === value);
