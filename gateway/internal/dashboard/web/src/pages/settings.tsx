// The settings of the site and of its nodes.
import { useState } from "preact/hooks";
import { call } from "../api";
import { isChanged, needsAttention } from "../changes";
import { Dialog, Field, isAdmin, Select, type Progress } from "../form";
import { count, sentence } from "../format";
import { usePoll } from "../live";
import { quote } from "../shell";
import type { ChangeSettings, Setting, SettingOnNodes, Settings } from "../types";
import { Badge, Card, Commands, contains, Empty, Fold, Heading, Loaded, Notice, Search, Table } from "../ui";

/** Each card takes the keys that no earlier one has. */
const cards: [string, RegExp][] = [
  ["Protection and alerts", /^(deletion_delay|encryption|open|webhook)/],
  ["Prices", /^cost/],
  ["Bucket and uploads", /^(s3_key|bucket|destage)/],
  ["Cache and memory", /^(cache|memory)/],
  ["Collection and scrub", /^(gc|scrub)/],
  ["Other settings", /./],
];
const nodeCard = "In each node's file";
const [attentionCard, changedCard] = ["Needs a restart or differs between nodes", "Changed"];

function cardOf(s: Setting) {
  if (needsAttention(s)) return attentionCard;
  if (isChanged(s)) return changedCard;
  return s.access === "file" ? nodeCard : cards.find(([, keys]) => keys.test(s.key))?.[0];
}

const isOfInterest = (s: Setting) => s.access !== "file" || s.values.some((v) => v.value);
const sources: Record<string, string> = { site: "Site", file: "Node's file", flag: "Command line" };
const siteValue = (s: Setting) => s.values.find((v) => v.source === "site");
const present = (s: Setting) => (siteValue(s) ?? s.values[0])?.value ?? "";

function Values({ of }: { of: Setting }) {
  const nodes = (v: SettingOnNodes) => (of.values.length > 1 ? `, on ${v.nodes.join(", ")}` : "");
  return of.values.map((v) => (
    <div key={v.nodes.join()}>
      {v.source === "default" ? v.words : <b>{v.words}</b>}{" "}
      {v.until_restart && <Badge tone="warning">Restart needed</Badge>}
      <small>
        {sources[v.source] ?? "Default"}
        {nodes(v)}
        {v.until_restart && `; ${v.until_restart} until a restart of ${v.nodes.join(", ")}`}
      </small>
    </div>
  ));
}

const Unreachable = ({ of }: { of: Settings }) =>
  of.unreachable.length > 0 && (
    <Notice>No answer from {of.unreachable.join(", ")}. A node applies changes when it returns.</Notice>
  );

async function change(request: ChangeSettings, { show }: Progress) {
  const result = await call("PATCH /v1/settings", {}, request);
  show(
    <>
      <p>{result.changed ? "The setting is now:" : "Nothing was changed. The setting is:"}</p>
      {result.items.map((s) => (
        <Values key={s.key} of={s} />
      ))}
      {result.warnings?.map((text) => (
        <Notice key={text}>{sentence(text)}</Notice>
      ))}
      <Unreachable of={result} />
    </>,
  );
}

interface DialogProps {
  setting: Setting;
  onClose: () => void;
}

const Change = ({ setting: s, onClose }: DialogProps) => (
  <Dialog
    onClose={onClose}
    label="Change"
    title={`Change ${s.key}`}
    submit={(value, progress) => {
      const text = value("value").trim();
      const edit = text ? { set: { [s.key]: text } } : { unset: [s.key] };
      return change({ ...edit, force: !!value("force") }, progress);
    }}
  >
    <p>
      {s.summary}. Each node checks the value, and applies it{" "}
      {s.needs_restart ? "at its next restart" : "at once"}.
    </p>
    <Field
      label="Value"
      name="value"
      defaultValue={present(s)}
      hint="Leave it empty to return to each node's file or the default."
    />
    <Select
      label="If it looks like a mistake"
      name="force"
      options={{ "": "Refuse it", yes: "Accept it (--force)" }}
    />
  </Dialog>
);

function commandFor(s: Setting) {
  if (s.key === "s3_key") return "isergate config set --s3-credentials FILE";
  if (s.key === "webhook.token") return "isergate config set webhook.token=@FILE";
  return `isergate config set ${s.key}=${s.key === "webhook.url" ? "URL" : quote(present(s) || "VALUE")}`;
}

const ShowCommand = ({ setting, onClose }: DialogProps) => (
  <Dialog label={`Change ${setting.key}`} onClose={onClose}>
    <p>
      A stolen login must not be able to change this setting. Run this as root on any one node, with the new
      value:
    </p>
    <Commands text={commandFor(setting)} />
  </Dialog>
);

const SettingsCard = ({
  title,
  settings,
  edit,
}: {
  title: string;
  settings: Setting[];
  edit: (s: Setting) => void;
}) =>
  settings.length > 0 && (
    <Card title={title}>
      <div class="settings">
        <Table
          rows={settings}
          id={(s) => s.key}
          empty=""
          columns={{
            Setting: (s) => (
              <>
                <code>{s.key}</code>
                <small>{s.summary}</small>
              </>
            ),
            "Value and source": (s) => <Values of={s} />,
            Actions:
              title !== nodeCard &&
              ((s) =>
                s.access !== "file" && (
                  <button onClick={() => edit(s)}>{s.access === "admin" ? "Change" : "Show command"}</button>
                )),
          }}
        />
      </div>
    </Card>
  );

function SettingsList({ query }: { query: string }) {
  const list = usePoll("GET /v1/settings");
  const [unfolded, unfold] = useState(false);
  // The dialog outlasts the row, which a change moves to another card.
  const [edited, edit] = useState<Setting>();
  const Editor = edited?.access === "admin" ? Change : ShowCommand;
  const matches = (s: Setting) =>
    contains([s.key, s.summary, ...s.values.flatMap((v) => [v.words, v.source])], query);
  const settings = list.data?.items.filter((s) => isOfInterest(s) && matches(s)) ?? [];
  const others = settings.filter((s) => !needsAttention(s) && !isChanged(s)).length;
  const card = (title: string) => (
    <SettingsCard
      key={title}
      title={title}
      settings={settings.filter((s) => cardOf(s) === title)}
      edit={edit}
    />
  );
  return (
    <Loaded from={list}>
      {(all) => (
        <>
          <Unreachable of={all} />
          {[attentionCard, changedCard].map(card)}
          {!query && others === settings.length && (
            <Card>
              <Empty>No setting of the site differs from its default.</Empty>
            </Card>
          )}
          {!query && <Fold open={unfolded} set={unfold} what={count(others, "other setting")} />}
          {(query || unfolded) && [...cards.map(([title]) => title), nodeCard].map(card)}
          {!settings.length && <Empty>No setting matches.</Empty>}
          {edited && <Editor setting={edited} onClose={() => edit(undefined)} />}
        </>
      )}
    </Loaded>
  );
}

export function SettingsPage() {
  const [query, setQuery] = useState("");
  return (
    <>
      <Heading title="Settings">
        <Search label="Filter" onInput={setQuery} />
      </Heading>
      {isAdmin() ? <SettingsList query={query} /> : <Empty>This page needs the role admin.</Empty>}
    </>
  );
}
