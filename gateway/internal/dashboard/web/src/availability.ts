// Whether hosts can use a volume, apart from the problems of the nodes that hold it.
import { bytes, sentence } from "./format";
import type { VolumeSummary } from "./types";

const states: Record<string, string> = {
  available: "Online",
  opening: "Starting",
  standby: "Offline",
  closed: "Offline",
};

export const isOnline = (v: VolumeSummary) => !v.stale && v.state === "available";
/** Whether a host's commands are stalled, or cannot reach the volume. */
export const isFrozen = (v: VolumeSummary) =>
  ["volume_stalled", "host_cut_off"].includes(v.health?.code ?? "");
const fullCopies = 3;

/** A new volume may lack a replica for a while before the problem too_few_copies says so. */
function wantedCopies(v: VolumeSummary) {
  const needsQuorum = v.replicas > 0 && [v.policy.ack, v.policy.flush].includes("quorum");
  return needsQuorum && v.health?.code !== "too_few_copies" ? Math.max(v.replicas, fullCopies) : v.replicas;
}

export const lacksCopies = (v: VolumeSummary) => v.replicas_in_sync < wantedCopies(v);

export interface Availability {
  title: string;
  severity: string;
  /** The volume's worst problem, unless the title already says what it means for the volume. */
  problem?: string;
}

export function availability(v: VolumeSummary): Availability {
  const { severity = "ok", code, title } = v.health ?? {};
  const problem = code && title;
  if (v.trashed) return { title: "In the trash", severity: code ? severity : "", problem };
  if (v.stale) return { title: "Not reporting", severity: code ? severity : "", problem };
  if (v.state === "importing") {
    const uploaded = `${bytes(v.object_bytes)} uploaded`;
    if (code === "import_interrupted") return { title: "Import interrupted", severity, problem: uploaded };
    return { title: `Importing, ${uploaded}`, severity: code ? severity : "", problem };
  }
  if (isFrozen(v) && title) return { title, severity };
  const state = states[v.state] ?? sentence(v.state);
  const served = isOnline(v) || v.state === "degraded";
  const short = served && lacksCopies(v);
  const text = short ? `${state}, ${v.replicas_in_sync} of ${wantedCopies(v)} copies` : state;
  if (!isOnline(v)) return { title: text, severity: code ? severity : "", problem };
  if (!code) return { title: text, severity: short ? "notice" : "ok" };
  // A node's failure is critical while any volume waits for it, but this one does not.
  if (code === "node_down" || (code === "too_few_copies" && short))
    return { title: text, severity: severity === "critical" ? "warning" : severity };
  return { title: text, severity, problem };
}
