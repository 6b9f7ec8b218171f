// The estimated cost of the buckets.
import { useState } from "preact/hooks";
import { sorted, sum, type SortKeys } from "../fleet";
import {
  bucketNames,
  bytes,
  count,
  duration,
  entries,
  hitPercent,
  number,
  readableURLs,
  sentence,
} from "../format";
import { usePoll } from "../live";
import type { BucketCost, CacheSizing, Cost, VolumeCost } from "../types";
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

function ReadCache({ sizing, currency }: { sizing: CacheSizing; currency: string }) {
  return (
    <Card title={`Misses by read cache size, in ${currency} for 30 days`}>
      <p class="conclusion">{sizing.text}</p>
      {sizing.sizes.length > 0 && (
        <>
          <Table
            rows={sizing.sizes}
            id={(s) => String(s.factor)}
            empty=""
            figures={["Per node", "Hit ratio", "Requests", "Egress", "Total"]}
            columns={{
              "Read cache": (s) => (
                <>
                  {s.factor === 1 ? "Present size" : `${s.factor} times`}
                  {s.factor === sizing.recommended_factor && <small>Recommended</small>}
                </>
              ),
              "Per node": (s) => (s.cache_bytes ? bytes(s.cache_bytes) : "–"),
              "Hit ratio": (s) => hitPercent(1 - s.miss_ratio),
              Requests: (s) => number(s.get_requests),
              Egress: (s) => bytes(s.egress_bytes),
              Total: (s) => <b>{amount(s.total)}</b>,
            }}
          />
          <p class="footnote">
            Hosts read {bytes(sizing.read_bytes)} in {duration(sizing.observed_seconds)}. Other sizes of{" "}
            <code>{sizing.setting}</code> are estimated from a sample. {sizing.notes.join(" ")}
          </p>
        </>
      )}
    </Card>
  );
}

function Estimate({ cost, query }: { cost: Cost; query: string }) {
  const [order, set] = useState("-Total");
  const { prices, volumes, mirrors = [] } = cost;
  const jobs = (cost.jobs ?? []).filter((j) => j.stored_bytes + requests(j) > 0);
  const ownBuckets = new Set(jobs.filter((j) => !j.mirror).map((j) => j.bucket));
  const nameOf = bucketNames([...jobs, ...(cost.stores ?? [])].map((x) => x.bucket));
  const all = [...volumes, ...mirrors, ...(cost.unassigned ? [cost.unassigned] : [])];
  const stored = bytes(sum(all, (v) => v.stored_bytes));
  const versions = sum(jobs, (j) => (j.job === "versions" ? j.stored_bytes : 0));
  const money = (n: number) => `${amount(n)} ${prices.currency}`;
  const firstOrder = (column: string) => (column === "Volume" ? column : `-${column}`);
  return (
    <>
      <Incomplete list={cost} />
      <div class="tiles">
        <Tile
          label="Estimate for 30 days"
          value={money(cost.total)}
          note={`From ${duration(cost.observed_seconds)} of observation${cost.budget ? `; the budget is ${money(cost.budget)}` : ""}`}
        />
        <Tile
          label="Storage"
          value={money(cost.storage)}
          note={versions ? `${stored}, with ${bytes(versions)} of noncurrent versions` : stored}
        />
        <Tile label="Requests" value={money(cost.requests)} note={count(sum(all, requests), "request")} />
        <Tile label="Egress" value={money(cost.egress)} note={bytes(sum(all, (v) => v.egress_bytes))} />
      </div>
      <div class="muted">
        {cost.notes.map((note) => (
          <p key={note}>{sentence(readableURLs(note))}</p>
        ))}
      </div>
      <Card title={`Volumes, in ${prices.currency} for 30 days`}>
        <Table
          rows={sorted(
            volumes.filter((v) => !v.trashed && contains([v.name, ...v.advice.map((a) => a.setting)], query)),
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
        {cost.trash && (
          <p class="footnote">
            Trash: {entries(cost.trash.entries)} with {bytes(cost.trash.stored_bytes)},{" "}
            {money(cost.trash.total)}.
          </p>
        )}
        {cost.unassigned && (
          <p class="footnote">
            Deleted volumes, the reserve and health checks add {money(cost.unassigned.total)}.
          </p>
        )}
      </Card>
      {cost.read_cache && <ReadCache sizing={cost.read_cache} currency={prices.currency} />}
      {jobs.length > 0 && (
        <Card title={`Jobs, in ${prices.currency} for 30 days`}>
          <Table
            rows={jobs}
            id={(j) => `${j.bucket} ${j.job}`}
            size={15}
            empty=""
            figures={[...Object.keys(figures), "One-time"]}
            columns={{
              Job: (j) => (
                <>
                  {j.job}
                  <small>{j.mirror ? `Mirror ${j.mirror}` : ownBuckets.size > 1 && nameOf(j.bucket)}</small>
                </>
              ),
              ...figures,
              "One-time": (j) => amount(j.once ?? 0),
            }}
          />
          <p class="footnote">
            One-time work, such as a verification or a first copy, is part of the total for 30 days after it
            ran. It is not extrapolated.
          </p>
        </Card>
      )}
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
        {mirrors.map(
          ({ name, prices: p }) =>
            p && (
              <p key={name}>
                Mirror {name}: {p.storage_per_gib} per GiB stored, {p.put_per_thousand} per 1,000 PUT or LIST,{" "}
                {p.get_per_thousand} per 1,000 GET or HEAD, and {p.egress_per_gib} per GiB of egress.
              </p>
            ),
        )}
        {cost.stores?.map((s) => (
          <p key={s.bucket} class="footnote">
            Bucket {nameOf(s.bucket)}: {s.text}
          </p>
        ))}
        <p class="footnote">The prices in the site's settings prevail over the built-in ones.</p>
      </Card>
    </>
  );
}

export function CostPage() {
  const cost = usePoll("GET /v1/cost", {}, 30_000);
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
