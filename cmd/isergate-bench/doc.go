// Command isergate-bench measures isergate beside Ceph, tgt and the last release. It is a
// developer's program, and docs/reference/performance.md describes its method and use.
//
// # Parts
//
//   - steady: I/O and failovers on aged data. workloads.go lists the workloads, and targets.go the
//     targets. sample.go takes one sample, and verdicts.go judges a run.
//   - aged: BenchmarkAgedVolume of package cache. It measures the source tree, not -isergate.
//   - fleet: creation and failover of many volumes, once. Sessions retry unit attentions at once.
//   - adapter: iSER on the stand-in for an RDMA adapter, with verbs builds. adapter_loads.go lists
//     the loads, adapter_site.go starts a target, and adapter_sample.go takes one sample.
//
// # Go benchmarks
//
// Run these with "go test -run '^$' -benchtime 1x -bench NAME PACKAGE":
//
//   - SustainedOverwrites and WritesDuringCollection in ./cache: space and speed during collection.
//   - CloneUsable and CloneAtTime in ./cache: the time until a clone serves.
//   - Open2TB and Serve2TB in ./cache/readcache: a start with a full read cache. Set ISERGATE_BINARY
//     to the absolute path of the binary.
//   - SlowDisk in ./cmd/isergate/internal/e2e, as root: write latency after one node's syncs slow down.
package main
