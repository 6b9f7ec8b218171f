import { call, currentLogin, url } from "./api";
import { Action, Field, Select, type Values } from "./form";
import type { Volume } from "./types";

export function RestoreVolume() {
  async function submit(value: Values) {
    const { volume } = await call<{ volume: Volume }>("POST", "v1/restore", {
      from: value("from").trim(),
      volume: value("volume").trim(),
      as: value("as").trim(),
      new_identity: value("identity") === "new",
    });
    location.hash = url`/volumes/${volume.name}`;
  }
  if (currentLogin()?.role !== "admin") return null;
  return (
    <Action label="Restore" title="Restore from a bucket" confirm="restore" submit={submit}>
      <Field label="Bucket URL" name="from" required />
      <Field label="Volume name or UUID" name="volume" required />
      <Field label="New name" name="as" placeholder="Unchanged" />
      <Select
        label="NAA and serial number"
        name="identity"
        options={{ "": "Keep: it replaces the original", new: "New: the bucket is a copy" }}
      />
      <p>
        A site that still serves the volume from this bucket is fenced, and loses writes not yet uploaded.
      </p>
    </Action>
  );
}
