// Timed silences. They stop notifications, and hide nothing.
import { call } from "./api";
import { Action, Field, Select } from "./form";
import { timestamp, words } from "./format";
import type { Overview, Problem } from "./types";
import { Card, Table } from "./ui";

const lengths = { 1800: "30 minutes", 7200: "2 hours", 28800: "8 hours", 86400: "1 day", 604800: "7 days" };

/** Without a problem, it covers all problems, including those that open later. */
export const Silence = ({ problem }: { problem?: Problem }) => (
  <Action
    label={problem ? "Silence" : "Silence all"}
    title={`Silence: ${problem?.title ?? "all present and new problems"}`}
    submit={(value) =>
      call(
        "PUT /v1/silences/{problem}",
        { problem: problem?.id ?? "all" },
        { duration_seconds: Number(value("seconds")), reason: value("reason") },
      )
    }
  >
    <p>Notifications stop for this long. Problems stay visible, and still count for the verdict.</p>
    <Select label="Duration" name="seconds" options={lengths} initial="7200" />
    <Field label="Reason" name="reason" />
  </Action>
);

export function Silences({ overview: o }: { overview: Overview }) {
  if (!o.silences) return null;
  const subject = (id: string) =>
    id === "all" ? "All problems" : (o.problems.find((p) => p.id === id)?.title ?? words(id));
  return (
    <Card title="Silenced notifications">
      <Table
        rows={o.silences}
        id={(s) => s.problem}
        empty=""
        columns={{
          Problem: (s) => subject(s.problem),
          Until: (s) => timestamp(s.until),
          Reason: (s) => s.reason,
          Actions: (s) => (
            <div class="actions">
              <Action
                label="End silence"
                submit={() => call("DELETE /v1/silences/{problem}", { problem: s.problem })}
              >
                <p>{subject(s.problem)}: notifications resume, unless another silence applies.</p>
              </Action>
            </div>
          ),
        }}
      />
    </Card>
  );
}
