// The API's types, which "npm run schema" generates, and the types derived from them.
import type * as api from "../generated/schema";

export type * from "../generated/schema";

/** Pages get the trash apart from the volumes, so that none counts or lists it by mistake. */
export type Overview = api.Overview & { trashed: api.VolumeSummary[] };
export type OverviewUpdate = api.Overview;
export type VolumeBase = api.Volume | api.VolumeSummary;
export type BucketCost = api.VolumeCost | api.MirrorCost | api.JobCost | api.CostFigures;
export type Gathered<T> = Omit<api.GatheredEvent, "items"> & { items: T[] };
export type Point = api.Sample & Partial<api.ChartPoint & api.RecentPoint>;
export type Metric = Exclude<keyof Point, "time">;
