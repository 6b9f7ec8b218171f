// The estimated cost of the buckets.
import { useState } from "preact/hooks";
import { sorted, sum, type SortKeys } from "../fleet";
import { bytes, count, duration, number, sentence } from "../format";
import { usePoll } from "../live";
import type { BucketCost, Cost, VolumeCost } from "../types";
import { Card, contains, Facts, Heading, Incomplete, Loaded, Search, Table, Tile, VolumeLink } from "../ui";

const keys: SortKeys<VolumeCost> = {
  Volume: (v) => v.name,
  Storage: (v) => v.storage,
  Requests: (v) => v.requests,
  Egress: (v) => v.egress,
  Total: (v) => v.total,
  "To lower it": (v) => v.advice[0]?.saving ?? 0,
};

const amount = (n: number) =>
  n > 0 && n < 0.005
    ? "< 0.01"
    : n.toLocaleString("en", { minimumFractionDigits: 2, maximumFractionDigits: 2 });

const Figure = ({ cost, of }: { cost: number; of: string }) => (
  <>
    {amount(cost)}
    <small>{of}</small>
  </>
);

const requests = (v: BucketCost) => v.put_requests + v.get_requests;

const figures = {
  Storage: (v: BucketCost) => <Figure cost={v.storage} of={bytes(v.stored_bytes)} />,
  Requests: (v: BucketCost) => <Figure cost={v.requests} of={number(requests(v))} />,
  Egress: (v: BucketCost) => <Figure cost={v.egress} of={bytes(v.egress_bytes)} />,
  Total: (v: BucketCost) => <b>{amount(v.total)}</b>,
};

function Estimate({ cost, query }: { cost: Cost; query: string }) {
  const [order, set] = useState("-Total");
  const { prices, volumes, mirrors = [] } = cost;
  const all = [...volumes, ...mirrors];
  const money = (n: number) => `${amount(n)} ${prices.currency}`;
  const firstOrder = (column: string) => (column === "Volume" ? column : `-${column}`);
  return (
    <>
      <Incomplete list={cost} />
      <div class="tiles">
        <Tile
          label="Estimate for 30 days"
          value={money(cost.total)}
          note={`From ${duration(cost.observed_seconds)} of observation`}
        />
        <Tile label="Storage" value={money(cost.storage)} note={bytes(sum(all, (v) => v.stored_bytes))} />
        <Tile label="Requests" value={money(cost.requests)} note={count(sum(all, requests), "request")} />
        <Tile label="Egress" value={money(cost.egress)} note={bytes(sum(all, (v) => v.egress_bytes))} />
      </div>
      <div class="muted">
        {cost.notes.map((note) => (
          <p key={note}>{sentence(note)}</p>
        ))}
      </div>
      <Card title={`Volumes, in ${prices.currency} for 30 days`}>
        <Table
          rows={sorted(
            volumes.filter((v) => contains([v.name, ...v.advice.map((a) => a.setting)], query)),
            keys,
            order,
          )}
          id={(v) => v.uuid}
          size={15}
          view={order + query}
          sorting={{ order, set, firstOrder, columns: Object.keys(keys) }}
          figures={Object.keys(figures)}
          empty={query ? "No volume matches the filter." : "No volumes yet."}
          columns={{
            Volume: (v) => <VolumeLink name={v.name} />,
            ...figures,
            "To lower it": (v) =>
              v.advice.map((a) => (
                <details key={a.setting} class="advice">
                  <summary>
                    <code>{a.setting}</code> saves up to {money(a.saving)}
                  </summary>
                  <p>{sentence(a.text)}</p>
                  {a.command && <kbd>{a.command}</kbd>}
                </details>
              )),
          }}
        />
      </Card>
      {mirrors.length > 0 && (
        <Card title={`Mirrors, in ${prices.currency} for 30 days`}>
          <Table
            rows={mirrors}
            empty=""
            figures={Object.keys(figures)}
            columns={{ Mirror: (m) => m.name, ...figures }}
          />
        </Card>
      )}
      <Card title="Prices">
        <Facts
          of={{
            Storage: `${prices.storage_per_gib} ${prices.currency} per GiB and 30 days`,
            "PUT and LIST": `${prices.put_per_thousand} ${prices.currency} per 1,000`,
            "GET and HEAD": `${prices.get_per_thousand} ${prices.currency} per 1,000`,
            Egress: `${prices.egress_per_gib} ${prices.currency} per GiB`,
          }}
        />
        <p class="footnote">The prices come from this node's configuration.</p>
      </Card>
    </>
  );
}

export function CostPage() {
  const cost = usePoll<Cost>("v1/cost", 30_000);
  const [query, setQuery] = useState("");
  return (
    <>
      <Heading title="Cost">
        <Search label="Filter volumes" onInput={setQuery} />
      </Heading>
      <Loaded from={cost}>{(c) => <Estimate cost={c} query={query} />}</Loaded>
    </>
  );
}
