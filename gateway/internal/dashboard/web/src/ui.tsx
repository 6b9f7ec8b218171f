// Components that all pages share.
import { createContext, type ComponentChildren as Children } from "preact";
import { useContext, useState } from "preact/hooks";
import { url } from "./api";
import { nodeName } from "./fleet";
import { bytes, number, sentence } from "./format";
import type { Live } from "./live";
import type { Gathered, Overview } from "./types";

export type Tone = "ok" | "info" | "warning" | "critical" | "neutral";

/** True inside a part of the page whose data is no longer current. */
export const Stale = createContext(false);

/** The current overview. Unlike props, it stays current in an open dialog. */
export const Site = createContext<Overview | undefined>(undefined);

export const NodeName = ({ id }: { id?: string }) => <>{nodeName(useContext(Site) ?? { nodes: [] }, id)}</>;

const icons = {
  overview: "M3 12h4l3-8 4 16 3-8h4",
  performance: "M4 4v16h16M8 15l4-5 3 3 5-7",
  runbook: "M12 6c-2-2-6-2-9-1v14c3-1 7-1 9 1 2-2 6-2 9-1V5c-3-1-7-1-9 1v14",
  volumes: "M4 6c0-4 16-4 16 0s-16 4-16 0v12c0 4 16 4 16 0V6M4 12c0 4 16 4 16 0",
  hosts: "M3 5h18v11H3zM8 20h8M12 16v4",
  nodes: "M3 4h18v6H3zM3 14h18v6H3zM7 7h.1M7 17h.1",
  recovery: "M12 3l8 3v6c0 5-4 8-8 9-4-1-8-4-8-9V6zM9 12l2 2 4-4",
  targets: "M9 3v5M15 3v5M6 8h12v3a6 6 0 0 1-12 0zM12 17v4",
  jobs: "M4 11a8 8 0 0 1 15-3M19 3v5h-5M20 13a8 8 0 0 1-15 3M5 21v-5h5",
  events: "M12 3a9 9 0 1 0 .01 0M12 7v5l3 2",
  audit: "M5 3h14v18H5zM9 8h6M9 12h6M9 16h3",
  cost: "M12 3v18M17 7c-2-3-10-3-10 1 0 5 10 3 10 8 0 4-8 4-10 1",
  administration: "M4 7h9M17 7h3M4 17h3M11 17h9M15 5a2 2 0 1 0 .01 0M9 15a2 2 0 1 0 .01 0",
  settings: "M12 3l8 4.5v9L12 21l-8-4.5v-9zM12 9a3 3 0 1 0 .01 0",
  lock: "M5 11h14v10H5zM8 11V7a4 4 0 0 1 8 0v4",
  info: "M12 3a9 9 0 1 0 .01 0M12 11v5M12 8h.01",
  ok: "M12 3a9 9 0 1 0 .01 0M8 12l3 3 5-6",
  warning: "M12 3 2 20h20zM12 10v4M12 17h.01",
  critical: "M8 3h8l5 5v8l-5 5H8l-5-5V8zM12 8v5M12 16h.01",
  neutral: "M12 3a9 9 0 1 0 .01 0M8 12h8",
};

export const Icon = ({ name }: { name: keyof typeof icons }) => (
  <svg class="icon" viewBox="0 0 24 24" aria-hidden="true">
    <path d={icons[name]} />
  </svg>
);

export const Badge = ({ tone = "neutral", children }: { tone?: Tone; children: Children }) => (
  <span class={`badge ${tone}`}>{children}</span>
);

/** A badge for a current state. Stale data never looks healthy. */
export const Status = ({ tone, title }: { tone: Tone; title: string }) =>
  useContext(Stale) && tone === "ok" ? <Badge>Stale</Badge> : <Badge tone={tone}>{title}</Badge>;

export const VolumeLink = ({ name }: { name: string }) => (
  <a class="name" href={url`#/volumes/${name}`}>
    {name}
  </a>
);

export const Notice = ({ tone = "warning", children }: { tone?: Tone; children: Children }) => (
  <p class={`notice ${tone}`} role="alert">
    {children}
  </p>
);

export const Empty = ({ children }: { children: Children }) => <p class="empty">{children}</p>;

export const Heading = ({
  title,
  status,
  children,
}: {
  title: string;
  status?: Children;
  children?: Children;
}) => (
  <header class="heading">
    <h1>{title}</h1>
    {status}
    <div class="actions">{children}</div>
  </header>
);

