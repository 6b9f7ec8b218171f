package modeltest

import (
	"fmt"
	"go/constant"
	"go/token"
	"go/types"
	"maps"
	"os"
	"regexp"
	"runtime"
	"slices"
	"sort"
	"strings"
	"testing"
	"time"
)

// documentedBounds returns the formulas of the two tables in BOUNDS.md, by the name of the cost that they bound.
func documentedBounds(t *testing.T) (formulas [2]map[string]string) {
	page, err := os.ReadFile("../../../cache/BOUNDS.md")
	if err != nil {
		t.Fatal(err)
	}
	for i, table := range strings.Split(string(page), "| Cost | At most |")[1:] {
		formulas[i] = map[string]string{}
		for _, row := range regexp.MustCompile("(?m)^\\| ([^|,]+)[^|]* \\| `([^`]+)` \\|").FindAllStringSubmatch(table, -1) {
			formulas[i][row[1]] = row[2]
		}
	}
	return formulas
}

// bound evaluates a formula.
func (y *year) bound(formula string, values map[string]int64) float64 {
	expression := strings.NewReplacer("×", "*", " KiB", "*0x1p10", " MiB", "*0x1p20").Replace(formula)
	expression = regexp.MustCompile(`\b[A-Z]\b`).ReplaceAllStringFunc(expression, func(symbol string) string {
		if value, known := values[symbol]; known {
			return fmt.Sprintf("%d.0", value)
		}
		return symbol
	})
	result, err := types.Eval(token.NewFileSet(), nil, token.NoPos, expression)
	y.must("the formula "+formula, err)
	value, _ := constant.Float64Val(result.Value)
	return value
}

// account is what a family did in one day.
type account struct {
	written, uploads, snapshots, takeovers int64
	data                                   int64 // distinct, at its start
}

// ledger has each day's costs and their bounds, by name.
type ledger map[string][]entry

type entry struct{ cost, bound float64 }

func mean(entries []entry) (m entry) {
	for _, e := range entries {
		m.cost, m.bound = m.cost+e.cost/float64(len(entries)), m.bound+e.bound/float64(len(entries))
	}
	return m
}

// upTo returns a cost as of a day. Those that are rates are means over four weeks.
func (l ledger) upTo(name string, day int) entry {
	if strings.HasSuffix(name, " a day") {
		return mean(l[name][max(0, day-28):day])
	}
	return l[name][day-1]
}

func (y *year) enter(l ledger, who, name string, cost int64, values map[string]int64) {
	formula := y.formulas[0][name]
	if who == "archive" {
		formula = y.formulas[1][name]
	}
	l[name] = append(l[name], entry{float64(cost), y.bound(formula, values)})
	if e := l.upTo(name, len(l[name])); e.cost > e.bound {
		y.errorf("%s, day %d: %s: %.0f exceeds %.0f = %s, today with %v", who, len(l[name]), name, e.cost, e.bound, formula, values)
	}
}

// checkBounds compares the day's costs with the manual.
func (y *year) checkBounds() {
	var allObjects int64
	for _, f := range y.families {
		a, volumes := f.today, int64(len(f.disks()))
		used, peaks := f.take()
		oldest, _ := time.Parse(snapshotName, f.snapshotNames()[0])
		f.written = append(f.written, a.written)
		var recent int64
		for _, bytes := range f.written[max(0, len(f.written)-1-int(time.Since(oldest)/day)):] {
			recent += bytes
		}
		_, objects := f.bucket.size()
		allObjects += objects
		data, live := max(a.data, y.distinct(f)), min(int64(len(f.changes))*y.blockSize, f.config.SizeBytes)
		var expired int64
		if days := f.costs[distinctData]; len(days) > 0 {
			expired = max(0, int64(days[len(days)-1].cost)-data)
		}
		values := map[string]int64{
			"D": data, "W": a.written, "U": a.uploads, "N": a.snapshots, "K": int64(len(f.kept)), "S": y.unmerged(f), "O": objects,
			"C": 2*volumes + min(a.uploads, 64*a.written/live), "R": int64(len(y.nodes) - 1), "F": a.takeovers, "P": recent, "E": expired,
		}
		y.enter(f.costs, f.config.Name, "Stored bytes", peaks[0], values)
		if f.second != nil {
			y.enter(f.costs, f.config.Name, "Stored bytes in the mirror", peaks[1], values)
		}
		y.enter(f.costs, f.config.Name, "Requests a day", used.requests, values)
		y.enter(f.costs, f.config.Name, "Bytes downloaded a day", used.downloaded, values)
		// Objects have no bound, but must level off.
		f.terms += a.takeovers
		f.costs[objectCount] = append(f.costs[objectCount], entry{cost: float64(objects - leftByTakeover*f.terms)})
		f.costs[distinctData] = append(f.costs[distinctData], entry{cost: float64(data)})
	}
	y.enter(y.memory, "node", "Memory of a node", y.engineHeap()/int64(len(y.nodes)),
		map[string]int64{"M": y.options.MapMemoryBytes, "V": int64(len(y.volumes)), "O": allObjects})
}

