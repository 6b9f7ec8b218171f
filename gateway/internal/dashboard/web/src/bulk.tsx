// Selecting volumes in a list, and acting on all of them.
import type { ComponentChildren as Children } from "preact";
import { useState } from "preact/hooks";
import { call } from "./api";
import { runBatch, type Job, type Outcome } from "./batch";
import { parseLabels } from "./fleet";
import { Action, Field, Lines, mayChange, Select, type ActionProps, type Values } from "./form";
import { count, number, words } from "./format";
import { DeleteFields, deletionOf, setProtection, verify } from "./jobs";
import { LimitFields, limitsOf } from "./limits";
import { DurabilityField, policyChange, PolicyFields } from "./policy";
import type { Overview, VolumeSummary } from "./types";
import { Badge, Details, Meter, Table } from "./ui";

interface Item {
  uuid: string;
  name: string;
}

export interface Selection<T> {
  /** The selected ones among the rows. What a filter hides is never acted on. */
  items: T[];
  set: (items: T[], on: boolean) => void;
  box: (item: T) => Children;
  all: Children;
}

export function useSelection<T extends Item>(rows: T[]): Selection<T> {
  const [ids, setIDs] = useState<ReadonlySet<string>>(new Set());
  const items = rows.filter((row) => ids.has(row.uuid));
  const set = (changed: T[], on: boolean) =>
    setIDs((old) => {
      const next = new Set(old);
      for (const { uuid } of changed) next[on ? "add" : "delete"](uuid);
      return next;
    });
  const box = (item: T) =>
    mayChange() && (
      <input
        type="checkbox"
        aria-label={`Select ${item.name}`}
        checked={ids.has(item.uuid)}
        onChange={(e) => set([item], e.currentTarget.checked)}
      />
    );
  const all = mayChange() && (
    <label class="check">
      <input
        type="checkbox"
        aria-label="Select all"
        checked={items.length > 0 && items.length === rows.length}
        indeterminate={items.length > 0 && items.length < rows.length}
        onChange={() => setIDs(new Set(items.length < rows.length ? rows.map((row) => row.uuid) : []))}
      />
      {items.length ? `${number(items.length)} selected` : `Select all ${number(rows.length)}`}
    </label>
  );
  return { items, set, box, all };
}

const tones = {
  failed: "critical",
  running: "info",
  skipped: "warning",
  waiting: "neutral",
  done: "ok",
} as const;

function Outcomes({ list }: { list: Outcome<Item>[] }) {
  const groups = Object.keys(tones).map((state) => list.filter((o) => o.state === state));
  const ended = list.filter((o) => o.state !== "waiting" && o.state !== "running").length;
  return (
    <>
      <div role="status">
        <Meter ratio={ended / list.length}>
          {groups.flatMap((g) => (g[0] ? `${number(g.length)} ${g[0].state}` : [])).join(", ")}
        </Meter>
      </div>
      <div class="card">
        <Table
          rows={groups.flat()}
          size={8}
          empty=""
          columns={{
            Name: (o) => o.item.name,
            Result: (o) => (
              <>
                <Badge tone={tones[o.state]}>{words(o.state)}</Badge>
                <small>{o.text}</small>
              </>
            ),
          }}
        />
      </div>
    </>
  );
}

interface BulkProps<T> extends Omit<ActionProps, "submit"> {
  selection: Selection<T>;
  /** Reads the form, and returns what to do with each volume. */
  job: (value: Values) => Job<T>;
}

/** An Action for each selected volume. Those that it did not finish stay selected, for a retry. */
export function BulkAction<T extends Item>({ selection, job, children, ...action }: BulkProps<T>) {
  const { items } = selection;
  return (
    <Action
      {...action}
      title={`${action.label}: ${count(items.length, "volume")}`}
      disabled={!items.length}
      submit={async (value, { show, stop }) => {
        const outcomes = await runBatch(items, job(value), stop, (list) => show(<Outcomes list={list} />));
        selection.set(
          outcomes.flatMap((o) => (o.state === "done" ? o.item : [])),
          false,
        );
      }}
    >
      <small>
        {items
          .slice(0, 8)
          .map((v) => v.name)
          .join(", ")}
        {items.length > 8 && ` and ${number(items.length - 8)} more`}
      </small>
      {children}
    </Action>
  );
}

// Jobs address volumes by UUID, so that a rename during the batch cannot redirect them.
export function BulkActions({
  selection,
  overview,
}: {
  selection: Selection<VolumeSummary>;
  overview: Overview;
}) {
  function relabel(value: Values) {
    const change = { set: parseLabels(value("labels")), remove: value("remove").match(/[^\s,]+/g) ?? [] };
    return (v: Item) => call("PATCH /v1/volumes/{name}/labels", { name: v.uuid }, change);
  }
  return (
    <div class="actions">
      <BulkAction
        label="Snapshot"
        selection={selection}
        job={(value) => (v) =>
          call("POST /v1/volumes/{name}/snapshots", { name: v.uuid }, { name: value("name").trim() })
        }
      >
        <Field label="Name" name="name" required hint="Each volume's snapshot is taken at its own time." />
      </BulkAction>
      <BulkAction
        label="Change durability"
        selection={selection}
        job={(value) => (v) =>
          call("PATCH /v1/volumes/{name}", { name: v.uuid }, policyChange(value, overview))
        }
      >
        <DurabilityField overview={overview} />
        <Details title="More options">
          <PolicyFields overview={overview} blank="Unchanged" />
        </Details>
      </BulkAction>
      <BulkAction label="Change labels" selection={selection} job={relabel}>
        <Lines label="Labels to set" name="labels" hint="One KEY=VALUE per line." />
        <Field label="Keys to remove" name="remove" />
      </BulkAction>
      <BulkAction
        label="Set limits"
        selection={selection}
        job={(value) => (v) => call("PATCH /v1/volumes/{name}", { name: v.uuid }, limitsOf(value))}
      >
        <LimitFields />
      </BulkAction>
      <BulkAction
        label="Deletion protection"
        selection={selection}
        job={(value) => (v) => setProtection(v, !value("protection"))}
      >
        <Select
          label="Protection"
          name="protection"
          options={{ "": "On: refuse delete, purge and rollback", off: "Off" }}
        />
      </BulkAction>
      <BulkAction label="Verify" selection={selection} job={() => verify}>
        <p>Read every object that these volumes need. The object store may charge for the downloads.</p>
      </BulkAction>
      <BulkAction
        label="Delete"
        kind="danger"
        confirm={`delete ${selection.items.length}`}
        selection={selection}
        job={(value) => (v) => call("DELETE /v1/volumes/{name}", { name: v.uuid }, deletionOf(value))}
      >
        <p>Mapped and protected volumes are refused.</p>
        <DeleteFields />
      </BulkAction>
    </div>
  );
}
