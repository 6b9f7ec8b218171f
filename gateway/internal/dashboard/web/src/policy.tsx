// Choosing and showing a volume's durability.
import { useContext } from "preact/hooks";
import { call } from "./api";
import { levelsOf, presetOf, presets } from "./durability";
import { policyOf } from "./fleet";
import { Action, Choice, Field, Select, SizeField, sizeOf, type Values } from "./form";
import { bytes, count, duration, sentence, timestamp } from "./format";
import { hostNames, hostsAtRisk } from "./paths";
import type { Overview, Policy, Volume } from "./types";
import { Badge, Card, Details, Facts, Stale, Usage } from "./ui";

const hasLocalBucket = (o: Overview) => o.nodes.some((n) => n.status?.bucket.local);

function explain(preset: string, o: Overview) {
  const failure = o.member ? "the loss of a node" : "a crash or power cut";
  if (preset === "fast") return "A crash can lose writes that the host has not flushed yet.";
  if (preset === "standard") return `Every write survives ${failure}.`;
  if (hasLocalBucket(o)) return "Flushes wait for the bucket, but that is lost with its node.";
  return "Flushed writes also survive the loss of the site. Flushes wait for the bucket.";
}

export const DurabilityField = ({ initial, overview }: { initial?: string; overview: Overview }) => (
  <Choice
    label="Durability"
    name="durability"
    initial={initial}
    options={presets.map((p) => ({ value: p, label: sentence(p), hint: explain(p, overview) }))}
  />
);

/** The settings beyond a preset. Without a policy, each may be left at the choice named blank. */
export function PolicyFields({
  policy,
  blank,
  overview: o,
}: {
  policy?: Policy;
  blank: string;
  overview: Overview;
}) {
  const levels = {
    "": "As chosen above",
    memory: "memory: lost in a crash",
    local: "local: survives a power cut",
    ...(o.member && { quorum: "quorum: on a majority of the replicas" }),
    object: hasLocalBucket(o)
      ? "object: in the bucket, which is lost with its node"
      : "object: survives the loss of all nodes",
  };
  return (
    <>
      <Select label="Acknowledge writes at" name="ack" options={levels} />
      <Select label="Complete flushes at" name="flush" options={levels} />
      <Select
        label="While a level is unreachable"
        name="on_unmet"
        initial={policy?.on_unmet}
        options={{
          ...(!policy && { "": blank }),
          block: "block: writes wait",
          error: "error: writes fail",
          degrade: "degrade: acknowledge at a lower level",
        }}
      />
      <Field
        label="Recovery point in seconds"
        name="recovery_point"
        type="number"
        min={0}
        step="any"
        defaultValue={policy?.recovery_point_seconds}
        placeholder={blank}
        hint="How old data may get before it is uploaded. A longer time needs fewer requests. 0 is the default."
      />
    </>
  );
}

/** Leaves out an empty recovery point, unless that removes the one in the old policy. */
export function policyChange(value: Values, o: Overview, old?: Policy) {
  const preset = levelsOf(value("durability"), o.member);
  return {
    recovery_point_seconds:
      value("recovery_point") || old?.recovery_point_seconds ? Number(value("recovery_point")) : undefined,
    ack: value("ack") || preset.ack,
    flush: value("flush") || preset.flush,
    on_unmet: value("on_unmet") || undefined,
  };
}

interface Props {
  volume: Volume;
  overview: Overview;
}

function ChangeDurability({ volume: v, overview: o }: Props) {
  const preset = presetOf(v.policy, o.member);
  const submit = (value: Values) =>
    call(
      "PATCH /v1/volumes/{name}",
      { name: v.uuid },
      { ...policyChange(value, o, v.policy), dirty_budget_bytes: sizeOf(value) },
    );
  return (
    <Action label="Change durability" title={`Durability of ${v.name}`} submit={submit}>
      {preset === "custom" && (
        <p>The volume keeps its custom levels ({policyOf(v)}) unless you choose others.</p>
      )}
      <DurabilityField initial={preset} overview={o} />
      <Details title="More options">
        <PolicyFields policy={v.policy} blank="Default" overview={o} />
        <SizeField label="Dirty budget" hint={`Leave empty to keep ${bytes(v.dirty_budget_bytes)}.`} />
      </Details>
    </Action>
  );
}

export function Durability({ volume: v, overview: o }: Props) {
  const preset = presetOf(v.policy, o.member);
  const survives = useContext(Stale) ? undefined : o.volumes.find((s) => s.uuid === v.uuid)?.survives?.text;
  const atRisk = hostsAtRisk(o, v);
  return (
    <Card title="Durability" actions={!v.trash && <ChangeDurability volume={v} overview={o} />}>
      <Facts
        of={{
          Setting: (
            <>
              {sentence(preset)}
              <small>
                {preset === "custom"
                  ? `Writes: ${v.policy.ack}. Flushes: ${v.policy.flush}.`
                  : explain(preset, o)}
              </small>
            </>
          ),
          "Right now":
            survives === "none"
              ? "A node failure would stop it or lose recent writes"
              : survives
                ? `Survives ${survives}${atRisk.length ? `; too few paths at ${hostNames(atRisk)}` : ""}`
                : "Unknown",
          "To upload": <Usage used={v.dirty_bytes} total={v.dirty_budget_bytes} warn={v.writers_slowed} />,
          "Recovery point": v.recovery_point && (
            <>
              {duration(v.recovery_point.seconds)}{" "}
              {v.recovery_point.missed_since && (
                <Badge tone="warning">Missed since {timestamp(v.recovery_point.missed_since)}</Badge>
              )}
              {v.recovery_point.misses > 0 && <small>Missed {count(v.recovery_point.misses, "time")}</small>}
            </>
          ),
        }}
      />
    </Card>
  );
}
