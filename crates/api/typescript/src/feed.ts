// The loop of a follower: it asks for changes, and leaves out those that come again.

import type { Answer } from "./request.js";

/** The time that a node waits for changes. */
export const WAIT_SECONDS = 10;
/** The limits of a follower's request. */
export const FOLLOW = { timeoutMs: 60_000, attemptMs: 15_000 };
/** The number of changes that are recognised if they come again. */
const KNOWN_MAX = 10_000;

export const positionOf = ({ headers }: Answer) => headers.get("holdfast-session") ?? "";

/** Yields each change with a position from which none after it is missed. */
export function follow<Change extends { id: string }>(
  start: string | Promise<string>,
  request: (headers: Record<string, string>) => Promise<Answer<{ changes: Change[] }>>,
  onPosition?: (position: string) => unknown,
): AsyncGenerator<Change & { position: string }, never> {
  // The loop gets the error, if it ever begins.
  Promise.resolve(start).catch(() => {});
  return (async function* () {
    const known = new Set<string>();
    for (let at = await start; ; ) {
      await onPosition?.(at);
      const answer = await request({ "holdfast-session": at });
      const { changes } = answer.body;
      for (const change of changes) {
        if (known.has(change.id)) continue;
        known.add(change.id);
        if (known.size > KNOWN_MAX) known.delete(known.values().next().value ?? "");
        yield { ...change, position: change === changes.at(-1) ? positionOf(answer) : at };
      }
      at = positionOf(answer);
    }
  })();
}
