// Returning a volume to an earlier state in place, and undoing that.
import { useContext, useState } from "preact/hooks";
import { call } from "./api";
import { awaitsUpgrade } from "./fleet";
import { Action, Select, TimeField, timeOf, type Progress, type Values } from "./form";
import { timestamp } from "./format";
import { usePoll } from "./live";
import { Steps } from "./steps";
import { reach, timelinePollMs, Track } from "./timeline";
import type { Reverted, Snapshot, Volume } from "./types";
import { Loaded, Notice, Site } from "./ui";

const undoPrefix = "before-revert-";
const undoOfferedMs = 86_400_000;
const listedSnapshots = 200;

const useSnapshots = (v: Volume) => usePoll("GET /v1/volumes/{name}/snapshots", { name: v.uuid }, 60_000);
const usable = (all: Snapshot[] = []) => all.filter((s) => !s.deleted && !s.damage).toReversed();

async function revert(v: Volume, to: { at: string } | { snapshot: string }, value: Values) {
  const request = { ...to, ignore_offline: !!value("offline"), released: !!value("released") || undefined };
  const done = await call("POST /v1/volumes/{name}/revert", { name: v.uuid }, request);
  return <Outcome done={done} />;
}

function Outcome({ done: { volume: v, as_of, undo, unchanged } }: { done: Reverted }) {
  return (
    <>
      <Notice tone="ok">
        {v.name} {unchanged ? "already has" : "now has"} its content of {timestamp(as_of)}.
      </Notice>
      {v.mappings.length > 0 && (
        <p>
          A host that still has the disk mounted must unmount it, and a guest that still runs must be shut
          down. Their old cache could corrupt the disk.
        </p>
      )}
      <Steps title="To use the disk again" volume={v.uuid} change="revert" />
      {undo && (
        <div class="notice info inline undo">
          Snapshot {undo} keeps what it had before.
          <Undo volume={v} snapshot={undo} />
        </div>
      )}
    </>
  );
}

/** The gateway cannot tell whether a host that is logged in uses the disk, nor see the hosts of a node that is down. */
function Release({ volume: v }: { volume: Volume }) {
  const site = useContext(Site);
  const { mappings } = site?.volumes.find((s) => s.uuid === v.uuid) ?? v;
  const down = site?.nodes.filter((n) => n.condition === "down" && !n.witness) ?? [];
  const mayStayLoggedIn = mappings.some((m) => m.host_name) && !awaitsUpgrade("releasedReverts", site);
  if (!mappings.length) return null;
  return (
    <>
      <Steps title="First release the disk" volume={v.uuid} change="release">
        <p>The gateway refuses the revert while a host uses the disk, and then says what to do.</p>
      </Steps>
      {mayStayLoggedIn && (
        <div class="field">
          <label class="check">
            <input type="checkbox" name="released" required />
            The disk is released: it is unmounted, or its guest is shut off
          </label>
          <small>The revert waits until the disk has had no write for ten seconds.</small>
        </div>
      )}
      {down.length > 0 && (
        <label class="check">
          <input type="checkbox" name="offline" required />
          No host has it mounted through {down.map((n) => n.name).join(" or ")}, which is down, and its guest
          is shut off, not just frozen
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
    show(await revert(v, to, value));
  }
  return (
    <Action label="Revert" title={`Revert ${v.name} to an earlier state`} lasting submit={submit}>
      <StateFields volume={v} at={at} snapshot={snapshot} />
      <p>
        The volume keeps its hosts and settings. A snapshot saves its present content, so you can undo this.
      </p>
      <Release volume={v} />
    </Action>
  );
}

const Undo = ({ volume: v, snapshot }: { volume: Volume; snapshot: string }) => (
  <div class="actions">
    <Action
      label="Undo"
      title={`Undo the revert of ${v.name}`}
      lasting
      submit={async (value, { show }) => show(await revert(v, { snapshot }, value))}
    >
      <p>
        The volume returns to snapshot {snapshot}. A new snapshot saves its present content, with all writes
        since the revert.
      </p>
      <Release volume={v} />
    </Action>
  </div>
);

/** Offers the undo for a day. After that, Revert still lists its snapshot. */
export function UndoRevert({ volume: v, now }: { volume: Volume; now: string }) {
  const saved = usable(useSnapshots(v).data).find((s) => s.name.startsWith(undoPrefix));
  if (!saved || Date.parse(now) - Date.parse(saved.created) > undoOfferedMs) return null;
  return (
    <div class="notice info inline undo">
      This volume was reverted on {timestamp(saved.created)}.
      <Undo volume={v} snapshot={saved.name} />
    </div>
  );
}
