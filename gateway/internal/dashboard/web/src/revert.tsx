// Returning a volume to an earlier state in place, and undoing that.
import { useContext, useState } from "preact/hooks";
import { call } from "./api";
import { Action, Select, TimeField, timeOf, type Progress, type Values } from "./form";
import { timestamp } from "./format";
import { usePoll } from "./live";
import { reach, timelinePollMs, Track } from "./timeline";
import type { Snapshot, Volume } from "./types";
import { Loaded, Notice, Site } from "./ui";

const undoPrefix = "before-revert-";
const undoOfferedMs = 86_400_000;
const listedSnapshots = 200;

const useSnapshots = (v: Volume) => usePoll("GET /v1/volumes/{name}/snapshots", { name: v.uuid }, 60_000);
const usable = (all: Snapshot[] = []) => all.filter((s) => !s.deleted && !s.damage).toReversed();

async function revert(v: Volume, to: { at: string } | { snapshot: string }, value: Values) {
  return call(
    "POST /v1/volumes/{name}/revert",
    { name: v.uuid },
    { ...to, ignore_offline: !!value("offline") },
  );
}

/** The server refuses a volume that a host uses, but cannot see the hosts of a node that is down. */
function InUse({ volume: v }: { volume: Volume }) {
  const down = useContext(Site)?.nodes.filter((n) => n.condition === "down" && !n.witness) ?? [];
  if (!v.mappings.length) return null;
  return (
    <>
      <p>First unmount the disk on its host, and log the host out or detach the volume.</p>
      {down.length > 0 && (
        <label class="check">
          <input type="checkbox" name="offline" required />
          No host has it mounted through {down.map((n) => n.name).join(" or ")}, which is down
        </label>
      )}
    </>
  );
}

/** The timeline and the field each follow the other. The form's value "picked" is the timeline's exact time. */
function PastTime({
  volume: v,
  snapshots,
  initial,
}: {
  volume: Volume;
  snapshots: Snapshot[];
  initial: number;
}) {
  const timeline = usePoll("GET /v1/volumes/{name}/timeline", { name: v.uuid }, timelinePollMs);
  const [picked, setPicked] = useState({ at: initial, moves: 0 });
  const [typed, setTyped] = useState(NaN);
  function pick(at: number) {
    setPicked({ at, moves: picked.moves + 1 });
    setTyped(NaN);
  }
  return (
    <>
      {v.history && <p>History: {reach(v.history)}.</p>}
      <Loaded from={timeline}>
        {(t) =>
          t.window.start && <Track timeline={t} snapshots={snapshots} at={typed || picked.at} select={pick} />
        }
      </Loaded>
      <input type="hidden" name="picked" value={picked.at} />
      <div onInput={(e) => setTyped(Date.parse((e.target as HTMLInputElement).value))}>
        <TimeField key={picked.moves} initial={picked.at} />
      </div>
    </>
  );
}

function StateFields({ volume: v, at, snapshot = "" }: { volume: Volume; at: number; snapshot?: string }) {
  const snapshots = useSnapshots(v);
  const [chosen, choose] = useState(snapshot);
  const start = v.history?.start;
  return (
    <Loaded from={snapshots}>
      {(all) => (
        <>
          {!start && !snapshot && (
            <Notice tone="info">This volume has no history, so it can return only to a snapshot.</Notice>
          )}
          <Select
            label="Return to"
            name="snapshot"
            initial={snapshot}
            required={!start}
            onChange={choose}
            options={[
              ["", start ? "A point in time" : "Choose a snapshot"],
              ...usable(all)
                .filter((s, i) => i < listedSnapshots || s.name === snapshot)
                .map((s): [string, string] => [s.name, `${timestamp(s.created)}: ${s.name}`]),
            ]}
          />
          {start && !chosen && <PastTime volume={v} snapshots={all} initial={at} />}
        </>
      )}
    </Loaded>
  );
}

/** The initial state is the snapshot, the time at, or else the end of the history. */
export function Revert({
  volume: v,
  at: selected,
  snapshot,
}: {
  volume: Volume;
  at?: number;
  snapshot?: string;
}) {
  const at = selected ?? (v.history?.start ? Date.parse(v.history.end) : 0);
  async function submit(value: Values, { show }: Progress) {
    if (!value("snapshot") && !value("at")) throw new Error("choose a time or a snapshot");
    const to = value("snapshot")
      ? { snapshot: value("snapshot") }
      : { at: timeOf(value, Number(value("picked"))) };
    const { as_of, undo, unchanged } = await revert(v, to, value);
    show(
      <Notice tone="ok">
        {v.name} {unchanged ? "already has" : "now has"} its content of {timestamp(as_of)}.
        {undo && ` Snapshot ${undo} keeps what it had before.`}
      </Notice>,
    );
  }
  return (
    <Action label="Revert" title={`Revert ${v.name} to an earlier state`} submit={submit}>
      <StateFields volume={v} at={at} snapshot={snapshot} />
      <p>
        The volume keeps its hosts and settings. A snapshot saves its present content, so you can undo this.
      </p>
      <InUse volume={v} />
    </Action>
  );
}

/** Offers the undo for a day. After that, Revert still lists its snapshot. */
export function UndoRevert({ volume: v, now }: { volume: Volume; now: string }) {
  const saved = usable(useSnapshots(v).data).find((s) => s.name.startsWith(undoPrefix));
  if (!saved || Date.parse(now) - Date.parse(saved.created) > undoOfferedMs) return null;
  return (
    <div class="notice info inline undo">
      This volume was reverted on {timestamp(saved.created)}.
      <div class="actions">
        <Action
          label="Undo"
          title={`Undo the revert of ${v.name}`}
          submit={(value) => revert(v, { snapshot: saved.name }, value)}
        >
          <p>
            The volume returns to snapshot {saved.name}. A new snapshot saves its present content, with all
            writes since the revert.
          </p>
          <InUse volume={v} />
        </Action>
      </div>
    </div>
  );
}
