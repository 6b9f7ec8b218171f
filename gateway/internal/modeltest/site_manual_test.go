package modeltest

import (
	"encoding/json"
	"fmt"
	"math"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	jobs "github.com/isergate/isergate/internal/meter"
	"github.com/isergate/isergate/internal/refsite"
	"github.com/isergate/isergate/internal/storeterms"
)

const gib, tib = 1 << 30, 1 << 40

// rates are a day's usage, and the stored bytes of both buckets.
type rates struct{ puts, gets, down, up, stored float64 }

// plus returns r + n × s.
func (r rates) plus(n float64, s rates) rates {
	return rates{r.puts + n*s.puts, r.gets + n*s.gets, r.down + n*s.down, r.up + n*s.up, r.stored + n*s.stored}
}

func (o *outcome) daily(u *usage) (r rates) {
	if u == nil {
		return r
	}
	return r.plus(1/float64(o.Days), rates{float64(u.Puts), float64(u.Gets), float64(u.Down + u.Listed), float64(u.Up), 0})
}

// charges returns the monthly price of storage, requests and egress.
func (r rates) charges(p refsite.Prices) [3]float64 {
	return [3]float64{r.stored / gib * p.StoragePerGiB, 30 * (r.puts*p.PutPerThousand + r.gets*p.GetPerThousand) / 1000, 30 * r.down / gib * p.EgressPerGiB}
}

// measurements are the stored outcomes of TestReferenceSite.
type measurements map[string]*outcome

func readMeasurements(t *testing.T) measurements {
	m := measurements{}
	for _, r := range slices.Concat(trials, lockTrials) {
		o := new(outcome)
		text, err := os.ReadFile(r.file())
		if err == nil {
			err = json.Unmarshal(text, o)
		}
		if err != nil {
			t.Fatal(err)
		}
		m[r.String()] = o
	}
	return m
}

func (m measurements) of(kind *refsite.Disk, size int64, s *setup) *outcome {
	return m[trial{kind, size, s}.String()]
}

// ofDisk returns a job's rates for one disk in a trial, without what the node does in any case.
func (m measurements) ofDisk(o *outcome, job jobs.Job) rates {
	idle := m[idleNode.String()]
	return o.daily(o.Jobs[job]).plus(-1, idle.daily(idle.Jobs[job]))
}

// ofSite extrapolates a job's rates. A disk has a fixed part, mostly for its snapshots, which follows from
// the database's two sizes. The rest grows with the disk.
func (m measurements) ofSite(s *setup, job jobs.Job) (sum rates) {
	small, large := m.ofDisk(m.of(refsite.Database, smallDisk, onAWS), job), m.ofDisk(m.of(refsite.Database, largeDisk, onAWS), job)
	fixed := small.plus(-1.0/(largeDisk/smallDisk-1), large.plus(-1, small))
	fixed = rates{puts: max(fixed.puts, 0), gets: max(fixed.gets, 0), down: max(fixed.down, 0), up: max(fixed.up, 0)}
	for _, kind := range refsite.Disks {
		growing := m.ofDisk(m.large(kind, s), job).plus(-1, fixed)
		growing = rates{puts: max(growing.puts, 0), gets: max(growing.gets, 0), down: max(growing.down, 0), up: max(growing.up, 0)}
		sum = sum.plus(float64(kind.Count), fixed.plus(float64(kind.Size)/largeDisk, growing))
	}
	return sum
}

func (m measurements) large(kind *refsite.Disk, s *setup) *outcome {
	if kind == refsite.Logger { // prices hardly change what is done to a log
		s = briefly
	}
	return m.of(kind, largeDisk, s)
}

// storage returns the extrapolated bytes in both buckets. The clones' template counts once.
func (m measurements) storage(s *setup) (bytes [2]float64) {
	for _, kind := range refsite.Disks {
		for i, stored := range m.large(kind, s).Stored {
			bytes[i] += float64(kind.Count) * float64(stored) * float64(kind.Size) / largeDisk
			if kind == refsite.Clone {
				bytes[i] -= float64(int64(kind.Count-1) * kind.Size)
			}
		}
	}
	return bytes
}

// objects returns the extrapolated number in the first bucket. It scales the snapshots' objects too.
func (m measurements) objects(s *setup) string {
	var n float64
	for _, kind := range refsite.Disks {
		n += float64(kind.Count) * float64(m.large(kind, s).Objects[0]) * float64(kind.Size) / largeDisk
	}
	return fmt.Sprintf("Under %.0f million", math.Ceil(n/1e6))
}

// billRow is a line of the site's bill.
type billRow struct {
	name string
	rates
}

