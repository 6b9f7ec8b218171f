import { useState } from "preact/hooks";
import { ACLActions, GrantAccess, RefusedLogins } from "../access";
import { CreateTarget, DeleteTarget, Unmap } from "../actions";
import { url } from "../api";
import { mayChange } from "../form";
import { timestamp } from "../format";
import { usePoll } from "../live";
import { RecoveryDrill } from "../snapshots";
import type { Overview, Target } from "../types";
import {
  Badge,
  Card,
  contains,
  Empty,
  Heading,
  Incomplete,
  Loaded,
  NodeName,
  Search,
  Table,
  usePages,
  VolumeLink,
} from "../ui";

export const ConnectLink = ({ target }: { target: string }) => (
  <a class="button" href={url`#/targets/${target}`}>
    Connect
  </a>
);

export function Initiators({ targets }: { targets: string[] }) {
  const sessions = usePoll("GET /v1/cluster/sessions");
  const wanted = new Set(targets);
  return (
    <Card title="Connected initiators">
      <Loaded from={sessions}>
        {(list) => (
          <>
            <Incomplete list={list} />
            <Table
              rows={list.items.filter((s) => wanted.has(s.target))}
              empty="No initiator is connected."
              columns={{
                Initiator: (s) => (
                  <>
                    {s.host_name ?? s.initiator}
                    {s.host_name && <small>{s.initiator}</small>}
                    <small>{s.alias}</small>
                  </>
                ),
                Target: targets.length > 1 && ((s) => s.target),
                Transport: (s) => (
                  <div class="inline">
                    <Badge>{s.transport.toUpperCase().replace("ISER", "iSER")}</Badge>
                    {s.provider === "iwarp" && "software iWARP"}
                    {s.device && `${s.device} (${s.provider}, ${s.link})`}
                  </div>
                ),
                Address: (s) => s.connections.join(", "),
                Node: (s) => <NodeName id={s.node} />,
                Since: (s) => <time>{timestamp(s.started)}</time>,
              }}
            />
          </>
        )}
      </Loaded>
    </Card>
  );
}

const TargetCard = ({ target: t }: { target: Target }) => (
  <Card
    title={t.host ? `Host ${t.host_name ?? t.host}` : t.name}
    actions={
      <>
        {t.open && <Badge tone="warning">Open to all</Badge>}
        <ConnectLink target={t.name} />
        <GrantAccess target={t.name} />
        <RecoveryDrill target={t.name} />
        {!t.luns.length && <DeleteTarget target={t.name} />}
      </>
    }
  >
    <div class="columns split">
      <div>
        <Table
          rows={t.luns}
          size={8}
          id={(l) => `${l.number}/${l.uuid}`}
          empty="No LUNs. Map a volume from its page."
          columns={{
            LUN: (l) => (l.read_only ? `${l.number} (read-only)` : l.number),
            Volume: (l) => (
              <>
                {l.from ? l.volume : <VolumeLink name={l.volume} />}
                {l.snapshot && `@${l.snapshot}`}
                {l.from && <small title={l.from}>Recovery drill</small>}
              </>
            ),
            Actions:
              mayChange() &&
              ((l) => (
                <Unmap
                  target={t.name}
                  lun={l.number}
                  volume={l.snapshot ? `${l.volume}@${l.snapshot}` : l.volume}
                />
              )),
          }}
        />
      </div>
      <div>
        <Table
          rows={t.acls}
          size={8}
          id={(a) => a.initiator}
          empty={t.open ? "No ACL entries." : "No initiator may log in. Grant access to one."}
          columns={{
            "Allowed initiator": (a) => a.initiator,
            Authentication: (a) => (
              <>
                {a.mutual_user ? "Mutual CHAP" : a.chap_user ? "CHAP" : "None"}
                {a.rotating && <small>Rotating</small>}
              </>
            ),
            Actions: mayChange() && ((a) => <ACLActions target={t.name} acl={a} />),
          }}
        />
      </div>
    </div>
    {t.host && <p class="footnote">Target {t.name}</p>}
  </Card>
);

export function TargetsPage({ overview }: { overview: Overview }) {
  const targets = usePoll("GET /v1/targets");
  const [query, setQuery] = useState("");
  const matching = (targets.data ?? []).filter((t) =>
    contains([t.name, t.host_name, ...t.luns.map((l) => l.volume), ...t.acls.map((a) => a.initiator)], query),
  );
  const [shown, pager] = usePages(matching, 10, query);
  return (
    <>
      <Heading title="Targets">
        <Search label="Filter targets" onInput={setQuery} />
        <CreateTarget />
      </Heading>
      <RefusedLogins list={overview.refused_logins} />
      <Loaded from={targets}>
        {() =>
          shown.length ? (
            <>
              {shown.map((t) => (
                <TargetCard key={t.name} target={t} />
              ))}
              {pager}
              <Initiators targets={matching.map((t) => t.name)} />
            </>
          ) : (
            <Card>
              <Empty>
                {query
                  ? "No target matches the filter."
                  : "No targets yet. Initiators log in to a target to reach its volumes."}
              </Empty>
            </Card>
          )
        }
      </Loaded>
    </>
  );
}
