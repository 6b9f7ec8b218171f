// Which settings lead the page.
import type { Setting } from "./types";

/** Nodes should agree on each setting that the site can change. */
export const needsAttention = (s: Setting) =>
  s.values.some((v) => v.until_restart) ||
  (s.access !== "file" && new Set(s.values.map((v) => v.words)).size > 1);

/** What only a node's file can set, such as its name and addresses, is not a change. */
export const isChanged = (s: Setting) => s.access !== "file" && s.values.some((v) => v.source !== "default");
