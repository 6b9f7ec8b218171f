// Orders and groups the background jobs, of which a large site has thousands.
import { readableURLs } from "./format";
import type { Job } from "./types";

/** One row: a job, or several of the same name and condition. */
export type JobGroup = [Job, ...Job[]];

const unhealthyStates = ["failing", "retrying", "waiting"];

/** Up to this many unhealthy jobs of one name and state each keep their own row. */
const listedFailures = 5;

export const isHealthy = (job: Job) => !unhealthyStates.includes(job.state);

// Idle and running rank alike, so that rows do not move with each run.
const rank = (job: Job) => (isHealthy(job) ? unhealthyStates.length : unhealthyStates.indexOf(job.state));

export function subjectOf(job: Job): { kind: string; name: string } {
  if (job.volume_uuid) return { kind: "volume", name: job.volume ?? job.volume_uuid };
  if (job.mirror) return { kind: "mirror", name: job.mirror };
  if (job.bucket) return { kind: "bucket", name: readableURLs(job.bucket) };
  if (job.schedule) return { kind: "schedule", name: job.schedule };
  return { kind: "node", name: "" };
}

const { compare } = new Intl.Collator("en", { numeric: true });

/** Returns the jobs from the worst state to the best, and then by name and subject. */
export const sortJobs = (jobs: Job[]) =>
  jobs.toSorted(
    (a, b) => rank(a) - rank(b) || compare(a.name, b.name) || compare(subjectOf(a).name, subjectOf(b).name),
  );

/** Groups the jobs, keeping their order. */
export function groupJobs(jobs: Job[]): JobGroup[] {
  const groups = new Map<string, JobGroup>();
  for (const job of jobs) {
    const key = `${rank(job)} ${job.name} ${subjectOf(job).kind}`;
    const group = groups.get(key);
    if (group) group.push(job);
    else groups.set(key, [job]);
  }
  return [...groups.values()].flatMap((group) =>
    isHealthy(group[0]) || group.length > listedFailures ? [group] : group.map((job): JobGroup => [job]),
  );
}

/** Returns the earliest of the times that are set. */
export const oldest = (jobs: Job[], field: "last_success" | "failing_since") =>
  jobs.flatMap((job) => job[field] ?? []).toSorted((a, b) => Date.parse(a) - Date.parse(b))[0];
