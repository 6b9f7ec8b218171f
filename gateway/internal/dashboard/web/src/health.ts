// Derives the verdict, the problems and their next steps from an overview.
import { shortID } from "./format";
import type { ClusterNode, Overview, VolumeSummary } from "./types";

export type Tone = "ok" | "warning" | "critical" | "neutral";

export interface Problem {
  tone: Tone;
  title: string;
  next: string;
  detail?: string;
  command: string;
  volumes: string[];
}

interface Rule extends Pick<Problem, "tone" | "title" | "next"> {
  applies: (v: VolumeSummary) => unknown;
  detail?: "reason" | "bucket_damage" | "last_object_error";
  command: string; // NAME stands for the first affected volume
}

export const lagging = (v: VolumeSummary) => v.rpo_seconds > 300;
export const filling = (v: VolumeSummary) => (v.full_in_seconds ?? Infinity) < 1800;
const served = (v: VolumeSummary) => v.state === "available" || v.state === "degraded";

const unknown: Rule = {
  tone: "critical",
  title: "State unknown",
  applies: (v) => v.stale,
  command: "cluster list",
  next: "The owner is not reporting. An in-sync replica takes over within seconds if the cluster has quorum; otherwise start the owner.",
};

const notServed: Rule = {
  tone: "critical",
  title: "Not served",
  applies: (v) =>
    !served(v) && v.state !== "locked" && !["opening", "importing", "deleting"].includes(v.state),
  detail: "reason",
  command: "events NAME",
  next: "Find the cause in the events. Repair a failed disk and restart the node. A fenced volume is now owned by another site.",
};

const bucketDown: Rule = {
  tone: "warning",
  title: "Bucket unreachable",
  applies: (v) => v.bucket_down_since,
  detail: "last_object_error",
  command: "doctor",
  next: "Check the object store, network and credentials. Keep the data directories: they hold the only copies of new writes. Uploads resume by themselves.",
};

// Most severe first.
const rules: Rule[] = [
  unknown,
  notServed,
  {
    tone: "critical",
    title: "Locked",
    applies: (v) => v.state === "locked",
    detail: "reason",
    command: "key status",
    next: "Uploads and uncached reads wait for the master key. Add it on the owner and reload.",
  },
  {
    tone: "critical",
    title: "Bucket damaged",
    applies: (v) => v.bucket_damage,
    detail: "bucket_damage",
    command: "volume verify NAME",
    next: "List the missing or corrupt objects, and restore them from a copy of the bucket.",
  },
  {
    tone: "critical",
    title: "Contract not met",
    applies: (v) => served(v) && !v.contract_met,
    detail: "reason",
    command: "volume show NAME",
    next: "Writes wait, fail or are less durable, as the policy says. Bring back the node, disk or bucket that the policy needs, or change the policy.",
  },
  bucketDown,
  {
    tone: "warning",
    title: "Uploads failing",
    applies: (v) => v.destage_failing_since && !v.bucket_down_since,
    detail: "last_object_error",
    command: "doctor",
    next: "Check the bucket's permissions and quota. Uploads are retried automatically.",
  },
  {
    tone: "warning",
    title: "Snapshot damaged",
    applies: (v) => v.damaged_snapshots,
    command: "volume verify NAME",
    next: "Restore the snapshot's objects from a copy of the bucket, or delete the snapshot.",
  },
  {
    tone: "warning",
    title: "Writes throttled",
    applies: (v) => v.writers_slowed,
    command: "volume show NAME",
    next: "The dirty budget is nearly full. Raise it, reduce the write load, or lift the destage limit.",
  },
  {
    tone: "warning",
    title: "Cache filling",
    applies: (v) => filling(v) && !v.writers_slowed,
    command: "volume show NAME",
    next: "At this rate writes will block within 30 minutes. Raise the dirty budget or reduce the write load.",
  },
  {
    tone: "warning",
    title: "Uploads behind",
    applies: (v) => lagging(v) && !v.bucket_down_since,
    command: "status",
    next: "The bucket is over 5 minutes behind. Check the destage limit and the bandwidth to the object store.",
  },
  {
    tone: "warning",
    title: "Replica out of sync",
    applies: (v) => v.replicas_in_sync < v.replicas,
    command: "volume show NAME",
    next: "Do not stop another node. A replica catches up by itself while its node is running.",
  },
  {
    tone: "warning",
    title: "Opening",
    applies: (v) => v.state === "opening",
    detail: "reason",
    command: "events NAME",
    next: "The volume is served once its maps are loaded. If this lasts, check the bucket.",
  },
  {
    tone: "warning",
    title: "Importing",
    applies: (v) => v.state === "importing",
    detail: "reason",
    command: "operations",
    next: "The volume can be mapped once its image is in the bucket. If the receiving node is lost, delete the volume.",
  },
  {
    tone: "warning",
    title: "Deleting",
    applies: (v) => v.state === "deleting",
    detail: "reason",
    command: "volume show NAME",
    next: "The deletion finishes by itself. If this lasts, check the bucket.",
  },
];

