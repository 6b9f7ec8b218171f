// The named durability presets, as in gateway/api/durability.go.
import type { Policy } from "./types";

export const presets = ["fast", "standard", "offsite"] as const;

/** The ack and flush levels of a preset. Any other name has none. */
export function levelsOf(preset: string, clustered: boolean): { ack?: string; flush?: string } {
  const usual = clustered ? "quorum" : "local";
  if (preset === "fast") return { ack: "memory", flush: usual };
  if (preset === "standard") return { ack: usual, flush: usual };
  if (preset === "offsite") return { ack: usual, flush: "object" };
  return {};
}

export const presetOf = (policy: Policy, clustered: boolean) =>
  presets.find((preset) => {
    const { ack, flush } = levelsOf(preset, clustered);
    return ack === policy.ack && flush === policy.flush;
  }) ?? "custom";
