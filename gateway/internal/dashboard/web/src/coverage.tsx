// How many volumes have each safeguard, with links to those that lack it.
import { url } from "./api";
import { number } from "./format";
import type { Overview } from "./types";
import { Tile } from "./ui";

const safeguards = {
  schedule: "On a schedule",
  snapshot: "With a snapshot",
  history: "With history",
  mirror: "Mirrored",
};

export function Coverage({ overview }: { overview: Overview }) {
  const volumes = overview.volumes.filter((v) => !v.trashed);
  if (!volumes.length) return null;
  return (
    <div class="tiles">
      {Object.entries(safeguards).map(([kind, label]) => {
        const lacking = volumes.filter((v) => v.lacks?.includes(kind));
        const link = (
          <a href={url`#/volumes?coverage=${kind}`}>
            {number(lacking.length)} without{lacking.some((v) => v.stale) && ", or not reporting"}
          </a>
        );
        return (
          <Tile
            key={kind}
            label={label}
            value={`${number(volumes.length - lacking.length)} of ${number(volumes.length)}`}
            note={lacking.length ? link : "All volumes"}
          />
        );
      })}
    </div>
  );
}
