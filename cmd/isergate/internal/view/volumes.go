package view

import (
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

func PrintWatermarks(w io.Writer, m api.Watermarks) {
	for _, l := range []struct {
		name string
		at   api.Watermark
	}{{"acked", m.Acked}, {"local", m.Local}, {"quorum", m.Quorum}, {"object", m.Object}} {
		Row(w, "Watermark "+l.name, fmt.Sprintf("LSN %d, %s", l.at.LSN, When(l.at.Time)))
	}
}

func PrintLabels(w io.Writer, labels api.Labels) {
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		Row(w, "Label", key+"="+labels[key])
	}
}

// Forecast says how a backlog goes on, and whose loss would lose it.
func Forecast(f api.Forecast, who string) string {
	text := fmt.Sprintf("a loss of %s would lose the last %s", who, Duration(&f.RPOSeconds))
	if f.RPOSeconds == 0 {
		text = "all acknowledged writes are in the bucket"
	}
	switch {
	case f.FullInSeconds != nil:
		text += fmt.Sprintf("; full in %s at this rate, then writes wait", Duration(f.FullInSeconds))
	case f.DrainedInSeconds != nil && f.RPOSeconds > 0:
		text += fmt.Sprintf("; drained in %s at this rate", Duration(f.DrainedInSeconds))
	case f.WriteBytesPerSecond == nil && f.RPOSeconds > 0:
		text += "; no estimate yet"
	}
	if f.WriteBytesPerSecond != nil && f.DestageBytesPerSecond != nil {
		text += fmt.Sprintf(" (written %s/s, uploaded %s/s)", Size(int64(*f.WriteBytesPerSecond)), Size(int64(*f.DestageBytesPerSecond)))
	}
	return text
}

// DestageLimit says how fast destage may be.
func DestageLimit(l api.DestageLimit) string {
	text := "unlimited"
	if l.BytesPerSecond > 0 {
		text = Size(l.BytesPerSecond) + "/s"
	}
	if l.Until != nil {
		text += strings.TrimRight(" until "+l.Until.Format("2006-01-02 15:04 -07:00")+" "+l.TimeZone, " ")
	}
	if l.Window != "" {
		text += " (" + l.Window + ")"
	}
	return text
}

// TrashLine stands for the whole trash wherever volumes are counted or listed.
func TrashLine(t *api.TrashSummary) string {
	text := api.TrashEntries(t.Entries)
	if t.Held > 0 {
		text += fmt.Sprintf(", %d held", t.Held)
	}
	if t.NextPurge != nil {
		text += ", next purge " + When(t.NextPurge)
	}
	return text + `: see "isergate volume list --deleted"`
}

// WithoutTrash splits a list into its volumes and the trash, which is nil if it is empty.
func WithoutTrash(all []api.Volume) ([]api.Volume, *api.TrashSummary) {
	return slices.DeleteFunc(slices.Clone(all), func(v api.Volume) bool { return v.Trash != nil }), api.SummarizeTrash(all)
}

// TrashRow is the name of the row that stands for the trash in a table of volumes.
func TrashRow(entries int) string { return "(trash: " + api.TrashEntries(entries) + ")" }

// Mappings lists hosts, and the LUNs that belong to none. With details it lists all as LUNs.
func Mappings(all []api.Mapping, details bool) string {
	var at []string
	for _, m := range all {
		place := fmt.Sprintf("%s/%d", m.Target, m.LUN)
		if m.Host != "" && !details {
			place = HostOf(m.HostName, m.Host)
		}
		at = append(at, place+ReadOnlyMark(m.ReadOnly))
	}
	return List(at)
}

func FormatSeconds(s float64) string {
	return units.FormatDuration(time.Duration(math.Round(s * float64(time.Second))))
}
