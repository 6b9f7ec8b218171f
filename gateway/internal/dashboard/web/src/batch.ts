// Runs one job for many volumes.
import { messageOf } from "./api";

export interface Outcome<T> {
  item: T;
  state: "failed" | "running" | "skipped" | "waiting" | "done";
  text?: string;
}

/** A job's result is its text. It reports a failure by throwing. */
export type Job<T> = (item: T) => Promise<unknown>;

// A browser allows six connections per host, and the page needs two of them.
const parallel = 4;

/** Goes on after a failure. Once stop is aborted, it starts no more jobs. */
export async function runBatch<T>(
  items: T[],
  job: Job<T>,
  stop: AbortSignal,
  progress: (outcomes: Outcome<T>[]) => void,
): Promise<Outcome<T>[]> {
  const outcomes = items.map((item): Outcome<T> => ({ item, state: "waiting" }));
  const queue = outcomes.values();
  async function work() {
    for (const outcome of queue) {
      outcome.state = stop.aborted ? "skipped" : "running";
      if (stop.aborted) continue;
      progress(outcomes);
      try {
        const result = await job(outcome.item);
        Object.assign(outcome, { state: "done", text: typeof result === "string" ? result : undefined });
      } catch (error) {
        Object.assign(outcome, { state: "failed", text: messageOf(error) });
      }
    }
    progress(outcomes);
  }
  await Promise.all(Array.from({ length: parallel }, work));
  return outcomes;
}
