// Import and export of disk images.
import { useRef } from "preact/hooks";
import { call, save, send, url } from "./api";
import { EncryptionField, encryptionOf } from "./encryption";
import { Action, Field, Select, type Values } from "./form";
import { bytes } from "./format";
import type { Overview, Volume } from "./types";

declare global {
  interface Window {
    showSaveFilePicker?: (options: { suggestedName: string }) => Promise<FileSystemFileHandle>;
  }
}

export function ImportImage({ overview }: { overview: Overview }) {
  const file = useRef<File>();
  async function submit(value: Values) {
    if (!file.current) throw new Error("choose an image");
    const name = value("name").trim();
    // A browser may hide an error that arrives during an upload, so check the likeliest one first.
    if ((await call("GET /v1/overview")).volumes.some((v) => v.name === name && v.state !== "importing"))
      throw new Error(`volume ${name} already exists: choose another name`);
    const { encrypt, unencrypted } = encryptionOf(value);
    const query = {
      name,
      format: value("format"),
      encrypt: String(encrypt),
      unencrypted: String(unencrypted),
      resumable: "true",
    };
    await send("PUT /v1/volumes/{name}/image", query, file.current);
    location.hash = url`/volumes/${name}`;
  }
  return (
    <Action label="Import image" submit={submit}>
      <Field label="Name" name="name" required />
      <Field
        label="Image"
        type="file"
        required
        onChange={(e) => (file.current = e.currentTarget.files?.[0])}
      />
      <Select label="Format" name="format" options={{ "": "Detect", raw: "raw", qcow2: "qcow2" }} />
      <EncryptionField overview={overview} />
      <p>Keep this tab open. You may close the dialog and follow the progress on the overview.</p>
      <p>To resume an interrupted import, import the image again under the same name.</p>
    </Action>
  );
}

/** Deletes a volume that has never held a whole disk. */
export function DiscardImport({ volume: v }: { volume: Volume }) {
  async function submit() {
    const name = v.uuid;
    if (!(await call("GET /v1/volumes/{name}", { name })).unfinished_import)
      throw new Error("the import has finished meanwhile, so nothing was discarded");
    // Without purge, the gateway destroys the data only if the import is still unfinished.
    await call("DELETE /v1/volumes/{name}", { name }, { purge: false });
    location.hash = "/volumes";
  }
  const running = !v.unfinished_import?.interrupted;
  return (
    <Action
      label="Discard import"
      title={`Discard the import of ${v.name}`}
      kind="danger"
      confirm={running ? v.name : undefined}
      submit={submit}
    >
      <p>
        This {running && "stops the import, and "}deletes the {bytes(v.object_bytes)} that{" "}
        {running ? "it" : "the import"} has uploaded. The source is not changed.
      </p>
    </Action>
  );
}

/** The largest export for a browser that cannot stream to a file. */
const maxBuffered = 2 ** 31;

export function ExportImage({ name, size }: { name: string; size: number }) {
  async function submit() {
    const suggestedName = `${name}.raw`;
    const download = () => send("GET /v1/volumes/{name}/image", { name });
    if (size <= maxBuffered) {
      save(suggestedName, await (await download()).blob());
    } else if (window.showSaveFilePicker) {
      const file = await window.showSaveFilePicker({ suggestedName });
      await (await download()).body?.pipeTo(await file.createWritable());
    } else throw new Error(`this browser cannot save more than ${bytes(maxBuffered)}: use the command`);
  }
  return (
    <Action label="Export" title={`Export ${name}`} submit={submit}>
      <p>
        Download a raw image of {bytes(size)}.{" "}
        {!name.includes("@") && "If the volume is in use, export a snapshot instead."}
      </p>
      <p>
        For a sparse file, run <code>isergate volume export {name} FILE</code>.
      </p>
    </Action>
  );
}
