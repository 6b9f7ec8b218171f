// The trash, as one line that unfolds.
import { useState } from "preact/hooks";
import { bytes, entries, number, timestamp } from "./format";
import { VolumeStatus } from "./problems";
import type { Overview, VolumeSummary } from "./types";
import { Card, Table, VolumeLink } from "./ui";

interface Props {
  overview: Overview;
  /** The entries that pass the page's filters. */
  matching: VolumeSummary[];
  initiallyOpen: boolean;
}

export function Trash({ overview: o, matching, initiallyOpen }: Props) {
  const [open, setOpen] = useState(initiallyOpen);
  if (!o.trashed.length) return null;
  return (
    <Card>
      <details class="folded" open={open} onToggle={(e) => setOpen(e.currentTarget.open)}>
        <summary>
          Trash: {entries(o.trashed.length)}
          {o.trash?.next_purge && `, next purge on ${timestamp(o.trash.next_purge)}`}
          {!!o.trash?.held && `, ${number(o.trash.held)} held`}
        </summary>
        {open && (
          <Table
            rows={matching}
            id={(v) => v.uuid}
            size={15}
            figures={["Size"]}
            empty="No entry matches the filters."
            columns={{
              Name: (v) => <VolumeLink name={v.name} />,
              Status: (v) => <VolumeStatus volume={v} />,
              Size: (v) => bytes(v.size_bytes),
            }}
          />
        )}
      </details>
    </Card>
  );
}
