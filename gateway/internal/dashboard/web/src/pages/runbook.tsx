// The manual's runbook. It is part of the bundle, so it needs neither the internet nor a quorum.
import type { ComponentChildren as Children } from "preact";
import source from "../../../../../../docs/runbook.md";
import { words } from "../format";
import { Card, Empty, Heading, Table } from "../ui";

const entries = source
  .split(/^## /m)
  .slice(1)
  .map((section) => {
    const [title = "", ...lines] = section.split("\n");
    return {
      id: title.toLowerCase().replaceAll(" ", "-"),
      title: words(title),
      text: lines.join("\n").trim(),
    };
  });

/** Renders code, bold text and links. A link to another page becomes the name of its file. */
function inline(text: string): Children {
  return text.split(/(`[^`]+`|\*\*[^*]+\*\*|\[[^\]]+\]\([^)]+\))/).map((part, i) => {
    if (i % 2 === 0) return part;
    if (part.startsWith("`")) return <code>{part.slice(1, -1)}</code>;
    if (part.startsWith("*")) return <b>{part.slice(2, -2)}</b>;
    const [label = "", target = ""] = part.slice(1, -1).split("](");
    const [file, anchor] = target.split("#");
    return file ? (
      <>
        {inline(label)} <cite>(manual: {file})</cite>
      </>
    ) : (
      <a href={`#/runbook/${anchor}`}>{inline(label)}</a>
    );
  });
}

function block(text: string) {
  if (text.startsWith("|")) {
    const [head = [], , ...rows] = text.split("\n").map((line) => line.split("|").slice(1, -1));
    const columns = head.map((name, i) => [name.trim(), (row: string[]) => inline(row[i] ?? "")] as const);
    return <Table rows={rows} empty="" columns={Object.fromEntries(columns)} />;
  }
  const [lead, ...items] = text.split(/^- /m);
  return (
    <>
      {lead && <p>{inline(lead)}</p>}
      {items.length > 0 && (
        <ul>
          {items.map((item) => (
            <li key={item}>{inline(item)}</li>
          ))}
        </ul>
      )}
    </>
  );
}

const Prose = ({ text }: { text: string }) => <div class="prose">{text.split(/\n\n+/).map(block)}</div>;

export function RunbookEntry({ code }: { code: string }) {
  const entry = entries.find((e) => e.id === code);
  return entry ? (
    <details class="runbook">
      <summary>Runbook</summary>
      <Prose text={entry.text} />
    </details>
  ) : null;
}

export function RunbookPage({ id }: { id?: string }) {
  const shown = entries.filter((e) => !id || e.id === id);
  return (
    <>
      <Heading title="Runbook">
        {id && (
          <a class="button" href="#/runbook">
            All entries
          </a>
        )}
      </Heading>
      {shown.map((e) => (
        <Card key={e.id} title={e.title}>
          <Prose text={e.text} />
        </Card>
      ))}
      {!shown.length && <Empty>The runbook has no such entry.</Empty>}
    </>
  );
}
