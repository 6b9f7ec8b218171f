// The background jobs of all nodes.
import { useMemo, useState } from "preact/hooks";
import { url } from "../api";
import { groupJobs, isHealthy, oldest, sortJobs, subjectOf, type JobGroup } from "../background";
import { nodeName } from "../fleet";
import { andTrash, count, duration, sentence, timestamp, words } from "../format";
import { usePoll } from "../live";
import type { Job, Overview } from "../types";
import {
  Card,
  contains,
  Empty,
  Fold,
  Heading,
  Incomplete,
  Loaded,
  NodeName,
  Search,
  Status,
  Table,
  VolumeLink,
  type Tone,
} from "../ui";

const tones: Record<string, Tone> = { failing: "critical", retrying: "warning", waiting: "info" };

const distinct = (jobs: Job[], of: (job: Job) => unknown) => new Set(jobs.map(of)).size;

function subject(jobs: JobGroup) {
  const { kind, name } = subjectOf(jobs[0]);
  const subjects = distinct(jobs, (job) => subjectOf(job).name);
  const trashed = new Set(jobs.filter((job) => job.trashed).map((job) => job.volume_uuid)).size;
  if (subjects > 1) return count(subjects - trashed, kind) + andTrash(trashed);
  if (jobs[0].volume) return <VolumeLink name={jobs[0].volume} />;
  return `${sentence(kind)} ${name}`;
}

function node(jobs: JobGroup) {
  const nodes = distinct(jobs, (job) => job.node);
  return nodes > 1 ? count(nodes, "node") : <NodeName id={jobs[0].node} />;
}

function state(jobs: JobGroup) {
  const { state } = jobs.find((job) => job.state === "running") ?? jobs[0];
  return <Status tone={tones[state] ?? "ok"} title={words(state)} />;
}

function period(jobs: JobGroup) {
  if (distinct(jobs, (job) => job.period_seconds) > 1) return "Varies";
  return jobs[0].period_seconds ? duration(jobs[0].period_seconds) : "On demand";
}

const time = (value: string | undefined, otherwise: string) =>
  value ? <time>{timestamp(value)}</time> : otherwise;

function description(jobs: JobGroup) {
  const error = jobs.find((job) => job.error)?.error;
  return (
    <>
      <a class="name" href={url`#/jobs/${jobs[0].name}`}>
        {jobs[0].name}
      </a>
      <small>{sentence(jobs[0].purpose)}</small>
      {error && (
        <p>
          <b>Error:</b> {error}
        </p>
      )}
    </>
  );
}

function JobCard({
  title,
  jobs,
  grouped,
  view,
}: {
  title: string;
  jobs: Job[];
  grouped: boolean;
  view: string;
}) {
  if (!jobs.length) return null;
  const rows = grouped ? groupJobs(jobs) : jobs.map((job): JobGroup => [job]);
  return (
    <Card title={`${title}: ${count(jobs.length, "job")}`}>
      <div class="jobs">
        <Table
          rows={rows}
          view={view}
          empty=""
          columns={{
            Job: description,
            Subject: subject,
            Node: node,
            State: state,
            Period: period,
            "Last success": (group) => time(oldest(group, "last_success"), "Not yet"),
            "Failing since": !jobs.every(isHealthy) && ((group) => time(oldest(group, "failing_since"), "–")),
          }}
        />
      </div>
      {rows.length < jobs.length && (
        <p class="footnote">
          A row for several jobs shows their oldest times. Select its name to list them all.
        </p>
      )}
    </Card>
  );
}

/** With a name, lists each job of that name in a row of its own. */
export function JobsPage({ name, overview }: { name?: string; overview: Overview }) {
  const list = usePoll("GET /v1/jobs");
  const [query, setQuery] = useState("");
  const [unfolded, unfold] = useState(false);
  const all = useMemo(() => sortJobs(list.data?.items ?? []), [list.data]);
  const textOf = (job: Job) => [
    job.name,
    job.purpose,
    ...Object.values(subjectOf(job)),
    nodeName(overview, job.node),
    job.state,
    job.error,
  ];
  const jobs = all.filter((job) => (!name || job.name === name) && contains(textOf(job), query));
  const [healthy, unhealthy] = [jobs.filter(isHealthy), jobs.filter((job) => !isHealthy(job))];
  const searching = !!(name || query);
  const shared = { grouped: !name, view: `${name} ${query}` };
  return (
    <>
      <Heading title="Jobs">
        <Search label="Filter" onInput={setQuery} />
        {name && (
          <a class="button" href="#/jobs">
            All jobs
          </a>
        )}
      </Heading>
      <Loaded from={list}>
        {(gathered) => (
          <>
            <Incomplete list={gathered} />
            <JobCard title="Failing or waiting" jobs={unhealthy} {...shared} />
            {!searching && !unhealthy.length && (
              <Card>
                <Empty>
                  No job is failing or waiting
                  {gathered.unreachable.length > 0 && " on the nodes that answered"}.
                </Empty>
              </Card>
            )}
            {!searching && healthy.length > 0 && (
              <Fold open={unfolded} set={unfold} what={count(healthy.length, "healthy job")} />
            )}
            {(searching || unfolded) && <JobCard title="Healthy" jobs={healthy} {...shared} />}
            {searching && !jobs.length && <Empty>No job matches.</Empty>}
          </>
        )}
      </Loaded>
    </>
  );
}
