// Growing a volume, which cannot be undone.
import { useState } from "preact/hooks";
import { call } from "./api";
import { Action, SizeField, sizeOf, valuesOf, type Progress, type Values } from "./form";
import { exactBytes, number } from "./format";
import { Steps } from "./steps";
import type { Volume } from "./types";
import { Notice } from "./ui";

/** Growth by a larger factor is more likely a wrong unit, so it needs a confirmation. */
const usualFactor = 10;

function Growth({ from, to }: { from: number; to?: number }) {
  const factor = (to ?? 0) / from;
  return (
    <>
      <p class={`growth notice ${to ? "warning" : "info"}`} role="status">
        {to && to > from ? (
          <>
            The volume grows from <b>{exactBytes(from)}</b> to <b>{exactBytes(to)}</b>.
          </>
        ) : (
          <>
            The volume has <b>{exactBytes(from)}</b>
            {to ? `, so ${exactBytes(to)} is not larger.` : "."}
          </>
        )}{" "}
        A resize cannot be undone, because a volume cannot shrink.
      </p>
      {factor > usualFactor && (
        <label class="check" key={to}>
          <input type="checkbox" required />
          Make it {number(Math.round(factor))} times as large
        </label>
      )}
    </>
  );
}

function NewSize({ present }: { present: number }) {
  const [wanted, setWanted] = useState<number>();
  const read = (e: Event) => setWanted(sizeOf(valuesOf((e.target as HTMLInputElement).form ?? undefined)));
  return (
    <>
      <div onChange={read} onInput={(e) => e.target instanceof HTMLInputElement && read(e)}>
        <SizeField label="New size" required unitOf={present} />
      </div>
      <Growth from={present} to={wanted} />
    </>
  );
}

export function Resize({ volume: v }: { volume: Volume }) {
  async function submit(value: Values, { show }: Progress) {
    const grown = await call("PATCH /v1/volumes/{name}", { name: v.uuid }, { size_bytes: sizeOf(value) });
    show(
      <>
        <Notice tone="ok">
          {v.name} now has {exactBytes(grown.size_bytes)}.
        </Notice>
        <Steps title="To use the new space" volume={v.uuid} change="resize" />
      </>,
    );
  }
  return (
    <Action label="Resize" title={`Resize ${v.name}`} submit={submit}>
      <NewSize present={v.size_bytes} />
    </Action>
  );
}
