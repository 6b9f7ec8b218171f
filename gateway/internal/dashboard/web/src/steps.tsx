// What to do for hosts when their disks change. The gateway writes the steps and the scripts.
import type { ComponentChildren as Children } from "preact";
import { useEffect, useState } from "preact/hooks";
import { call, messageOf } from "./api";
import { mayChange, Select } from "./form";
import { kindNames } from "./hostfields";
import { usePoll, type Live } from "./live";
import type { HostScript, HostStep } from "./types";
import { Commands, Details, Loaded, Notice } from "./ui";

/** The changes of gateway/api/steps.go. */
export type Change = "create" | "clone" | "attach" | "resize" | "release" | "revert" | "detach";

const pollMs = 10_000;

/** The commands that connect a host to all its disks. Without a kind, they follow the host's own. */
export function ConnectScript({ host, kind }: { host: string; kind?: string }) {
  const [script, setScript] = useState<Live<HostScript>>({});
  useEffect(() => {
    let current = true;
    setScript({});
    call("POST /v1/hosts/{host}/connect", { host }, { kind }).then(
      (data) => current && setScript({ data }),
      (error) => current && setScript({ error: messageOf(error) }),
    );
    return () => void (current = false);
  }, [host, kind]);
  return (
    <>
      <p>Run this as an administrator. It contains the host's CHAP secret.</p>
      {script.data?.warning && <Notice>Note: {script.data.warning}.</Notice>}
      <Loaded from={script}>{({ text }) => <Commands text={text} place={`On ${host}`} />}</Loaded>
    </>
  );
}

/** The same for a host whose kind is not set. */
export function ScriptOfAnyKind({ host, initial = "multipath" }: { host: string; initial?: string }) {
  const [kind, setKind] = useState(initial);
  return (
    <>
      <Select label="Kind of host" name="kind" initial={kind} options={kindNames} onChange={setKind} />
      <ConnectScript host={host} kind={kind} />
    </>
  );
}

function Step({ step: s }: { step: HostStep }) {
  const [unfolded, setUnfolded] = useState(false); // the script has a secret, so it is fetched only on demand
  const host = s.host ?? "the host";
  return (
    <li>
      <p>{s.text}</p>
      {s.commands && <Commands text={s.commands} place={s.on_host ? `On ${host}` : "On a gateway node"} />}
      {s.connect_kind && mayChange() && (
        <Details title={`Or paste the script on ${host}`} onToggle={setUnfolded}>
          {unfolded && <ConnectScript host={host} kind={s.connect_kind} />}
        </Details>
      )}
      {s.xml && <Commands text={s.xml} place="That adds this to the guest's definition" />}
    </li>
  );
}

/** The steps for one host of a volume, or for all. If there are none, it shows its children. */
export function Steps(props: {
  title: string;
  volume: string;
  change: Change;
  host?: string;
  children?: Children;
}) {
  const { volume: name, change, host } = props;
  const steps = usePoll("GET /v1/volumes/{name}/steps", { name, change, host }, pollMs);
  return (
    <Loaded from={steps}>
      {(all) =>
        all.length ? (
          <>
            <h3>{props.title}</h3>
            <ol class="host-steps">
              {all.map((step) => (
                <Step key={`${step.host} ${step.text}`} step={step} />
              ))}
            </ol>
          </>
        ) : (
          props.children
        )
      }
    </Loaded>
  );
}