export const Card = ({
  title,
  actions,
  children,
}: {
  title?: string;
  actions?: Children;
  children: Children;
}) => (
  <section class="card">
    {title && (
      <header>
        <h2>{title}</h2>
        <div class="actions">{actions}</div>
      </header>
    )}
    {children}
  </section>
);

export function Tile(props: {
  label: string;
  value: string;
  note: Children;
  remark?: Children;
  tone?: Tone;
}) {
  const { value, note, remark, tone } = useContext(Stale)
    ? { value: "Unknown", note: `Last seen: ${props.value}`, remark: null, tone: "neutral" }
    : props;
  return (
    <section class={`card tile ${tone ?? ""}`}>
      <h2>{props.label}</h2>
      <strong>{value}</strong>
      <small>{note}</small>
      {remark && <small>{remark}</small>}
    </section>
  );
}

export const Facts = ({ of }: { of: Record<string, Children> }) => (
  <dl class="facts">
    {Object.entries(of).map(
      ([name, value]) =>
        value != null && (
          <div key={name}>
            <dt>{name}</dt>
            <dd>{value}</dd>
          </div>
        ),
    )}
  </dl>
);

/** Folds away what daily work does not need. */
export const Details = ({
  title = "Details",
  onToggle,
  children,
}: {
  title?: string;
  onToggle?: (open: boolean) => void;
  children: Children;
}) => (
  <details class="details" onToggle={(e) => onToggle?.(e.currentTarget.open)}>
    <summary>{title}</summary>
    <div>{children}</div>
  </details>
);

/** The button that shows or hides the rest of a page. */
export const Fold = ({ open, set, what }: { open: boolean; set: (open: boolean) => void; what: string }) => (
  <p>
    <button aria-expanded={open} onClick={() => set(!open)}>
      {open ? "Hide" : "Show"} {what}
    </button>
  </p>
);

export const Meter = ({ ratio, warn, children }: { ratio: number; warn?: boolean; children: Children }) => (
  <span class="meter">
    <span class={warn ? "bar warning" : "bar"}>
      <span style={{ width: `${Math.min(ratio || 0, 1) * 100}%` }} />
    </span>
    {children}
  </span>
);

export const Usage = ({ used, total, warn }: { used: number; total: number; warn?: boolean }) => (
  <Meter ratio={used / total} warn={warn}>
    {bytes(used)} of {bytes(total)}
  </Meter>
);

export const Search = ({
  label,
  value,
  onInput,
}: {
  label: string;
  value?: string;
  onInput: (lowercase: string) => void;
}) => (
  <input
    type="search"
    aria-label={label}
    placeholder={label}
    defaultValue={value}
    onInput={(e) => onInput(e.currentTarget.value.trim().toLowerCase())}
  />
);

export const contains = (fields: unknown[], query: string) => fields.join(" ").toLowerCase().includes(query);

/** Renders the loading, error and stale states of polled data. */
export function Loaded<T>({
  from: { data, error },
  children,
}: {
  from: Live<T>;
  children: (data: T) => Children;
}) {
  const pageStale = useContext(Stale);
  if (!data)
    return error ? (
      <Notice tone="critical">{sentence(error)}</Notice>
    ) : (
      <p class="empty loading" role="status">
        Loading…
      </p>
    );
  return (
    <Stale.Provider value={pageStale || !!error}>
      {error && !pageStale && <Notice>Stale data: {error}</Notice>}
      {children(data)}
    </Stale.Provider>
  );
}

export const Incomplete = ({ list }: { list: Pick<Gathered<unknown>, "unreachable"> }) =>
  list.unreachable.length ? (
    <Notice>
      This list is incomplete. Unreachable nodes:{" "}
      {list.unreachable.map((n, i) => [i > 0 && ", ", <NodeName key={n.node} id={n.node} />])}.
    </Notice>
  ) : null;

