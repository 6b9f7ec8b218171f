package modeltest

import (
	"fmt"
	"testing"

	"github.com/isergate/isergate/internal/refsite"
)

// These bounds of packages tier and workingset hold for a volume of any size, so a small disk's lists and
// warming cannot simply be scaled. readOutcome.check compares the trials with the allowance.
const (
	listsPerDay     = 48
	listObjectBytes = 1 << 20
	recentBytes     = 256 << 20

	allowanceBytes = 128 << 20 // a day
	allowanceDays  = 60        // for the size of the working set
	allowanceBurst = 256 << 20
)

// maxWarmingShare is what lists and warming may add to the site's bill.
const maxWarmingShare = 0.05

// allowance returns what a successor may download in a day for a working set of some bytes.
func (s *setup) allowance(setBytes float64) float64 {
	if s.prices.EgressPerGiB == 0 {
		return 4 * onAWS.allowance(setBytes)
	}
	return allowanceBytes + setBytes/allowanceDays
}

func (u usage) times(n float64) rates {
	return rates{}.plus(n, rates{puts: float64(u.Puts), gets: float64(u.Gets), down: float64(u.Down + u.Listed), up: float64(u.Up)})
}

// setBytes returns the mean size of the working set of a disk that is scale times as large.
func (o readOutcome) setBytes(scale float64) float64 {
	return scale*float64(o.HotBytes)/float64(o.DiskDays) + recentBytes
}

// ofSite extrapolates from the largest trial of each disk. It scales warming up to the allowance, and
// assumes that lists are stored as often as the engine permits.
func (m siteReads) ofSite(s *setup) (misses, warming rates) {
	largest := map[*refsite.Disk]trial{}
	for _, r := range readTrials() {
		if r.setup == s && r.size > largest[r.kind].size {
			largest[r.kind] = r
		}
	}
	for kind, r := range largest {
		o, count, scale := m[r.String()], float64(kind.Count), float64(kind.Size)/float64(r.size)
		misses = misses.plus(count, o.Misses.times(scale/float64(o.DiskDays)))

		data := o.Warming.times(scale / float64(o.DiskDays))
		warming = warming.plus(count*min(1, s.allowance(o.setBytes(scale))/data.down), data)

		list := o.Lists.times(1 / float64(o.Revisions))
		growth := min(scale, 2*listObjectBytes/list.up) // it goes to two buckets
		list.up, list.down = list.up*growth, list.down+(growth-1)*float64(o.Lists.Down)/float64(o.Revisions)
		warming = warming.plus(count*listsPerDay, list)
	}
	return misses, warming
}

// warmingShare returns what lists and warming add to the rest of the bill.
func (m measurements) warmingShare(s *setup, reads siteReads) float64 {
	price := func(r rates) float64 {
		c := r.charges(s.prices)
		return c[0] + c[1] + c[2]
	}
	_, total := m.bill(s, reads)
	_, warming := reads.ofSite(s)
	return price(warming) / (price(total) - price(warming))
}

func checkWarmingShare(t *testing.T, reads siteReads) {
	for _, s := range []*setup{onAWS, noEgress} {
		share := readMeasurements(t).warmingShare(s, reads)
		if t.Logf("%s: lists and warming add %.1f %%", s.name, 100*share); !(share <= maxWarmingShare) {
			t.Errorf("want at most %v %%", 100*maxWarmingShare)
		}
	}
}

func TestWarmingAddsLittleToTheReferenceSite(t *testing.T) { checkWarmingShare(t, storedReads(t)) }

// readsTable describes the guests' reads for the manual.
func readsTable() string {
	rows := [][]string{{"Disk", "Read a day", "Reads"}}
	for _, d := range refsite.Disks {
		rows = append(rows, []string{d.Name, sizeText(float64(d.DailyReads)), d.Reads})
	}
	return table(rows...)
}

// table shows the measurements for the manual.
func (m siteReads) table() string {
	rows := [][]string{{"Disk", "Prices", "Missed", "Downloaded by the owner", "By the successor", "Hot"}}
	for _, r := range readTrials() {
		o, prices := m[r.String()], "AWS"
		if r.setup == noEgress {
			prices = "No egress"
		}
		perByte := func(bytes int64) string { return fmt.Sprintf("%.2f", float64(bytes)/float64(o.Read)) }
		rows = append(rows, []string{
			fmt.Sprintf("%s, %d MiB", r.kind.Name, r.size>>20), prices, perByte(o.Missed), perByte(o.Misses.Down), perByte(o.Warming.Down),
			fmt.Sprintf("%.0f %%", 100*float64(o.HotBytes)/float64(o.DiskDays*r.size)),
		})
	}
	return table(rows...)
}