const (
	objectCount  = "Objects"
	distinctData = "Distinct data" // from the model, and not a cost
	// Each ownership term leaves a fence and an open object for good.
	leftByTakeover = 2
)

// unmerged returns the bytes in the last 64 small uploads before each snapshot.
func (y *year) unmerged(f *family) (bytes int64) {
	counted := 0
	for _, end := range slices.Sorted(maps.Values(f.kept)) {
		n := sort.Search(len(f.small), func(i int) bool { return f.small[i].end > end })
		for _, u := range f.small[max(counted, n-64):n] {
			bytes += u.bytes
		}
		counted = n
	}
	return bytes
}

// checkLevels compares the last quarter with the second. A cost that grew steadily from zero would be
// more than twice as high. With clones, stored bytes are compared per byte of distinct data: a clone that
// lasts pins what its parent overwrites, so that data grows for most of the year.
func (y *year) checkLevels() {
	const tolerance = 1.15
	var table strings.Builder
	quarter := func(days []entry, i int) entry { return mean(days[i*y.days/4 : (i+1)*y.days/4]) }
	check := func(who string, l ledger, cloned bool) {
		for _, name := range slices.Sorted(maps.Keys(l)) {
			fmt.Fprintf(&table, "\n%-8s %-23s", who, name)
			for i := range 4 {
				fmt.Fprintf(&table, " %9.0f", quarter(l[name], i).cost)
			}
			if name != objectCount && name != distinctData {
				var worst float64
				for day := range y.days {
					e := l.upTo(name, day+1)
					worst = max(worst, e.cost/e.bound)
				}
				fmt.Fprintf(&table, "   at most %2.0f %% of the bound", 100*worst)
			}
			growth := quarter(l[name], 3).cost / quarter(l[name], 1).cost
			if cloned && strings.HasPrefix(name, "Stored bytes") {
				growth /= quarter(l[distinctData], 3).cost / quarter(l[distinctData], 1).cost
			}
			if growth > tolerance && y.levelsOff && name != distinctData {
				y.errorf("%s: %s grew by a factor of %.2f from the second quarter to the last", who, name, growth)
			}
		}
	}
	for _, f := range y.families {
		check(f.config.Name, f.costs, f.cloned)
	}
	check("node", y.memory, false)
	y.t.Logf("campaign: %d days, %v; means by quarter:%s", y.days, y.counts, &table)
}

// distinct returns the bytes of the different blocks in a family's volumes and snapshots, including
// the snapshots that its clones pin. A flattened clone shares nothing.
func (y *year) distinct(f *family) int64 {
	seen, blocks := make([]bool, y.stamps+1), 0
	seen[0] = true
	add := func(image []uint32) {
		for _, stamp := range image {
			if !seen[stamp] {
				seen[stamp] = true
				blocks++
			}
		}
	}
	ends := []int{len(f.changes)}
	for _, n := range f.kept {
		ends = append(ends, n)
	}
	for _, c := range f.clones {
		if ends = append(ends, c.origin); c.flattened {
			blocks += c.blocks()
		} else {
			add(c.imageAt(len(c.changes)))
		}
	}
	slices.Sort(ends)
	image, applied := make([]uint32, f.blocks()), 0
	for _, end := range slices.Compact(ends) {
		for ; applied < end; applied++ {
			image[f.changes[applied].block] = f.changes[applied].stamp
		}
		add(image)
	}
	return int64(blocks) * y.blockSize
}

// engineHeap returns the live heap without the buckets, the journals and the model.
func (y *year) engineHeap() int64 {
	const perKey, perPage = 250, 4864 // in a shelf, and in vfs.Mem
	own, rounded := cap(y.noise)+len(y.nodes)*int(y.options.JournalBytes/4096)*perPage, map[int64]int{}
	for _, f := range y.families {
		all, _ := f.bucket.shelf.List(y.ctx, "", "", 1<<30)
		if f.second != nil {
			copies, _ := f.second.shelf.List(y.ctx, "", "", 1<<30)
			for _, o := range copies {
				if _, err := f.bucket.find(o.Key); err == nil {
					o.Size = 0 // the body is shared
				}
				all = append(all, o)
			}
		}
		for _, o := range all {
			if rounded[o.Size] == 0 {
				rounded[o.Size] = cap(slices.Grow([]byte(nil), int(o.Size)))
			}
			own += rounded[o.Size] + perKey
		}
		for _, d := range f.disks() {
			own += 8 * (cap(d.changes) + cap(d.copies[0].member.marks) + cap(d.copies[1].member.marks))
		}
	}
	runtime.GC()
	runtime.GC() // empties the pools
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc) - int64(own)
}
