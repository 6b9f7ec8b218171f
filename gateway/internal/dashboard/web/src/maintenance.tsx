// Planned downtime of a node.
import { useContext } from "preact/hooks";
import { call } from "./api";
import { Action, Field, type Values } from "./form";
import { sentence, timestamp } from "./format";
import { hostNames } from "./paths";
import type { NodeOverview } from "./types";
import { Notice, Site, Stale, type Tone } from "./ui";

/** Names the hosts that stopping or removing a node would cut off. It stays current in a dialog. */
export function DependentHosts({ node }: { node: NodeOverview }) {
  const hosts = useContext(Site)?.nodes.find((n) => n.id === node.id)?.cuts_off;
  return hosts?.length ? (
    <Notice>
      Stopping {node.name} would cut off {hostNames(hosts)}. First add a path through another node: see{" "}
      <a href="#/hosts">Hosts</a>.
    </Notice>
  ) : null;
}

export function StartMaintenance({ node: n }: { node: NodeOverview }) {
  const label = n.maintenance_until ? "Extend" : "Start maintenance";
  const submit = (value: Values) =>
    call(
      "PUT /v1/cluster/nodes/{node}/maintenance",
      { node: n.id },
      { duration_seconds: Number(value("hours")) * 3600 },
    );
  return (
    <Action label={label} title={`Maintenance of ${n.name}`} submit={submit}>
      <p>
        Other nodes take over its volumes, and I/O pauses briefly as each one moves. This page then shows when
        you can stop {n.name}. It keeps its copies, which catch up when it returns.
      </p>
      <DependentHosts node={n} />
      <Field
        label="Hours from now"
        name="hours"
        type="number"
        step="any"
        min={0.1}
        max={168}
        required
        defaultValue="2"
        hint="If the node is still down after this time, it counts as failed."
      />
    </Action>
  );
}

function progress(n: NodeOverview, stale: boolean): [tone: Tone, title: string, text: string] {
  if (stale) return ["neutral", "In maintenance", "Its current state is unknown."];
  if (n.condition === "down") return ["info", "Down for maintenance", "Stop no other node until it is back."];
  if (n.maintenance_pending) return ["warning", "Do not stop yet", `${sentence(n.maintenance_pending)}.`];
  const dashboard = n.self ? " This dashboard stops with it." : "";
  const next = 'When it is back, run "isergate status --wait 10min --ready" there, and end the maintenance.';
  return ["ok", "Safe to stop", next + dashboard];
}

/** Says whether a node in maintenance can be stopped. */
export function Maintenance({ node: n }: { node: NodeOverview }) {
  const [tone, title, text] = progress(n, useContext(Stale));
  if (!n.maintenance_until) return null;
  return (
    <div class={`notice maintenance ${tone}`}>
      <p role="status">
        <b>{title}.</b> {text}
      </p>
      <small>Planned until {timestamp(n.maintenance_until)}</small>
      <div class="inline">
        <Action
          label="End maintenance"
          submit={() => call("DELETE /v1/cluster/nodes/{node}/maintenance", { node: n.id })}
        >
          <p>
            {n.condition === "down"
              ? `${n.name} is still down, so it will count as failed.`
              : `${n.name} may serve volumes again.`}
          </p>
        </Action>
        <StartMaintenance node={n} />
      </div>
    </div>
  );
}
