// Restoring volumes that a bucket has and this site lacks.
import { useRef, useState } from "preact/hooks";
import { call, load, messageOf } from "../api";
import { BulkAction, useSelection } from "../bulk";
import { Field, Select, type Values } from "../form";
import { sentence, timestamp } from "../format";
import type { Live } from "../live";
import type { Overview, RestoreVolume } from "../types";
import { Card, contains, Empty, Heading, Notice, Search, Table } from "../ui";

function Choices({ list, overview: o }: { list: RestoreVolume[]; overview: Overview }) {
  const [query, setQuery] = useState("");
  const here = new Map([...o.volumes, ...o.trashed].map((v) => [v.uuid, v.state]));
  const rows = list
    .map((r) => ({ ...r, uuid: r.volume, name: r.as ?? r.volume }))
    .filter((r) => (here.get(r.uuid) ?? "fenced") === "fenced" && contains([r.name, r.uuid], query));
  const selection = useSelection(rows);
  const restore = (value: Values) => async (r: RestoreVolume) => {
    const request = {
      from: r.from,
      volume: r.volume,
      as: value("as").trim() || r.as,
      new_identity: value("identity") === "new",
    };
    const { time, lsn, loss, policy_warning } = await call("POST /v1/restore", {}, request);
    return [lsn ? `Has the writes up to ${timestamp(time)}.` : "Has no writes.", loss, policy_warning]
      .filter(Boolean)
      .join(" ");
  };
  return (
    <Card>
      <header class="toolbar">
        {selection.all}
        <div class="actions">
          <Search label="Filter volumes" onInput={setQuery} />
          <BulkAction label="Restore" kind="primary" confirm="restore" selection={selection} job={restore}>
            {selection.items.length === 1 && <Field label="New name" name="as" placeholder="Unchanged" />}
            <Select
              label="NAA and serial number"
              name="identity"
              options={{ "": "Keep: it replaces the original", new: "New: the bucket is a copy" }}
            />
            <Notice>
              A site that still serves a volume from this bucket is fenced, and loses writes not yet uploaded.
            </Notice>
          </BulkAction>
        </div>
      </header>
      <Table
        rows={rows}
        id={(r) => r.uuid}
        empty={query ? "No volume matches the filter." : "This site has every volume of the bucket."}
        columns={{
          Name: (r) => (
            <label class="check">
              {selection.box(r)}
              <div>
                <b>{r.name}</b>
                {here.has(r.uuid) && <small>Another site has taken it over. Delete it here first.</small>}
              </div>
            </label>
          ),
          UUID: (r) => <code>{r.uuid}</code>,
        }}
      />
    </Card>
  );
}

export function RestorePage({ overview: o }: { overview: Overview }) {
  const [from, setFrom] = useState(o.buckets.find((b) => b.configured)?.url ?? "");
  const [found, setFound] = useState<Live<RestoreVolume[]>>();
  const latest = useRef(0);
  async function scan(event: Event) {
    event.preventDefault();
    const request = ++latest.current;
    setFound({});
    const result = await load("GET /v1/restore", { from: from.trim() }).then(
      (data) => ({ data }),
      (e) => ({ error: messageOf(e) }),
    );
    if (request === latest.current) setFound(result);
  }
  return (
    <>
      <Heading title="Restore from a bucket" />
      <form class="card" onSubmit={scan}>
        <Field
          label="Bucket URL"
          required
          value={from}
          suggestions={o.buckets.map((b) => b.url)}
          onInput={(e) => setFrom(e.currentTarget.value)}
          hint="This site's bucket has the volumes that were deleted without a purge. Listing changes nothing."
        />
        <div>
          <button class="primary">List volumes</button>
        </div>
      </form>
      {found?.error && <Notice tone="critical">{sentence(found.error)}</Notice>}
      {found && !found.data && !found.error && <Empty>Reading the bucket…</Empty>}
      {found?.data && <Choices list={found.data} overview={o} />}
    </>
  );
}
