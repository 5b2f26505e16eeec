// One modal dialog at a time. The browser keeps the focus in it, and gives it back afterwards.

import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import { token } from "../api/token";
import type { Params } from "../lib/route";
import { Store, useStore } from "../lib/store";
import { Button, Form, Submit } from "./form";
import { orProposed } from "./toast";

interface Dialog {
  title: string;
  content: ComponentChildren;
  /** The label of the button that calls `run`. The dialog stays open if that fails, but not for a proposal. */
  submit?: string;
  /** `signal` aborts when the dialog closes. */
  run?: (values: Params, signal: AbortSignal) => Promise<unknown>;
}

const shown = new Store<(Dialog & { id: number }) | null>(null);
let lastId = 0;
token.listeners.add((value) => value || shown.set(null));

export const showDialog = (dialog: Dialog) => shown.set({ ...dialog, id: ++lastId });

export function Dialogs() {
  const dialog = useStore(shown);
  return dialog && <Modal key={dialog.id} dialog={dialog} />;
}

function Modal({ dialog }: { dialog: Dialog }) {
  const element = useRef<HTMLDialogElement>(null);
  const close = () => element.current?.close();
  const abort = useRef(new AbortController()).current;
  useLayoutEffect(() => {
    element.current?.showModal();
    return () => abort.abort();
  }, [abort]);
  return (
    <dialog ref={element} aria-label={dialog.title} onClose={() => shown.value === dialog && shown.set(null)}>
      <Form run={(values) => dialog.run?.(values, abort.signal).catch(orProposed).then(close)}>
        <h2>{dialog.title}</h2>
        {dialog.content}
        <div class="row">
          {dialog.submit && <Submit>{dialog.submit}</Submit>}
          <Button onClick={close}>{dialog.submit ? "Cancel" : "Done"}</Button>
        </div>
      </Form>
    </dialog>
  );
}
