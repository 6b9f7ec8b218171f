package main

import (
	"fmt"
	"slices"
)

// tierTables returns the loads with a distant S3 server, if any were measured.
func (r *Report) tierTables() (out []table) {
	add := func(title string, loads []load, peers ...string) {
		head := []string{"load", "depth", "unit", ours, "p99", "hits, %"}
		for _, peer := range peers {
			head = append(head, peer, "p99", "ratio")
		}
		rows := [][]string{head}
		for _, l := range loads {
			own := r.find(l.tierID(ours))
			if own == nil {
				continue
			}
			unit, rate := "IOPS", func(s *Sample) float64 { return s.PerSecond }
			if l.block > 4<<10 {
				unit, rate = "MB/s", func(s *Sample) float64 { return s.MBPerSecond }
			}
			row := []string{l.name, fmt.Sprint(l.depth), unit, number(rate(&own.Median)), micro(own.Median.P99), number(100 * own.Median.HitRatio)}
			for _, peer := range peers {
				other := r.find(l.tierID(peer))
				if other == nil {
					other = &Series{}
				}
				row = append(row, number(rate(&other.Median)), micro(other.Median.P99), number(ratios(own, other, rate)))
			}
			rows = append(rows, row)
		}
		if len(rows) > 1 {
			out = append(out, table{title, rows})
		}
	}
	add("isergate, tgt on a local file, and s3backer", append(cachedLoads, skewedLoad), peerTgt, peerS3backer)
	add(fmt.Sprintf("One pass with an empty cache, and %d parallel GETs of 1 MiB", coldDepth), []load{coldLoad}, rawGet)
	return append(out, r.limitTables()...)
}

func (r *Report) aboutTier() []string {
	o := r.Options
	return slices.Concat(r.where(), []string{
		fmt.Sprintf("Medians of %d round(s), %v a load, on a volume of %d MiB that was just written. The S3 server is versitygw, behind a relay that adds %v to each round trip. "+
			"A ratio is isergate's rate divided by the peer's. The client is isergate's initiator, or libiscsi's iscsi-perf where named.", o.Rounds, o.TierTime, o.TierSize>>20, tierDelay),
		fmt.Sprintf("isergate uses ack=local and a %d GiB read cache, and uploads during the load. tgt %s syncs each write and uses no S3. Local files are read through the page cache.", tierCache>>30, r.Machine.Tgt),
		fmt.Sprintf("s3backer is exported by tgt, with %d KiB blocks, a cache file as large as that read cache, and a 5 s write delay. Its writes are acknowledged without a flush.", s3backerBlock>>10),
		fmt.Sprintf("Skewed: 90%% of the reads go to 5%% of the volume, in regions of 1 MiB. Both caches hold %d MiB, and isergate has 16 MiB of fetch buffers. tgt still has all data locally.", o.smallCache()>>20),
	}, r.Notes)
}
