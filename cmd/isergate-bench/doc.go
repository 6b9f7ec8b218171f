// Command isergate-bench measures isergate beside a baseline in the same round. It is a developer's
// program, and docs/reference/performance.md describes its method.
//
// "make figures" runs the parts that the page and the README show, and rewrites their figures. It
// saves each part's report in bin/figures/COMMIT (or FIGURES=DIR), and measures only the parts that
// have none there. "make bench" runs any part with any flags.
//
// # Parts in the manual
//
//   - tier: tgt and s3backer, with an S3 server 30 ms away. Each round has new servers and data.
//   - busy: tgt, with a small and a bulk writer at once. Random writes then run alone for twelve
//     times -tier-time.
//   - writes: a minimal target and tgt, with the cost of a write on one node and on three. Both
//     take 1 MiB segments. The compressible data is the first half of the isergate binary.
//   - cold: bare GETs of 1 MiB, against one sequential reader with an empty cache.
//   - targets: tgt, with a bucket in a directory.
//   - aged: BenchmarkAgedVolume of package cache. It measures the source tree, not -isergate, and
//     runs only if -parts names it.
//   - fleet: many volumes, once. -cases selects cluster, restore, standby, switch or boot; the manual
//     shows the first. Sessions retry unit attentions at once. Before a promotion, each volume has
//     1 MiB of data, a quarter of it hot, and the active gateway is killed; bucket.requests limits
//     the promotion, not CPU. Before a mirror switch, the first bucket's server is suspended.
//
// # Other parts
//
//   - restart: writes -dirty bytes while uploads are held back, which needs 1.5 times as much disk.
//     Each round kills the gateway, and starts it with none of the journal in the page cache.
//   - store: bare PUTs and ranged GETs, against uploads and cold reads, without a delay. The GETs
//     fetch 256 KiB, or for random reads 64 KiB, the smallest verifiable unit.
//   - transports: iSER over the software RNIC, iSCSI/TCP, and a TCP connection that only moves the
//     bytes. It uses ack=memory, CRCs and half of the cores for each end. The CPU ratio includes the
//     initiator, which registers memory once.
//   - replicas: ack=quorum against ack=local, and two processes that only receive over TLS, append
//     and sync.
//   - mirror: a gateway without a mirror, against one whose mirror works or is suspended. Each row
//     gets a new gateway and S3 servers in memory, 30 ms away. "Downloaded" is the part of the
//     mirror's uploads that it read from the first bucket. Rounds can differ by more than a mirror costs.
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
