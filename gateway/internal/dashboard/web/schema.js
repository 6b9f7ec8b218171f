// Generates the API's types from the OpenAPI document of this checkout. They are not committed, so a
// change of the API leaves nothing out of date here.
import { execFileSync } from "node:child_process";
import { mkdirSync, writeFileSync } from "node:fs";
import openapiTS, { astToString } from "openapi-typescript";

const doc = JSON.parse(execFileSync("go", ["run", "./.ci/openapi"], { cwd: "../../../.." }));

// The document allows null for every list, because Go encodes a nil slice so. An optional list is
// omitted instead, and the server fills all lists of these replies.
const filled = `CacheSizing Charts Cost History Host Keys Overview RecentCharts Reservations Schedule Snapshot
  SnapshotDiff Session Setting SettingOnNodes Settings
  Standby Target Timeline Upgrade Volume VolumeCost VolumeSummary`.split(/\s+/);
const isFilled = (name) => filled.includes(name) || name.startsWith("Gathered");
for (const [name, { properties = {}, required = [] }] of Object.entries(doc.components.schemas))
  for (const [field, schema] of Object.entries(properties))
    if (schema.items && (isFilled(name) || !required.includes(field))) schema.type = "array";
doc.components.schemas.HistoryWindow.required.push("end"); // only "bucket inspect" may omit it

const types = await openapiTS(doc, {
  rootTypes: true,
  rootTypesNoSchemaPrefix: true,
  rootTypesKeepCasing: true,
});
const routes = Object.entries(doc.paths).flatMap(([path, methods]) =>
  Object.entries(methods).map(
    ([method, { operationId }]) => `"${method.toUpperCase()} ${path}": operations["${operationId}"];\n`,
  ),
);
mkdirSync("generated", { recursive: true });
writeFileSync(
  "generated/schema.d.ts",
  `${astToString(types)}export interface Operations {\n${routes.join("")}}\n`,
);