/** Returns one page of a list, and the buttons that turn it. Another view starts on its first page. */
export function usePages<T>(rows: T[], size: number, view = ""): [T[], Children] {
  const [turned, turn] = useState({ view, page: 0 });
  const setPage = (page: number) => turn({ view, page });
  const wanted = turned.view === view ? turned.page : 0;
  const page = Math.min(wanted, Math.max(0, Math.ceil(rows.length / size) - 1));
  const [start, end] = [page * size, Math.min((page + 1) * size, rows.length)];
  return [
    rows.slice(start, end),
    rows.length > size && (
      <div class="pager">
        {number(start + 1)}–{number(end)} of {number(rows.length)}
        <button type="button" disabled={!page} onClick={() => setPage(page - 1)}>
          Previous
        </button>
        <button type="button" disabled={end === rows.length} onClick={() => setPage(page + 1)}>
          Next
        </button>
      </div>
    ),
  ];
}

/** The order is a column's name, after a "-" if it descends. */
export interface Sorting {
  order: string;
  columns: string[];
  firstOrder: (column: string) => string;
  set: (order: string) => void;
}

function ColumnHead({ name, figure, sorting }: { name: string; figure: boolean; sorting?: Sorting }) {
  const align = figure ? "figure" : undefined;
  if (!sorting?.columns.includes(name)) return <th class={align}>{name}</th>;
  const { order, firstOrder, set } = sorting;
  const direction = order === name ? "ascending" : order === `-${name}` ? "descending" : undefined;
  const next = direction === "ascending" ? `-${name}` : direction ? name : firstOrder(name);
  return (
    <th class={align} aria-sort={direction}>
      <button onClick={() => set(next)}>{name}</button>
    </th>
  );
}

interface TableProps<T> {
  rows: T[];
  columns: Record<string, false | ((row: T) => Children)>;
  empty: string;
  /** Required for rows with actions, so that an open dialog stays with its row. */
  id?: (row: T) => string;
  /** Rows per page. */
  size?: number;
  /** The columns of numbers, which are aligned to the right. */
  figures?: string[];
  sorting?: Sorting;
  view?: string;
}

export function Table<T>({
  rows,
  columns,
  empty,
  id,
  size = 50,
  figures = [],
  sorting,
  view,
}: TableProps<T>) {
  const [shown, pager] = usePages(rows, size, view);
  const cells = Object.entries(columns);
  if (!rows.length) return <Empty>{empty}</Empty>;
  return (
    <>
      <table>
        <thead>
          <tr>
            {cells.map(
              ([name, cell]) =>
                cell && (
                  <ColumnHead key={name} name={name} figure={figures.includes(name)} sorting={sorting} />
                ),
            )}
          </tr>
        </thead>
        <tbody>
          {shown.map((row, i) => (
            <tr key={id?.(row) ?? i}>
              {cells.map(
                ([name, cell]) =>
                  cell && (
                    <td
                      key={name}
                      data-label={name}
                      data-sorted={sorting?.order.replace(/^-/, "") === name || undefined}
                      class={figures.includes(name) ? "figure" : undefined}
                    >
                      <div>{cell(row)}</div>
                    </td>
                  ),
              )}
            </tr>
          ))}
        </tbody>
      </table>
      {pager}
    </>
  );
}

export function Copy({ text }: { text: string }) {
  const [label, setLabel] = useState("Copy");
  const copy = () =>
    navigator.clipboard.writeText(text).then(
      () => setLabel("Copied"),
      () => setLabel("Copy failed"),
    );
  return (
    <button type="button" aria-live="polite" onClick={copy} onBlur={() => setLabel("Copy")}>
      {label}
    </button>
  );
}

/** A secret that the server returns only once. */
export const ShownOnce = ({ text }: { text: string }) => (
  <div class="secret">
    <pre>{text}</pre>
    <Copy text={text} />
  </div>
);

/** A command line. A browser would otherwise break it after the hyphens of a flag. */
export const Command = ({ text }: { text: string }) => (
  <>{text.split(/(?<=\s)(-[\w-]+)/).map((part, i) => (i % 2 ? <span class="flag">{part}</span> : part))}</>
);

/** A shell script, with its comments dimmed. */
export const Script = ({ text }: { text: string }) => (
  <pre tabIndex={0}>
    {text
      .split(/^/m)
      .map((line) => (line.startsWith("#") ? <span class="comment">{line}</span> : <Command text={line} />))}
  </pre>
);

/** Commands in a dialog, for pasting into a shell. The place says where they belong. */
export const Commands = ({ text, place }: { text: string; place?: string }) => (
  <div class="commands">
    <header>
      <small>{place}</small>
      <Copy text={text} />
    </header>
    <Script text={text} />
  </div>
);
