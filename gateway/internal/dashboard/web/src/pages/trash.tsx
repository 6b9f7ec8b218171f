// The entries of the trash, which other pages show only as one line.
import { useState } from "preact/hooks";
import { filterVolumes } from "../fleet";
import { bytes, entries, number, timestamp } from "../format";
import { VolumeStatus } from "../problems";
import type { Overview } from "../types";
import { Card, contains, Heading, Search, Table, VolumeLink } from "../ui";

export const describeTrash = ({ trashed, trash }: Overview) =>
  [
    entries(trashed.length),
    trash?.held && `${number(trash.held)} held`,
    trash?.next_purge && `next purge on ${timestamp(trash.next_purge)}`,
  ]
    .filter(Boolean)
    .join(", ");

/** The query has the filters of the list of volumes, such as a problem. */
export function TrashPage({ overview: o, query }: { overview: Overview; query?: string }) {
  const [text, setText] = useState("");
  const rows = filterVolumes({ ...o, volumes: o.trashed }, new URLSearchParams(query));
  return (
    <>
      <Heading title="Trash">
        <Search label="Filter" onInput={setText} />
        {query && (
          <a class="button" href="#/trash">
            All entries
          </a>
        )}
      </Heading>
      {o.trashed.length > 0 && <p class="muted totals">{describeTrash(o)}. Open an entry to undelete it.</p>}
      <Card>
        <Table
          rows={rows.filter((v) => contains([v.name], text))}
          id={(v) => v.uuid}
          view={text}
          figures={["Size"]}
          empty={o.trashed.length ? "No entry matches." : "The trash is empty."}
          columns={{
            Name: (v) => <VolumeLink name={v.name} />,
            Status: (v) => <VolumeStatus volume={v} />,
            Size: (v) => bytes(v.size_bytes),
          }}
        />
      </Card>
    </>
  );
}
