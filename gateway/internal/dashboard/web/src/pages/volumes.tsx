import { standbyRole } from "../standby";
import type { ComponentChildren as Children } from "preact";
import { useState } from "preact/hooks";
import { CreateVolume } from "../actions";
import { BulkActions, useSelection } from "../bulk";
import { presetOf } from "../durability";
import {
  choices,
  facetsOf,
  filterVolumes,
  hostsOf,
  iops,
  labelsOf,
  nodeName,
  policyOf,
  sorted,
  sum,
  throughput,
  volumeKeys,
  type Facet,
} from "../fleet";
import { isAdmin, mayChange } from "../form";
import { bytes, compact, count, duration, number, sentence } from "../format";
import { Latency } from "../load";
import { ImportImage } from "../images";
import { VolumeStatus } from "../problems";
import { Schedules } from "../schedules";
import type { Overview, VolumeSummary } from "../types";
import { Card, Heading, Icon, Table, VolumeLink, type Sorting } from "../ui";
import { describeTrash } from "./trash";

/** Shows a figure only if the owner has reported it. */
const reported = (cell: (v: VolumeSummary) => Children) => (v: VolumeSummary) =>
  (!v.stale && cell(v)) || <span class="muted">–</span>;

function Hosts({ volume }: { volume: VolumeSummary }) {
  const [first, ...others] = hostsOf(volume);
  if (!first) return <span class="muted">–</span>;
  return (
    <span
      class={volume.mappings[0]?.host ? "clipped" : "clipped muted"}
      title={[first, ...others].join("\n")}
    >
      {first.slice(first.indexOf(":") + 1)}
      {others.length > 0 && ` +${others.length}`}
    </span>
  );
}

interface TableProps {
  overview: Overview;
  volumes: VolumeSummary[];
  empty: string;
  sorting?: Sorting;
  view?: string;
  /** Replaces the load with the safeguards that each volume lacks. */
  showCoverage?: boolean;
  box?: (v: VolumeSummary) => Children;
}

export const VolumeTable = ({
  overview: o,
  volumes,
  empty,
  sorting,
  view,
  showCoverage,
  box,
}: TableProps) => (
  <div class="dense">
    <Table
      rows={volumes}
      id={(v) => v.uuid}
      empty={
        o.volumes.length
          ? empty
          : standbyRole(o) === "following"
            ? "This standby serves no volumes. The overview lists those that it follows."
            : "No volumes yet. Create one for a host."
      }
      sorting={sorting}
      view={view}
      figures={["IOPS", "Throughput", "Latency", "Size", "Stored", "Lag"]}
      columns={{
        Name: (v) => (
          <div class="check">
            {box?.(v)}
            <div>
              <VolumeLink name={v.name} />
              {v.protected && (
                <span role="img" aria-label="Protected" title="Protected">
                  <Icon name="lock" />
                </span>
              )}
              <small class="clipped" title={labelsOf(v).join("\n")}>
                {labelsOf(v).join(" ")}
              </small>
            </div>
          </div>
        ),
        Status: (v) => <VolumeStatus volume={v} />,
        Host: (v) => <Hosts volume={v} />,
        Durability: (v) => {
          const preset = presetOf(v.policy, o.member);
          return (
            <>
              {sentence(preset)}
              {preset === "custom" && <small>{policyOf(v)}</small>}
            </>
          );
        },
        Lacks: !!showCoverage && ((v) => v.lacks?.join(", ")),
        IOPS: !showCoverage && reported((v) => v.load && compact(iops(v.load))),
        Throughput: !showCoverage && reported((v) => v.load && `${bytes(throughput(v.load))}/s`),
        Latency: !showCoverage && reported((v) => v.load && <Latency load={v.load} />),
        Size: (v) => bytes(v.size_bytes),
        Stored: reported((v) => bytes(v.stored_bytes)),
        Lag: reported(
          (v) =>
            v.dirty_bytes > 0 && (
              <>
                {duration(v.rpo_seconds)}
                <small>{bytes(v.dirty_bytes)}</small>
              </>
            ),
        ),
        Owner: o.member && ((v) => <span class="clipped">{nodeName(o, v.owner)}</span>),
      }}
    />
  </div>
);

interface FilterProps {
  name: string;
  facet: Facet;
  volumes: VolumeSummary[];
  value: string;
  choose: (value: string) => void;
}

