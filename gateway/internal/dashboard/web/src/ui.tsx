// Components that all pages share.
import { createContext, type ComponentChildren as Children } from "preact";
import { useContext, useState } from "preact/hooks";
import { url } from "./api";
import { bytes, number, sentence, shortID } from "./format";
import type { Problem, Tone } from "./health";
import type { Live } from "./live";
import type { Gathered } from "./types";

/** True inside a part of the page whose data is no longer current. */
export const Stale = createContext(false);

const icons = {
  overview: "M3 12h4l3-8 4 16 3-8h4",
  volumes: "M4 6c0-4 16-4 16 0s-16 4-16 0v12c0 4 16 4 16 0V6M4 12c0 4 16 4 16 0",
  nodes: "M3 4h18v6H3zM3 14h18v6H3zM7 7h.1M7 17h.1",
  targets: "M9 3v5M15 3v5M6 8h12v3a6 6 0 0 1-12 0zM12 17v4",
  events: "M12 3a9 9 0 1 0 .01 0M12 7v5l3 2",
  audit: "M5 3h14v18H5zM9 8h6M9 12h6M9 16h3",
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

export const Meter = ({ ratio, warn, children }: { ratio: number; warn?: boolean; children: Children }) => (
  <span class="meter">
    <span class={warn ? "bar warning" : "bar"}>
      <span style={{ width: `${Math.min(ratio || 0, 1) * 100}%` }} />
    </span>
    {children}
  </span>
);

export const Usage = ({ used, total, warnAt = 0.8 }: { used: number; total: number; warnAt?: number }) => (
  <Meter ratio={used / total} warn={used / total > warnAt}>
    {bytes(used)} of {bytes(total)}
  </Meter>
);

export const Search = ({ label, onInput }: { label: string; onInput: (lowercase: string) => void }) => (
  <input
    type="search"
    aria-label={label}
    placeholder={label}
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

export const Incomplete = ({ list }: { list: Gathered<unknown> }) =>
  list.unreachable.length ? (
    <Notice>
      This list is incomplete. Unreachable nodes: {list.unreachable.map((n) => shortID(n.node)).join(", ")}.
    </Notice>
  ) : null;

/** Returns the first page of a list, and a button that shows more. */
export function usePages<T>(rows: T[], size: number): [T[], Children] {
  const [limit, setLimit] = useState(size);
  return [
    rows.slice(0, limit),
    rows.length > limit && (
      <button class="more" onClick={() => setLimit(limit * 2)}>
        Show more ({number(rows.length - limit)} left)
      </button>
    ),
  ];
}

interface TableProps<T> {
  rows: T[];
  columns: Record<string, false | ((row: T) => Children)>;
  empty: string;
  /** Required for rows with actions, so that an open dialog stays with its row. */
  id?: (row: T) => string;
}

export function Table<T>({ rows, columns, empty, id }: TableProps<T>) {
  const [shown, more] = usePages(rows, 50);
  const cells = Object.entries(columns);
  if (!rows.length) return <Empty>{empty}</Empty>;
  return (
    <>
      <table>
        <thead>
          <tr>{cells.map(([name, cell]) => cell && <th key={name}>{name}</th>)}</tr>
        </thead>
        <tbody>
          {shown.map((row, i) => (
            <tr key={id?.(row) ?? i}>
              {cells.map(
                ([name, cell]) =>
                  cell && (
                    <td key={name} data-label={name}>
                      <div>{cell(row)}</div>
                    </td>
                  ),
              )}
            </tr>
          ))}
        </tbody>
      </table>
      {more}
    </>
  );
}

export function Problems({ list }: { list: Problem[] }) {
  if (!list.length) return null;
  return (
    <Card title="Problems">
      {list.map((p) => (
        <article key={p.title} class={`problem ${p.tone}`}>
          <Icon name={p.tone} />
          <div>
            <h3>{p.title}</h3>
            <p class="inline">
              {p.volumes.slice(0, 5).map((name) => (
                <VolumeLink key={name} name={name} />
              ))}
              {p.volumes.length > 5 && `and ${number(p.volumes.length - 5)} more`}
            </p>
            <small>{p.detail}</small>
          </div>
          <div>
            <p>
              <b>Next step:</b> {p.next}
            </p>
            <kbd>isergate {p.command}</kbd>
          </div>
        </article>
      ))}
    </Card>
  );
}
