// The IOPS and bandwidth limits of a volume.
import { call } from "./api";
import { Action, Field, type Values } from "./form";
import { bytes, duration, number } from "./format";
import type { Volume } from "./types";
import { Card, Empty, Facts } from "./ui";

const MiB = 2 ** 20;

export const limitsOf = (value: Values) => ({
  max_iops: Number(value("iops")),
  max_bytes_per_second: Math.round(Number(value("bandwidth")) * MiB),
  burst_seconds: Number(value("burst")),
});

export const LimitFields = ({ limits }: Pick<Volume, "limits">) => (
  <>
    <p>The limits cover reads and writes of all hosts together. 0 is unlimited.</p>
    <Field
      label="Maximum IOPS"
      name="iops"
      type="number"
      min={0}
      defaultValue={String(limits?.max_iops ?? 0)}
    />
    <Field
      label="Maximum MiB/s"
      name="bandwidth"
      type="number"
      min={0}
      step="any"
      defaultValue={String((limits?.max_bytes_per_second ?? 0) / MiB)}
    />
    <Field
      label="Burst in seconds"
      name="burst"
      type="number"
      step="any"
      required
      hint="Unused allowance accumulates for this long."
      defaultValue={String(limits?.burst_seconds ?? 1)}
    />
  </>
);

const SetLimits = ({ volume: { name, limits } }: { volume: Volume }) => (
  <Action
    label="Set limits"
    title={`Limits of ${name}`}
    submit={(value) => call("PATCH /v1/volumes/{name}", { name }, limitsOf(value))}
  >
    <LimitFields limits={limits} />
  </Action>
);

export const Limits = ({ volume: v }: { volume: Volume }) => (
  <Card title="Limits" actions={<SetLimits volume={v} />}>
    {v.limits ? (
      <Facts
        of={{
          IOPS: v.limits.max_iops ? number(v.limits.max_iops) : "Unlimited",
          Throughput: v.limits.max_bytes_per_second
            ? `${bytes(v.limits.max_bytes_per_second)}/s`
            : "Unlimited",
          Burst: duration(v.limits.burst_seconds ?? 0),
          "Time throttled": duration(v.throttled_seconds ?? 0),
        }}
      />
    ) : (
      <Empty>IOPS and throughput are unlimited.</Empty>
    )}
  </Card>
);
