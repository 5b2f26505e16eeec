// The outcome of the last action. A success disappears by itself; a failure stays until it is dismissed.

import { isProblem } from "../api/client";
import { token } from "../api/token";
import { asError } from "../lib/load";
import { Store, useStore } from "../lib/store";

const SHOWN_MS = 4000;

const shown = new Store<{ text: string; hasFailed: boolean } | null>(null);
token.listeners.add(() => shown.set(null));

export function toast(text: string) {
  const message = { text, hasFailed: false };
  shown.set(message);
  setTimeout(() => shown.value === message && shown.set(null), SHOWN_MS);
}

/** For `catch`: a change that has become a proposal has not failed. */
export function orProposed(error: unknown) {
  if (!isProblem(error, "approval-required")) throw error;
  toast(asError(error).message);
  // The proposal is listed at the top of the page.
  scrollTo(0, 0);
}

/** Runs an action, and shows why it failed if it does. */
export async function attempt(action: () => unknown) {
  try {
    await action();
  } catch (error) {
    if (isProblem(error, "approval-required")) orProposed(error);
    else shown.set({ text: asError(error).message, hasFailed: true });
  }
}

/** Runs an action on each item. A failure does not stop the others; they are reported together. */
export async function forEach<T>(items: T[], action: (item: T) => Promise<unknown>) {
  const failures: string[] = [];
  for (const item of items) await action(item).catch((error) => failures.push(asError(error).message));
  const share = items.length > 1 ? `${failures.length} of ${items.length} failed: ` : "";
  if (failures.length) throw new Error(share + [...new Set(failures)].join("; "));
}

export function Toasts() {
  const message = useStore(shown);
  return (
    <div class="toast" role="status">
      {message && (
        <p class={`notice row ${message.hasFailed ? "bad" : "good"}`}>
          {message.text}
          {message.hasFailed && (
            <button type="button" onClick={() => shown.set(null)}>
              Dismiss
            </button>
          )}
        </p>
      )}
    </div>
  );
}