func (m measurements) bill(s *setup, reads siteReads) (rows []billRow, total rates) {
	stored, idle := m.storage(s), m[idleNode.String()]
	rows = []billRow{{"Storage, first bucket", rates{stored: stored[0]}}, {"Storage, mirror", rates{stored: stored[1]}}}
	noncurrent, locks := m.ofLayout(s, [2]terms{recommended})
	rows = append(rows, billRow{"Storage, noncurrent versions", noncurrent}, billRow{"Lock extension", locks})
	for _, line := range []struct {
		name string
		jobs []jobs.Job
	}{
		{"Uploads and snapshots", []jobs.Job{jobs.Upload}},
		{"Mirror", []jobs.Job{jobs.Mirror}},
		{"Collection and thinning", []jobs.Job{jobs.Collect, jobs.Thin}},
		{"Defragmentation", []jobs.Job{jobs.Defragment}},
		{"Scrub", []jobs.Job{jobs.Scrub}},
		{"Recovery and health checks", []jobs.Job{jobs.Recovery, jobs.Other, jobs.Restore}},
	} {
		var sum rates
		for _, job := range line.jobs {
			sum = sum.plus(1, m.ofSite(s, job)).plus(refsite.Nodes, idle.daily(idle.Jobs[job]))
		}
		if line.jobs[0] == jobs.Mirror {
			sum = sum.plus(refsite.Nodes, idle.daily(&idle.Site))
		}
		rows = append(rows, billRow{line.name, sum})
	}
	misses, warming := reads.ofSite(s)
	rows = append(rows, billRow{"Hosts' cache misses", misses}, billRow{"Working sets: lists and warming", warming})
	for _, row := range rows {
		total = total.plus(1, row.rates)
	}
	return rows, total
}

// dollars rounds the sum of some charges to two digits.
func dollars(charges ...float64) string {
	var sum float64
	for _, c := range charges {
		sum += c
	}
	unit := math.Pow(10, max(0, math.Floor(math.Log10(sum))-1))
	text := fmt.Sprintf("%.0f", math.Round(sum/unit)*unit)
	if len(text) > 3 {
		text = text[:len(text)-3] + "," + text[len(text)-3:]
	}
	return "$" + text
}

func monthly(r rates, s *setup) string {
	c := r.charges(s.prices)
	return dollars(c[:]...)
}

func sizeText(bytes float64) string {
	for i, unit := range []string{"TiB", "GiB", "MiB"} {
		if n := bytes / float64(int64(tib)>>(10*i)); n >= 1 {
			return fmt.Sprintf("%.*f %s", map[bool]int{true: 1}[n < 100 && n != math.Round(n)], n, unit)
		}
	}
	return fmt.Sprintf("%.0f bytes", bytes)
}

func mbits(bytesPerDay float64) string {
	return fmt.Sprintf("%.0f Mbit/s", bytesPerDay*8/1e6/refsite.Day.Seconds())
}

// siteTotals returns the number of the site's disks, their size, and their writes of a day.
func siteTotals() (disks int, size, daily float64) {
	for _, d := range refsite.Disks {
		disks, size, daily = disks+d.Count, size+float64(int64(d.Count)*d.Size), daily+float64(int64(d.Count)*d.Daily)
	}
	return disks, size, daily
}

// table formats rows, of which the first is the heading.
func table(rows ...[]string) string {
	var b strings.Builder
	for i, row := range rows {
		if fmt.Fprintf(&b, "| %s |\n", strings.Join(row, " | ")); i == 0 {
			b.WriteString(strings.Repeat("|---", len(row)) + "|\n")
		}
	}
	return b.String() + "\n"
}