const matches = (rule: Rule, v: VolumeSummary) => (v.stale ? rule === unknown : rule.applies(v));

/** A volume's worst problem. A lower rank is more severe. */
export function volumeStatus(v: VolumeSummary): { tone: Tone; title: string; rank: number } {
  const rule = rules.find((r) => matches(r, v));
  return rule ? { ...rule, rank: rules.indexOf(rule) } : { tone: "ok", title: "Healthy", rank: rules.length };
}

export const noQuorum = (o: Overview) => o.health === "cut off";

/** One problem per cause, however many volumes it affects. */
export function volumeProblems(o: Overview, volumes = o.volumes): Problem[] {
  return rules.flatMap((rule) => {
    const affected = volumes.filter((v) => matches(rule, v));
    if (!affected[0]) return [];
    return {
      ...rule,
      detail: affected.map((v) => rule.detail && v[rule.detail]).find(Boolean),
      command: rule.command.replace("NAME", affected[0].name),
      volumes: affected.map((v) => v.name),
      ...(noQuorum(o) &&
        (rule === unknown || rule === notServed) && {
          next: "Start the other nodes. Volumes are not served without quorum.",
          command: "cluster list",
        }),
    };
  });
}

// Without quorum no node holds a lease, so a node that answers counts as up.
export const nodeUp = (o: Overview, n: ClusterNode) =>
  n.reachable &&
  (!o.member || (noQuorum(o) && n.status?.cluster === o.health) || (n.alive && !n.status?.cluster));

// A volume that has lost writes is available again at once, so only its event shows the loss.
function recentLoss(o: Overview): Problem[] {
  const events = o.events.filter(
    (e) => e.type === "writes_lost" && Date.parse(o.time) - Date.parse(e.time) < 3_600_000,
  );
  if (!events.length) return [];
  return [
    {
      tone: "critical",
      title: "Writes lost in the last hour",
      detail: events.at(-1)?.text,
      command: "cluster events",
      volumes: [...new Set(events.flatMap((e) => e.volume ?? []))],
      next: "Check the file systems on these volumes as after a power cut, and consider a stronger policy.",
    },
  ];
}

function configurationProblems(o: Overview): Problem[] {
  const found: Problem[] = o.nodes
    .filter((n) => n.status?.key_missing)
    .map((n) => ({
      tone: "warning",
      title: `Node ${shortID(n.id)} lacks a master key`,
      command: "key status",
      volumes: n.status?.key_missing ?? [],
      next: "Add the key on that node and reload, before any restart or failover.",
    }));
  if (o.nodes.some((n) => n.self && n.status?.upgrade_pending))
    found.push({
      tone: "warning",
      title: "Upgrade not finalized",
      command: "upgrade status",
      volumes: [],
      next: "Features that need a new format are waiting. Finalize once all nodes are upgraded and you need no downgrade.",
    });
  return found;
}

export function problems(o: Overview): Problem[] {
  const found: Problem[] = [];
  if (o.health && o.health !== "working") {
    const peers = o.nodes.map((n) => n.status?.peers_unreachable).find(Boolean);
    found.push({
      tone: "critical",
      title: noQuorum(o) ? "No quorum" : `Cluster membership: ${o.health}`,
      detail: peers && `Unreachable peers: ${peers}`,
      command: "cluster list",
      volumes: [],
      next: "Start the other nodes until a majority is up, and check the network between them. Compare with the dashboard of another node.",
    });
  }
  if (o.incomplete) return found;
  for (const n of o.nodes.filter((n) => !nodeUp(o, n))) {
    found.push({
      tone: "warning",
      title: `Node ${shortID(n.id)} is ${n.reachable ? "not serving" : "unreachable"}`,
      detail: n.error ?? n.status?.cluster,
      command: "cluster list",
      volumes: [],
      next: noQuorum(o)
        ? `Start the node at ${n.address}, or repair the network to it.`
        : `Check the service, disks and network at ${n.address}. If the machine is lost, remove it from the cluster.`,
    });
  }
  found.push(...recentLoss(o), ...volumeProblems(o), ...configurationProblems(o));
  const bucketError = o.nodes.map((n) => n.status?.bucket.error).find(Boolean);
  const outage = found.find((p) => p.title === bucketDown.title);
  if (outage) outage.detail ??= bucketError;
  else if (bucketError) found.push({ ...bucketDown, detail: bucketError, volumes: [] });
  return found.sort((a, b) => Number(b.tone === "critical") - Number(a.tone === "critical"));
}

export function verdict(found: Problem[], stale: boolean): { tone: Tone; title: string } {
  if (stale) return { tone: "neutral", title: "Current state unknown" };
  if (found.some((p) => p.tone === "critical"))
    return { tone: "critical", title: "Data or availability is at risk" };
  return found.length
    ? { tone: "warning", title: "Attention needed" }
    : { tone: "ok", title: "All contracts are met" };
}
