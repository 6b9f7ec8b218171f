// The manual's runbook. The node serves it, so it needs neither the internet nor a quorum.
import { Lexer, type MarkedToken, type Token } from "marked";
import { createContext, type ComponentChildren as Children } from "preact";
import { useContext, useEffect, useState } from "preact/hooks";
import { messageOf, send } from "../api";
import { words } from "../format";
import type { Live } from "../live";
import { Card, Empty, Heading, Loaded, Stale, Table } from "../ui";

interface Entry {
  id: string;
  title: string;
  tokens: Token[];
}

function entriesOf(markdown: string): Entry[] {
  const entries: Entry[] = [];
  for (const token of Lexer.lex(markdown) as MarkedToken[])
    if (token.type === "heading" && token.depth === 2)
      entries.push({
        id: token.text.toLowerCase().replaceAll(" ", "-"),
        title: words(token.text),
        tokens: [],
      });
    else entries.at(-1)?.tokens.push(token);
  return entries;
}

const Runbook = createContext<Live<Entry[]>>({});

/** Loads the runbook whenever the node connects, and keeps it readable after the node has failed. */
export function RunbookProvider({ children }: { children: Children }) {
  const [runbook, setRunbook] = useState<Live<Entry[]>>({});
  const stale = useContext(Stale);
  useEffect(() => {
    if (stale) return;
    send("GET /runbook.md")
      .then(async (response) => setRunbook({ data: entriesOf(await response.text()) }))
      .catch((e) => {
        const error = `cannot load the runbook: ${messageOf(e)}. Reload the page.`;
        setRunbook((old) => (old.data ? old : { error }));
      });
  }, [stale]);
  return <Runbook.Provider value={runbook}>{children}</Runbook.Provider>;
}

const elements = {
  paragraph: "p",
  heading: "h3",
  blockquote: "blockquote",
  list_item: "li",
  strong: "b",
  em: "em",
} as const;

const render = (tokens: Token[] = []): Children => (tokens as MarkedToken[]).map(renderToken);

/** Builds elements, never markup. Raw HTML and anything else without a case here is shown as text. */
function renderToken(token: MarkedToken): Children {
  switch (token.type) {
    case "paragraph":
    case "heading":
    case "blockquote":
    case "list_item":
    case "strong":
    case "em": {
      const Element = elements[token.type];
      return <Element>{render(token.tokens)}</Element>;
    }
    case "text":
      return token.tokens ? render(token.tokens) : token.text;
    case "escape":
      return token.text;
    case "codespan":
      return <code>{token.text}</code>;
    case "code":
      return <pre tabIndex={0}>{token.text}</pre>;
    case "list":
      return token.ordered ? (
        <ol start={Number(token.start)}>{render(token.items)}</ol>
      ) : (
        <ul>{render(token.items)}</ul>
      );
    case "table": {
      const columns = token.header.map(({ text }, i) => [
        text,
        (row: typeof token.header) => render(row[i]?.tokens),
      ]);
      return <Table rows={token.rows} empty="" columns={Object.fromEntries(columns)} />;
    }
    case "link": {
      // The node serves no other page of the manual, so a link to one becomes the name of its file.
      const [file, anchor] = token.href.split("#");
      return file ? (
        <>
          {render(token.tokens)} <cite>(manual: {file})</cite>
        </>
      ) : (
        <a href={`#/runbook/${anchor}`}>{render(token.tokens)}</a>
      );
    }
    default:
      return token.raw;
  }
}

const Prose = ({ tokens }: { tokens: Token[] }) => <div class="prose">{render(tokens)}</div>;

export function RunbookEntry({ code }: { code: string }) {
  const entry = useContext(Runbook).data?.find((e) => e.id === code);
  return entry ? (
    <details class="runbook">
      <summary>Runbook</summary>
      <Prose tokens={entry.tokens} />
    </details>
  ) : null;
}

export function RunbookPage({ id }: { id?: string }) {
  return (
    <>
      <Heading title="Runbook">
        {id && (
          <a class="button" href="#/runbook">
            All entries
          </a>
        )}
      </Heading>
      <Loaded from={useContext(Runbook)}>
        {(entries) => {
          const shown = entries.filter((e) => !id || e.id === id);
          if (!shown.length) return <Empty>The runbook has no such entry.</Empty>;
          return shown.map((e) => (
            <Card key={e.id} title={e.title}>
              <Prose tokens={e.tokens} />
            </Card>
          ));
        }}
      </Loaded>
    </>
  );
}
