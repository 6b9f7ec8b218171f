// A volume's use of its bucket.
import { call } from "../api";
import { Action, Select } from "../form";
import { bytes, number } from "../format";
import { Integrity } from "../jobs";
import type { Volume } from "../types";
import { Card, Facts } from "../ui";

export function Storage({ volume }: { volume: Volume }) {
  const { name, storage: s, encoding } = volume;
  const size = (n: number) => (s.measured ? bytes(n) : "Not measured yet");
  const history = s.history_bytes ?? 0;
  return (
    <Card title="In the bucket" actions={<Integrity volume={volume} />}>
      <Facts
        of={{
          Damage: volume.bucket_damage,
          Stored: size(s.stored_bytes),
          "Live data": size(s.live_bytes),
          Reclaimable: size(s.reclaimable_bytes),
          ...(s.retained_bytes > 0 && { "Held by retention": bytes(s.retained_bytes) }),
          ...(history > 0 && { "Kept for history": bytes(history) }),
          ...(s.pinned_bytes > history && { "Kept for snapshots": bytes(s.pinned_bytes - history) }),
          ...(s.pinned_garbage_bytes > 0 &&
            !history && { "Of that, garbage": bytes(s.pinned_garbage_bytes) }),
          ...(s.retention && { Retention: s.retention }),
          ...(s.waiting && { Collection: s.waiting }),
          Requests: Object.entries(s.requests)
            .map(([op, n]) => `${number(n)} ${op.toUpperCase()}`)
            .join(", "),
          Compression: encoding.compress ? "On" : "Off",
          Encryption: encoding.encrypted ? `Master key ${encoding.master_key ?? "not read yet"}` : "Off",
        }}
      />
      <div class="actions footnote">
        <Action label="Collect garbage" submit={() => call("POST /v1/volumes/{name}/gc", { name }, {})}>
          <p>Starts a full cycle. Dead objects are deleted after the grace period.</p>
        </Action>
        <Action
          label="Set compression"
          submit={(value) =>
            call("PATCH /v1/volumes/{name}", { name }, { compress: value("compress") === "on" })
          }
        >
          <Select
            label="Compress new data"
            name="compress"
            options={{ on: "On", off: "Off" }}
            initial={encoding.compress ? "on" : "off"}
          />
        </Action>
      </div>
    </Card>
  );
}