function Filter({ name, facet, volumes, value, choose }: FilterProps) {
  const options = choices(volumes, facet);
  if (value && !options.some(([option]) => option === value))
    options.unshift([value, volumes.filter((v) => facet.values(v).includes(value)).length]);
  return (
    <select
      aria-label={sentence(name)}
      class={value && "chosen"}
      value={value}
      onChange={(e) => choose(e.currentTarget.value)}
    >
      <option value="">{value ? `Any ${name}` : sentence(name)}</option>
      {options.map(([option, n]) => (
        <option key={option} value={option}>
          {facet.text?.(option) ?? option} ({number(n)})
        </option>
      ))}
    </select>
  );
}

export function VolumesPage({ overview: o, query }: { overview: Overview; query: string }) {
  const [view, setView] = useState(new URLSearchParams(query));
  const [unfolded, unfold] = useState(false); // the filters, on a phone
  // The filters and the order are in the URL, so that a bookmark and the back button keep them.
  function show(next: URLSearchParams) {
    history.replaceState(null, "", next.size ? `#/volumes?${next}` : "#/volumes");
    setView(next);
  }
  const choose = (name: string) => (value: string) =>
    show(
      new URLSearchParams(
        Object.entries({ ...Object.fromEntries(view), [name]: value }).filter(([, v]) => v),
      ),
    );

  const keys = volumeKeys(o);
  const order = view.get("sort") ?? "-Status";
  const volumes = sorted(filterVolumes(o, view), keys, order);
  const selection = useSelection(volumes);
  const firstOrder = (column: string) =>
    ["Name", "Host", "Durability", "Owner"].includes(column) ? column : `-${column}`;
  const sorting = { order, columns: Object.keys(keys), firstOrder, set: choose("sort") };
  const showCoverage = view.has("coverage");
  const known = volumes.filter((v) => !v.stale);
  return (
    <>
      <Heading title="Volumes">
        {isAdmin() && (
          <a class="button" href="#/restore">
            Restore
          </a>
        )}
        <ImportImage overview={o} />
        <CreateVolume overview={o} />
      </Heading>
      <div class={unfolded ? "filters open" : "filters"} role="search">
        <input
          type="search"
          aria-label="Filter volumes"
          placeholder="Filter volumes"
          value={view.get("q") ?? ""}
          onInput={(e) => choose("q")(e.currentTarget.value)}
        />
        <button class="phone" aria-expanded={unfolded} onClick={() => unfold(!unfolded)}>
          Filters
        </button>
        {Object.entries(facetsOf(o)).map(([name, facet]) => (
          <Filter
            key={name}
            name={name}
            facet={facet}
            volumes={o.volumes}
            value={view.get(name) ?? ""}
            choose={choose(name)}
          />
        ))}
        <select
          class="phone"
          aria-label="Order"
          value={firstOrder(order.replace(/^-/, ""))}
          onChange={(e) => sorting.set(e.currentTarget.value)}
        >
          {sorting.columns.map((column) => (
            <option key={column} value={firstOrder(column)}>
              Sort by {column}
            </option>
          ))}
        </select>
        <button class="reset" disabled={!view.size} onClick={() => show(new URLSearchParams())}>
          Reset
        </button>
      </div>
      <p class="muted totals">
        {volumes.length < o.volumes.length && `${number(volumes.length)} of `}
        {count(o.volumes.length, "volume")} · {bytes(sum(volumes, (v) => v.size_bytes))} provisioned
        <span class="wide">
          {" "}
          · {bytes(sum(known, (v) => v.stored_bytes))} stored · {compact(sum(known, (v) => iops(v.load)))}{" "}
          IOPS · {bytes(sum(known, (v) => throughput(v.load)))}/s
        </span>
        {known.length < volumes.length && ` · ${number(volumes.length - known.length)} not reporting`}
        {o.trashed.length > 0 && (
          <a class="actions" href="#/trash">
            Trash: {describeTrash(o)}
          </a>
        )}
      </p>
      {showCoverage && <Schedules />}
      <Card>
        {mayChange() && (
          <header class="toolbar">
            {selection.all}
            <BulkActions selection={selection} overview={o} />
          </header>
        )}
        <VolumeTable
          view={String(view)}
          overview={o}
          volumes={volumes}
          sorting={sorting}
          box={selection.box}
          showCoverage={showCoverage}
          empty="No volume matches the filters."
        />
      </Card>
    </>
  );
}
