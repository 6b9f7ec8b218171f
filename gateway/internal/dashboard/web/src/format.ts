const round = (n: number) => String(n >= 100 ? Math.round(n) : Number(n.toPrecision(3)));

export function bytes(n: number): string {
  const power = Math.floor(Math.log2(Math.max(n, 1)) / 10);
  return `${round(n / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"][power]}`;
}

/** A size that bytes would round also gets its exact number of MiB. */
export function exactBytes(n: number): string {
  const inUnits = n / 1024 ** Math.floor(Math.log2(n) / 10);
  return Number(round(inUnits)) === inUnits ? bytes(n) : `${bytes(n)} (${number(n / 2 ** 20)} MiB)`;
}

export function duration(seconds: number): string {
  if (seconds <= 0) return "0 s";
  if (seconds < 0.001) return `${round(seconds * 1e6)} µs`;
  if (seconds < 1) return `${round(seconds * 1e3)} ms`;
  if (seconds < 120) return `${Number(seconds.toFixed(seconds < 10 ? 1 : 0))} s`;
  if (seconds < 7200) return `${Math.round(seconds / 60)} min`;
  if (seconds < 172800) return `${Math.round(seconds / 3600)} h`;
  return `${Math.round(seconds / 86400)} days`;
}

export const number = (n: number) => n.toLocaleString("en");
export const compact = (n: number) =>
  n >= 1000 ? `${round(n / 1000)}k` : n < 10 ? String(Number(n.toFixed(1))) : String(Math.round(n));
export const percent = (ratio: number) => `${Math.round(ratio * 100)}%`;
/** Rounds down, because the last misses decide the latency. */
export const hitPercent = (ratio: number) => `${Math.floor(ratio * 1000 + 1e-6) / 10}%`;
export const count = (n: number, noun: string) => `${number(n)} ${noun}${n === 1 ? "" : "s"}`;
export const entries = (n: number) => `${number(n)} ${n === 1 ? "entry" : "entries"}`;
/** Follows a count of volumes, which leaves the trash out. */
export const andTrash = (n: number) => (n ? ` (and ${entries(n)} in the trash)` : "");
export const shortID = (id?: string) => id?.slice(0, 8) || "–";
export const sentence = (text: string) => text.charAt(0).toUpperCase() + text.slice(1);
export const readableURLs = (text: string) => text.replace(/%3A|%2F/g, decodeURIComponent);
export const words = (name: string) => sentence(name.replaceAll("_", " "));
/** The titles of event types whose codes do not read as plain words. */
const eventTitles: Record<string, string> = {
  budget_fills: "Writes will soon wait",
  contract_degraded: "Durability lowered",
  contract_met: "Durability met",
  contract_unmet: "Durability not met",
};
export const eventTitle = (type: string) => eventTitles[type] ?? words(type);
export const clock = (time: string | number) => new Date(time).toTimeString().slice(0, 8);

/** Names each bucket without the options of its URL, unless only those tell two of the urls apart. */
export function bucketNames(urls: string[]) {
  const short = (url: string) => url.replace(/\?.*/, "");
  return (url: string) =>
    urls.some((other) => other !== url && short(other) === short(url)) ? readableURLs(url) : short(url);
}

const day = new Intl.DateTimeFormat("en", { month: "short", day: "numeric" });
export const date = (time: string) => new Date(time).toLocaleDateString("en", { dateStyle: "medium" });

export function timestamp(time: string): string {
  const thisYear = new Date(time).getFullYear() === new Date().getFullYear();
  return `${thisYear ? day.format(new Date(time)) : date(time)}, ${clock(time)}`;
}
