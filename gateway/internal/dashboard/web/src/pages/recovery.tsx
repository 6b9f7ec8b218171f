// Whether the volumes can be restored: checks, mirrors and the standby site.
import { useState } from "preact/hooks";
import { call } from "../api";
import { runBatch } from "../batch";
import { Coverage } from "../coverage";
import { Action, type Progress } from "../form";
import { count, number, sentence, timestamp, words } from "../format";
import { usePoll } from "../live";
import { Mirrors } from "../mirroractions";
import { Schedules } from "../schedules";
import { StandbySite, standbyRole } from "../standby";
import { StandbyActions } from "../standbyactions";
import type { Overview, RecoveryCheck, Volume, VolumeRecovery as Checked } from "../types";
import { Card, contains, Heading, Loaded, Search, Status, Table, VolumeLink, type Tone } from "../ui";

/** The results, from the worst to the best. */
const tones: Record<string, Tone> = {
  failed: "critical",
  inconclusive: "warning",
  unchecked: "neutral",
  empty: "neutral",
  proved: "ok",
};
const rank = (c: RecoveryCheck) => Object.keys(tones).indexOf(c.result);
const source = (c: RecoveryCheck) => (c.mirror ? `Mirror ${c.mirror}` : "Bucket");

const columns = {
  From: source,
  Result: (c: RecoveryCheck) => <Status tone={tones[c.result] ?? "neutral"} title={words(c.result)} />,
  "Last passed": (c: RecoveryCheck) => (c.proved ? timestamp(c.proved) : "Never"),
  Detail: (c: RecoveryCheck) => (
    <div style={{ overflowWrap: "anywhere", maxWidth: "32em" }}>
      {c.detail
        ? sentence(c.detail)
        : c.sampled
          ? `${c.compared ?? 0} of ${count(c.sampled, "sample")} compared`
          : "–"}
    </div>
  ),
};

async function check(v: { uuid: string }) {
  const { checks } = await call("POST /v1/volumes/{name}/check-recovery", { name: v.uuid });
  const bad = (checks ?? []).filter((c) => c.result === "failed" || c.result === "inconclusive");
  if (bad.length) throw new Error(bad.map((c) => `${source(c)}: ${c.result}`).join("; "));
}

function Check({ label, volumes }: { label: string; volumes: { uuid: string; name: string }[] }) {
  const submit = (_: unknown, { show, stop }: Progress) =>
    runBatch(volumes, check, stop, (all) => {
      const failed = all.filter((o) => o.state === "failed");
      show(
        <>
          <p role="status">
            {number(all.filter((o) => o.state === "done").length)} of {count(all.length, "volume")} passed.
          </p>
          {failed.length > 0 && (
            <Table
              rows={failed}
              size={10}
              empty=""
              columns={{ Volume: (o) => o.item.name, Result: (o) => o.text }}
            />
          )}
        </>,
      );
    });
  return (
    <Action label={label} disabled={!volumes.length} submit={submit}>
      <p>
        Opens {count(volumes.length, "volume")} from the bucket and from each mirror, as an empty node would,
        and compares samples. No bucket is changed.
      </p>
    </Action>
  );
}

export const VolumeRecovery = ({ volume: v }: { volume: Volume }) =>
  v.recovery && !v.trash ? (
    <Card title="Recovery checks" actions={<Check label="Check recovery" volumes={[v]} />}>
      <Table rows={v.recovery} empty="" columns={columns} />
    </Card>
  ) : null;

function Checks({ volumes }: { volumes: Checked[] }) {
  const [query, setQuery] = useState("");
  const rows = volumes
    .flatMap((volume) => (volume.checks ?? []).map((c) => ({ ...c, volume })))
    .filter((c) => contains([c.volume.name, source(c), c.result], query))
    .sort((a, b) => rank(a) - rank(b));
  const proved = volumes.filter((v) => v.checks?.every((c) => c.result === "proved")).length;
  return (
    <Card
      title="Recovery checks"
      actions={
        <>
          <Search label="Filter checks" onInput={setQuery} />
          <Check label="Check all" volumes={volumes} />
        </>
      }
    >
      {volumes.length > 0 && (
        <p class="text">
          <b>
            {number(proved)} of {count(volumes.length, "volume")} passed the check
          </b>{" "}
          from the bucket and every mirror.
          {rows.some((c) => c.result === "unchecked") &&
            " By default, a volume is first checked a day after its creation."}
        </p>
      )}
      <Table
        rows={rows}
        id={(c) => `${c.volume.uuid}/${source(c)}`}
        size={10}
        view={query}
        empty={volumes.length ? "No check matches." : "This site serves no volumes."}
        columns={{
          Volume: (c) => <VolumeLink name={c.volume.name} />,
          ...columns,
          "": (c) => <Check label="Check" volumes={[c.volume]} />,
        }}
      />
    </Card>
  );
}

export function RecoveryPage({ overview }: { overview: Overview }) {
  const checks = usePoll("GET /v1/recovery");
  const role = standbyRole(overview);
  return (
    <>
      <Heading title="Recovery" />
      <Coverage overview={overview} />
      <Loaded from={checks}>{(volumes) => <Checks volumes={volumes} />}</Loaded>
      <Schedules />
      <Mirrors />
      <StandbySite actions={<StandbyActions role={role} />} />
    </>
  );
}
