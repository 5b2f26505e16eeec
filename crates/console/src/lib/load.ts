// Loading for components: one request at a time, and never a response to inputs that have changed since.

import { useCallback, useLayoutEffect, useRef, useState } from "preact/hooks";

/** The interval at which a hidden tab looks whether it is visible again. It sends no requests meanwhile. */
const HIDDEN_MS = 300;

export interface Load<T> {
  /** The last response. It stays while it is loaded again, and if that fails. */
  data?: T;
  error?: Error;
  reload: () => void;
}

/** Calls `load` when `inputs` change, and `everyMs` after each response. A function for it must be a constant. */
export function useLoad<T>(
  load: (signal: AbortSignal) => Promise<T>,
  inputs: unknown[],
  everyMs?: number | ((data?: T) => number),
): Load<T> {
  const key = JSON.stringify(inputs);
  const [state, setState] = useState<{ key: string; data?: T; error?: Error }>({ key });
  const again = useRef(() => {});
  const latest = useRef(load);
  latest.current = load;

  useLayoutEffect(() => {
    const abort = new AbortController();
    let data: T | undefined;
    let timer = 0;
    let requests = 0;

    async function run() {
      if (++requests > 1 || abort.signal.aborted) return;
      clearTimeout(timer);
      let error: Error | undefined;
      try {
        data = await latest.current(abort.signal);
      } catch (thrown) {
        error = asError(thrown);
      }
      if (abort.signal.aborted) return;
      setState({ key, data, error });
      const isOutdated = requests > 1;
      requests = 0;
      if (isOutdated) run();
      else if (everyMs) schedule(typeof everyMs === "number" ? everyMs : everyMs(data));
    }

    function schedule(afterMs: number) {
      timer = window.setTimeout(() => (document.hidden ? schedule(HIDDEN_MS) : run()), afterMs);
    }

    again.current = run;
    run();
    return () => {
      abort.abort();
      clearTimeout(timer);
    };
  }, [key, everyMs]);

  const reload = useCallback(() => again.current(), []);
  return state.key === key ? { ...state, reload } : { reload };
}

export const asError = (thrown: unknown) => (thrown instanceof Error ? thrown : new Error(String(thrown)));
