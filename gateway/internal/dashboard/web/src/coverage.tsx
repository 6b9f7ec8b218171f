// How many volumes have each safeguard, with links to those that lack it.
import { url } from "./api";
import { number } from "./format";
import type { Overview } from "./types";
import { Card, Empty, Facts } from "./ui";

const safeguards = {
  schedule: "On a schedule",
  snapshot: "With a snapshot",
  history: "With history",
  mirror: "Mirrored",
};

export function Coverage({ overview: { volumes } }: { overview: Overview }) {
  const facts = Object.entries(safeguards).map(([kind, label]) => {
    const lacking = volumes.filter((v) => v.lacks?.includes(kind));
    return [
      label,
      <div class="inline coverage">
        <span>
          {number(volumes.length - lacking.length)} of {number(volumes.length)}
        </span>
        {lacking.length > 0 && (
          <a href={url`#/volumes?coverage=${kind}`}>
            {number(lacking.length)} without{lacking.some((v) => v.stale) && ", or not reporting"}
          </a>
        )}
      </div>,
    ];
  });
  return (
    <Card title="Coverage">
      {volumes.length ? <Facts of={Object.fromEntries(facts)} /> : <Empty>No volumes to protect.</Empty>}
    </Card>
  );
}