// sections returns the generated parts of the manual, by name.
func (m measurements) sections(reads siteReads) map[string]string {
	count, size, daily := siteTotals()
	disks := [][]string{{"Disk", "Count", "Size", "Written a day", "Writes"}}
	for _, d := range refsite.Disks {
		disks = append(disks, []string{d.Name, fmt.Sprint(d.Count), sizeText(float64(d.Size)), sizeText(float64(d.Daily)), d.Writes})
	}
	disks = append(disks, []string{"All", fmt.Sprint(count), sizeText(size), sizeText(daily), ""})

	paid, paidTotal := m.bill(onAWS, reads)
	free, freeTotal := m.bill(noEgress, reads)
	heading := []string{"Extrapolated", "With egress fees", "Without"}
	bill := [][]string{heading}
	for i := range paid {
		bill = append(bill, []string{paid[i].name, monthly(paid[i].rates, onAWS), monthly(free[i].rates, noEgress)})
	}
	bill = append(bill, []string{"**A month**", "**" + monthly(paidTotal, onAWS) + "**", "**" + monthly(freeTotal, noEgress) + "**"})
	for i, name := range []string{"Of that, storage", "Of that, requests", "Of that, egress"} {
		bill = append(bill, []string{name, dollars(paidTotal.charges(onAWS.prices)[i]), dollars(freeTotal.charges(noEgress.prices)[i])})
	}

	link := table(heading,
		[]string{"Hosts' writes", mbits(daily), mbits(daily)},
		[]string{"Uploads, to both buckets", mbits(paidTotal.up), mbits(freeTotal.up)},
		[]string{"Downloads, from both buckets", mbits(paidTotal.down), mbits(freeTotal.down)},
		[]string{"Stored in the first bucket", sizeText(paid[0].stored), sizeText(free[0].stored)},
		[]string{"Stored in the mirror", sizeText(paid[1].stored), sizeText(free[1].stored)},
		[]string{"Noncurrent versions in the first bucket", sizeText(paid[2].stored), sizeText(free[2].stored)},
		[]string{"Objects in the first bucket", m.objects(onAWS), m.objects(noEgress)})

	measured := [][]string{{"Disk", "Prices", "Scrub, days", "Downloaded", "Listings", "Uploaded", "Stored", "Cold read"}}
	for _, r := range trials[1:] {
		o, prices := m[r.String()], "AWS"
		if r.setup == noEgress {
			prices = "No egress"
		}
		measured = append(measured, []string{
			fmt.Sprintf("%s, %d MiB", r.kind.Name, r.size>>20), prices, fmt.Sprint(int(r.readPeriod / day)),
			fmt.Sprintf("%.2f", o.downloaded()), fmt.Sprintf("%.2f", o.listed()), fmt.Sprintf("%.2f", o.perByte(func(u *usage) int64 { return u.Up })/2),
			fmt.Sprintf("%.2f", float64(o.Stored[0])/float64(r.size)), fmt.Sprintf("%.1f", o.worstCold(r.size)),
		})
	}
	database := m.of(refsite.Database, largeDisk, onAWS)
	backup := size * float64(slices.Max(database.ColdBytes)) / largeDisk
	amazon := m.smallSite(onAWS, reads, storeterms.Amazon)
	r2 := m.smallSite(noEgress, reads, storeterms.OfEndpoint("https://account.r2.cloudflarestorage.com", false))
	return map[string]string{
		"reads": readsTable(), "misses": reads.table(),
		"warming": fmt.Sprintf("Lists and warming add %.1f %% to the rest of the bill with egress fees, and %.1f %% without.\n",
			100*m.warmingShare(onAWS, reads), 100*m.warmingShare(noEgress, reads)),
		"layouts": m.layoutsTable(), "protections": m.protectionsTable(reads), "locked": m.lockTrialsTable(),
		"disks": table(disks...), "bill": table(bill...), "link": link,
		"measured": table(measured...) + fmt.Sprintf("The first bucket holds the logging guest's objects of %.1f days at %d MiB, and of %.1f days at %d MiB.\n",
			m.of(refsite.Logger, smallDisk, briefly).objectDays(), smallDisk>>20, m.of(refsite.Logger, largeDisk, briefly).objectDays(), largeDisk>>20),
		"backup":   fmt.Sprintf("Reading all disks once from a cold cache downloads up to %s, which costs %s with egress fees.\n", sizeText(backup), dollars(backup/gib*onAWS.prices.EgressPerGiB)),
		"headline": smallHeadline(amazon, r2),
		"small": smallTable(amazon, r2) + fmt.Sprintf("The bill grows with the data. With a mirror and Object Lock, %d disks of %s in all cost %s a month at Amazon S3, or %s without its egress fees.\n",
			count, sizeText(size), monthly(paidTotal, onAWS), monthly(freeTotal, noEgress)),
	}
}

// The manual's figures must follow from the stored measurements.
func TestManualHasTheReferenceSite(t *testing.T) {
	sections := readMeasurements(t).sections(storedReads(t))
	marked := regexp.MustCompile(`(?s)(<!-- site (\w+) begin -->\n).*?(<!-- site \w+ end -->)`)
	used := map[string]bool{}
	for _, page := range []string{"../../../README.md", "../../../docs/operate/cost.md", "../../../internal/refsite/README.md"} {
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		want := marked.ReplaceAllStringFunc(string(text), func(section string) string {
			parts := marked.FindStringSubmatch(section)
			used[parts[2]] = true
			return parts[1] + sections[parts[2]] + parts[3]
		})
		if *rewrite {
			err = os.WriteFile(page, []byte(want), 0o644)
		}
		if err != nil || !*rewrite && want != string(text) {
			t.Errorf("%s is out of date (%v): run this test with -rewrite", page, err)
		}
	}
	if len(used) != len(sections) {
		t.Errorf("the manual has only the sections %v", used)
	}
}
