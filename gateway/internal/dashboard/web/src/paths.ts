// How the paths of hosts are worded. The gateway decides which paths exist.
import { count } from "./format";
import type { Host, Overview, VolumeBase } from "./types";
import type { Tone } from "./ui";

const listedHosts = 3;

/** A phrase of bounded length, such as "hosts db1, db2". */
export function hostNames(hosts: string[]): string {
  const listed = hosts.slice(0, listedHosts).join(", ");
  if (hosts.length > listedHosts) return `${count(hosts.length, "host")} (${listed}, …)`;
  return `${hosts.length === 1 ? "host" : "hosts"} ${listed}`;
}

export const transportNames = { iser: "iSER", tcp: "TCP" };

/** The transport that a host is meant to use. Without a stated one, iSER counts if any path has it. */
export function transportOf(h: Host): keyof typeof transportNames | undefined {
  const known = h.transport ? [h.transport] : (h.paths ?? []).flatMap((p) => p.transport ?? []);
  if (!known.length) return undefined;
  return known.every((transport) => transport === "tcp") ? "tcp" : "iser";
}

/** A host is green only with a path through every server, on the right transport. */
export function connection(h: Host): { tone: Tone; title: string; detail?: string } {
  if (!h.sessions) return { tone: "neutral", title: "Not connected" };
  const paths = h.paths ?? [];
  if (!paths.length) return { tone: "neutral", title: `No disks, ${count(h.sessions, "session")}` };
  const at = (state: string) => paths.filter((p) => p.state === state).map((p) => p.node_name);
  const [up, missing, down] = [at("up"), at("missing"), at("node down")];
  const wrong = paths.filter((p) => p.wrong_transport).map((p) => p.node_name);
  if (up.length === paths.length && !wrong.length)
    return { tone: "ok", title: `Connected, ${count(up.length, "path")}` };
  const mismatch = transportOf(h) === "tcp" ? "iSER instead of TCP" : "TCP instead of iSER";
  const notes = [
    wrong.length && `${mismatch} with ${wrong.join(", ")}`,
    missing.length && `No session with ${missing.join(", ")}`,
    down.length && `${down.join(", ")} down`,
  ];
  return {
    tone: missing.length || wrong.length ? "warning" : "info",
    title: `${up.length} of ${count(paths.length, "path")}`,
    detail: notes.filter(Boolean).join("; "),
  };
}

/** The hosts that lose a volume in a failure that its data survives. */
export function hostsAtRisk(o: Overview, v: VolumeBase): string[] {
  const failures = o.volumes.find((s) => s.uuid === v.uuid)?.survives?.node_failures ?? 0;
  const atRisk = (o.survives?.hosts_at_risk ?? []).filter(
    (h) => (h.nodes?.length ?? 0) <= failures && v.mappings.some((m) => m.target === h.target),
  );
  return [...new Set(atRisk.map((h) => h.host))];
}
