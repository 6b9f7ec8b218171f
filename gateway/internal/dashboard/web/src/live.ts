// Hooks that keep data current, and say when it is not.
import { useEffect, useState } from "preact/hooks";
import { messageOf, parseReply, read, readTimeoutMs } from "./api";
import { applyUpdate } from "./fleet";
import type { ReadRoute, Reply, WithParams } from "./routes";
import type { Overview, OverviewUpdate } from "./types";

/** Data together with an error is stale. Neither means loading. */
export interface Live<T> {
  data?: T;
  error?: string;
}

const staleAfterMs = 10_000;
const reconnectMs = 2_000;
const pollBytesPerMs = 50; // before compression

/**
 * Polls a route while the tab is visible, and reloads it after every change that this tab makes.
 * Long lists are polled less often. With an interval of Infinity, a reply may take any time.
 */
export function usePoll<R extends ReadRoute>(
  route: R,
  ...[params, intervalMs = 5_000]: WithParams<R, [intervalMs?: number]>
): Live<Reply<R>> {
  const key = JSON.stringify([route, params]);
  const [state, setState] = useState<Live<Reply<R>> & { key: string }>({ key });
  useEffect(() => {
    let timer = 0;
    let latest = 0;
    const polled = intervalMs < Infinity;
    async function load() {
      clearTimeout(timer);
      const request = ++latest;
      const signal = polled ? AbortSignal.timeout(readTimeoutMs) : null;
      let size = 0;
      const result = await read(route, params, signal)
        .then(async (response) => {
          const text = await response.text();
          size = text.length;
          return { data: parseReply<R>(text) };
        })
        .catch((e) => ({ error: messageOf(e) }));
      if (request !== latest) return;
      setState((old) => ({ key, data: old.key === key ? old.data : undefined, ...result }));
      if (polled) timer = window.setTimeout(refresh, Math.max(intervalMs, size / pollBytesPerMs));
    }
    const refresh = () => polled && !document.hidden && load();
    void load();
    addEventListener("changed", load);
    document.addEventListener("visibilitychange", refresh);
    return () => {
      latest++;
      clearTimeout(timer);
      removeEventListener("changed", load);
      document.removeEventListener("visibilitychange", refresh);
    };
  }, [key, intervalMs]);
  return state.key === key ? state : {};
}

// Reads the event stream until it ends or stalls. EventSource cannot send the session header.
async function follow(connection: AbortController, show: (o: Overview) => void) {
  const arm = () => setTimeout(() => connection.abort(), staleAfterMs);
  let watchdog = arm();
  const { body } = await read("GET /v1/overview/stream", {}, connection.signal);
  const reader = body?.getReader();
  const decoder = new TextDecoder();
  let overview: Overview | undefined;
  let partial = "";
  for (let chunk; (chunk = (await reader?.read())?.value);) {
    const lines = (partial + decoder.decode(chunk, { stream: true })).split("\n");
    partial = lines.pop() ?? "";
    for (const line of lines.filter((l) => l.startsWith("data:"))) {
      overview = applyUpdate(overview, JSON.parse(line.slice("data:".length)) as OverviewUpdate);
      show(overview);
      clearTimeout(watchdog);
      watchdog = arm();
    }
  }
}

/** Follows the overview. Hidden tabs disconnect: a browser allows only six connections per host. */
export function useOverview(): Live<Overview> {
  const [state, setState] = useState<Live<Overview>>({});
  useEffect(() => {
    let current: AbortController | undefined;
    let timer = 0;
    function disconnect() {
      clearTimeout(timer);
      current?.abort();
      current = undefined;
    }
    async function connect() {
      disconnect();
      if (!document.hidden) {
        const connection = (current = new AbortController());
        // Staleness must not depend on a pending read ever returning.
        await new Promise((ended) => {
          connection.signal.onabort = ended;
          follow(connection, (data) => setState({ data })).then(ended, ended);
        });
        if (connection !== current) return;
        timer = window.setTimeout(connect, reconnectMs);
      }
      setState((old) => ({ ...old, error: "no connection to this node" }));
    }
    void connect();
    document.addEventListener("visibilitychange", connect);
    return () => {
      disconnect();
      document.removeEventListener("visibilitychange", connect);
    };
  }, []);
  return state;
}
