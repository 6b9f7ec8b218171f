// The site's role as a standby or as the active site, and what a promotion would lose.
import type { ComponentChildren } from "preact";
import { lossIsKnown, unknownLosses } from "./fleet";
import { andTrash, bytes, count, duration, number, readableURLs, sentence, timestamp, words } from "./format";
import { usePoll } from "./live";
import type { Overview, Standby } from "./types";
import { Card, Empty, Facts, Loaded, Notice, Status, Table, type Tone } from "./ui";

const pollMs = 10_000; // each poll lists the followed site's records

export const standbyRole = (o: Overview) => o.nodes.find((n) => n.self)?.status?.standby_role;

const roles: Record<string, [text: string, command?: string]> = {
  publishing: ["Active; publishes for a standby"],
  handing_over: ["Handover unfinished. To finish it:", "handover"],
  following: ["Standby. To take over:", "promote"],
  promoting: ["Promotion unfinished. To finish it:", "promote"],
};

const tones: Record<string, Tone> = { current: "ok", failing: "warning" };

function loss(known: boolean, seconds: number) {
  if (!known) return "Unknown";
  return seconds > 0 ? `${duration(seconds)} of writes` : "Nothing";
}

function siteLoss(s: Standby) {
  const unknown = unknownLosses(s);
  if (unknown > 0) return `Unknown for ${count(unknown, "volume")}`;
  if (s.handed_over)
    return "Nothing is known to be missing; the promotion reports whether it could verify that";
  if (s.report_age_seconds === null) return "Unknown";
  const worst = loss(true, Math.max(0, ...s.volumes.map((v) => v.loss_seconds)));
  return `${worst} as of that report; later writes are lost unless they have reached the bucket`;
}

function Followed({ standby: s }: { standby: Standby }) {
  return (
    <Table
      rows={s.volumes.filter((v) => !v.trashed || v.error)}
      id={(v) => v.uuid}
      size={10}
      empty="The active site has no volumes."
      columns={{
        Volume: (v) => v.name,
        State: (v) => (
          <>
            <Status tone={tones[v.state] ?? "info"} title={words(v.state)} /> {v.error}
          </>
        ),
        "Last write": (v) => (v.last_write ? timestamp(v.last_write) : "None"),
        "Would lose": (v) => loss(lossIsKnown(s, v), v.loss_seconds),
        "Hot data": (v) => bytes(v.hot_bytes),
        Cached: (v) => bytes(v.cached_bytes),
      }}
    />
  );
}

function Site({ standby: s }: { standby: Standby }) {
  const [following, age] = [s.role === "following", s.report_age_seconds];
  if (s.role === "none" && !s.warnings.length)
    return <Empty>This site neither publishes for a standby nor follows another site.</Empty>;
  const [role, command] = roles[s.role] ?? ["None"];
  const current = s.volumes.filter((v) => !v.trashed && v.state === "current").length;
  const trashed = s.trashed_volumes ?? 0;
  return (
    <>
      {[s.unfenced ?? [], s.warnings]
        .flat()
        .filter((text) => !s.not_ready?.includes(text))
        .map((text) => (
          <Notice key={text}>{sentence(text)}.</Notice>
        ))}
      {s.not_ready && (
        <Notice>
          Not ready: {s.not_ready}. To list all obstacles: <kbd>isergate standby promote --dry-run</kbd>
        </Notice>
      )}
      <Facts
        of={{
          Role: (
            <>
              {role} {command && <kbd>isergate standby {command}</kbd>}
            </>
          ),
          [s.role === "publishing" ? "Publishes in" : "Bucket"]: s.buckets.map((url) => (
            <div key={url}>
              <code>{readableURLs(url)}</code>
            </div>
          )),
          ...(following && {
            "Active site": s.handed_over
              ? "Has handed over"
              : age === null
                ? "Has not reported"
                : `Last reported ${duration(Math.ceil(age))} ago`,
            "Would lose": siteLoss(s),
            Ready: `${number(current)} of ${count(s.total_volumes - trashed, "volume")}${andTrash(trashed)}, ${count(s.targets, "target")}`,
          }),
        }}
      />
      {following && <Followed standby={s} />}
    </>
  );
}

export function StandbySite({ actions }: { actions?: ComponentChildren }) {
  const standby = usePoll("GET /v1/standby", {}, pollMs);
  return (
    <Card title="Standby site" actions={actions}>
      <Loaded from={standby}>{(s) => <Site standby={s} />}</Loaded>
    </Card>
  );
}
