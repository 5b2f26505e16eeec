// Keyboard shortcuts. They are suspended while somebody types or a dialog is open.

import { useLayoutEffect, useRef } from "preact/hooks";
import { Store } from "./store";

export interface Shortcut {
  /** One key, or `g` and a key with a space between them. */
  key: string;
  label: string;
  run: () => void;
}

/** Whether shortcuts work. Speech input and some screen readers need them off. */
export const keysEnabled = new Store(localStorage.getItem("keys") !== "false");
keysEnabled.listeners.add((enabled) => localStorage.setItem("keys", String(enabled)));

const active = new Set<{ current: Shortcut[] }>();
let prefix = "";

export const shortcuts = () => [...active].flatMap((some) => some.current);

addEventListener("keydown", (event) => {
  if (!keysEnabled.value || event.ctrlKey || event.metaKey || event.altKey) return;
  if (document.querySelector("dialog[open]")) return;
  // A field of a dialog that has just closed keeps the focus until the next frame.
  const fields = ":is(input:not([type=checkbox]), textarea, select):not(dialog *)";
  if (event.target instanceof HTMLElement && event.target.matches(fields)) {
    if (event.key === "Escape") event.target.blur();
    return;
  }
  const shortcut = shortcuts().find(({ key }) => key === prefix + event.key);
  prefix = event.key === "g" ? "g " : "";
  if (shortcut) event.preventDefault();
  shortcut?.run();
});

export function useKeys(list: Shortcut[]) {
  const latest = useRef(list);
  latest.current = list;
  useLayoutEffect(() => {
    active.add(latest);
    return () => active.delete(latest);
  }, []);
}

/** Moves the focus among the elements with `data-row`, so that screen readers follow. */
export function focusRow(step: 1 | -1) {
  const rows = [...document.querySelectorAll<HTMLElement>("[data-row]")];
  // A row that a live update moves loses the focus, but stays the current one.
  const current = document.querySelector("tr[aria-current=true]") ?? document.activeElement;
  const at = rows.findLastIndex((row) => row.closest("tr, details, article")?.contains(current));
  (at < 0 ? rows.find((row) => row.getBoundingClientRect().top >= 0) : rows[at + step])?.focus();
}
