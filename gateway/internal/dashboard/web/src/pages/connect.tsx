import { useState } from "preact/hooks";
import { usePoll } from "../live";
import { Card, Copy, Heading, Loaded, Script } from "../ui";

export const clientKinds = {
  linux: "Linux (TCP)",
  "linux-iser": "Linux (iSER)",
  multipath: "Linux (multipath)",
  qemu: "QEMU",
  libvirt: "libvirt",
  esxi: "ESXi",
  windows: "Windows",
};

export function ConnectPage({ target }: { target: string }) {
  const [kind, setKind] = useState("linux");
  const [chosen, setChosen] = useState<string>();
  const acls = usePoll("GET /v1/targets", {}, 30_000).data?.find((t) => t.name === target)?.acls ?? [];
  const initiator = chosen ?? acls[0]?.initiator ?? "";
  const commands = usePoll("GET /v1/targets/{target}/connect", { target, for: kind, initiator }, 30_000);
  return (
    <>
      <Heading title="Connect">
        {acls.length > 0 && (
          <label class="inline">
            Initiator
            <select value={initiator} onChange={(e) => setChosen(e.currentTarget.value)}>
              {acls.map((a) => (
                <option key={a.initiator}>{a.initiator}</option>
              ))}
            </select>
          </label>
        )}
      </Heading>
      <div class="inline" role="group" aria-label="Client">
        {Object.entries(clientKinds).map(([id, label]) => (
          <button
            key={id}
            class={id === kind ? "primary" : ""}
            aria-pressed={id === kind}
            onClick={() => setKind(id)}
          >
            {label}
          </button>
        ))}
      </div>
      <Card title={target} actions={commands.data && <Copy text={commands.data.text} />}>
        <Loaded from={commands}>{({ text }) => <Script text={text} />}</Loaded>
      </Card>
    </>
  );
}
