// The server's verdict and problems. The dashboard only displays them.
import { useContext } from "preact/hooks";
import { call, url } from "./api";
import { availability } from "./availability";
import { Action } from "./form";
import { count, entries, number, sentence, timestamp } from "./format";
import { RunbookEntry } from "./pages/runbook";
import { Silence } from "./silences";
import type { Overview, Problem, VolumeSummary } from "./types";
import { Badge, Card, Command, Icon, Stale, Status, VolumeLink, type Tone } from "./ui";

const tones: Record<string, Tone> = { ok: "ok", notice: "info", warning: "warning", critical: "critical" };

export const toneOf = (severity = "") => tones[severity] ?? "neutral";

export function VolumeStatus({ volume }: { volume: VolumeSummary }) {
  const { title, severity, problem } = availability(volume);
  const tone = toneOf(severity);
  return (
    <div class="status">
      <Status tone={tone} title={title} />
      {problem && <small class={tone}>{problem}</small>}
    </div>
  );
}

/** The problems that decide the verdict. */
export const faults = (o: Overview) => o.problems.filter((p) => p.severity !== "notice");

const verdicts: Partial<Record<Tone, string>> = {
  ok: "The site is healthy",
  warning: "Attention needed",
  critical: "Data or availability is at risk",
};

export function Verdict({ overview: o, otherwise }: { overview: Overview; otherwise: string }) {
  const tone = useContext(Stale) ? "neutral" : toneOf(o.verdict);
  return (
    <div class={`verdict ${tone}`} role="status">
      <Icon name={tone} />
      <div>
        <h2>{verdicts[tone] ?? "Current state unknown"}</h2>
        <p>{[...new Set(faults(o).map((p) => p.title))].join(" · ") || otherwise}</p>
      </div>
    </div>
  );
}

interface Props {
  overview: Overview;
  /** Limits the list, and what is acknowledged, to one volume. */
  volume?: string;
}

/** No token may silence or acknowledge the report of what tokens have done. */
const needsSocket = (p: Problem) => p.code === "guard_lifted";

function ProblemAction({ problem: p, overview, volume }: Props & { problem: Problem }) {
  const volumes = volume ? [volume] : (p.volumes ?? []);
  if (needsSocket(p))
    return (
      <kbd>
        <Command text={`isergate problem acknowledge ${p.id}`} />
      </kbd>
    );
  if (p.code === "host_cut_off")
    return (
      <Action
        label="Acknowledge"
        title={`Acknowledge: ${p.title}`}
        submit={() => call("POST /v1/problems/{problem}/acknowledge", { problem: p.id }, {})}
      >
        <p>
          This closes the problem for {p.hosts?.join(", ")}. Do that only if you know that those hosts are
          switched off.
        </p>
      </Action>
    );
  if (p.action === "acknowledge")
    return (
      <Action
        label="Acknowledge"
        title={`Acknowledge: ${p.title}`}
        submit={() =>
          call(
            "POST /v1/problems/{problem}/acknowledge",
            { problem: p.id },
            { volumes: volume ? volumes : [], before: overview.time },
          )
        }
      >
        <p>{sentence(p.next)}</p>
        <p>
          This closes the problem for {volumes.length === 1 ? volumes[0] : count(volumes.length, "volume")}.{" "}
          {p.code === "purge_suspended"
            ? "Each volume is then purged for good when its delay ends."
            : "It restores no data."}
        </p>
      </Action>
    );
  if (p.action !== "dismiss" || volume) return null;
  return (
    <Action
      label={p.dismissed ? "Show again" : "Dismiss"}
      title={p.title}
      submit={() =>
        call(`${p.dismissed ? "DELETE" : "POST"} /v1/problems/{problem}/dismiss`, { problem: p.id })
      }
    >
      <p>{sentence(p.summary)}</p>
      <p>This applies to every user. A dismissed notice returns when it affects another volume.</p>
    </Action>
  );
}

const namedVolumes = 3;

function Entry(props: Props & { problem: Problem }) {
  const p = props.problem;
  const tone = toneOf(p.severity);
  const trashed = new Set(props.volume ? [] : p.trashed);
  const volumes = props.volume ? [] : (p.volumes ?? []).filter((name) => !trashed.has(name));
  const first = p.volumes?.[0];
  const forOtherVolume = props.volume && props.volume !== first && p.command?.endsWith(` ${first}`);
  return (
    <article class={`problem ${p.dismissed ? "dismissed neutral" : tone}`} data-code={p.code}>
      <Icon name={tone} />
      <div>
        <div class="inline">
          <h3>{p.title}</h3>
          <time>since {timestamp(p.since)}</time>
          {p.silenced_until && <Badge>Silenced until {timestamp(p.silenced_until)}</Badge>}
        </div>
        <p>{sentence(p.summary)}</p>
        <p class="inline">
          {volumes.slice(0, namedVolumes).map((name) => (
            <VolumeLink key={name} name={name} />
          ))}
          {volumes.length > namedVolumes && (
            <a href={url`#/${p.code === "purge_suspended" ? "trash" : "volumes"}?problem=${p.id}`}>
              and {number(volumes.length - namedVolumes)} more
            </a>
          )}
          {trashed.size > 0 && (
            <a href={url`#/trash?problem=${p.id}`}>{entries(trashed.size)} in the trash</a>
          )}
        </p>
      </div>
      <div>
        <p>
          <b>Next step:</b> {sentence(p.next)}
        </p>
        <div class="inline">
          {p.command && !forOtherVolume && (
            <kbd>
              <Command text={p.command} />
            </kbd>
          )}
          <div class="actions">
            {p.code === "node_down" && (
              <a class="button" href="#/nodes">
                Nodes
              </a>
            )}
            {["restart_pending", "settings_differ"].includes(p.code) && (
              <a class="button" href="#/settings">
                Settings
              </a>
            )}
            {p.code === "bucket_damaged" && first && (
              <a class="button" href={url`#/volumes/${props.volume ?? first}/manage`}>
                Manage
              </a>
            )}
            {p.code === "job_failing" && (
              <a class="button" href="#/jobs">
                Jobs
              </a>
            )}
            {p.code === "upgrade_pending" && (
              <a class="button" href="#/administration">
                Administration
              </a>
            )}
            {!props.volume && !p.silenced_until && p.severity !== "notice" && !needsSocket(p) && (
              <Silence problem={p} />
            )}
            <ProblemAction {...props} />
          </div>
        </div>
      </div>
      <div class="inline more">
        {p.detail && (
          <details>
            <summary>Details</summary>
            <small>{p.detail}</small>
          </details>
        )}
        <RunbookEntry code={p.code} />
      </div>
    </article>
  );
}

export function Problems(props: Props) {
  const { overview, volume } = props;
  const all = overview.problems.filter((p) => !volume || (!p.dismissed && p.volumes?.includes(volume)));
  const list = (dismissed: boolean) =>
    all.filter((p) => !!p.dismissed === dismissed).map((p) => <Entry key={p.id} problem={p} {...props} />);
  const [open, dismissed] = [list(false), list(true)];
  if (!all.length) return null;
  return (
    <Card>
      {open}
      {dismissed.length > 0 && (
        <details class="folded">
          <summary>{count(dismissed.length, "dismissed notice")}</summary>
          {dismissed}
        </details>
      )}
    </Card>
  );
}
