package e2e

import (
	"fmt"
	"iter"
	"maps"
	"regexp"
	"strings"
)

// The production guide, and the procedures of other pages that continue on its machines.
const (
	guidePage      = "start/production.md"
	clusteringPage = "operate/clustering.md"
	disasterPage   = "recover/disaster-recovery.md"

	replaceSection = "Replace a dead node"
	drillSection   = "Recovery drills"
	rebuildSection = "Rebuild a lost site"
)

var assignment = regexp.MustCompile(`(?m)^([A-Z0-9_]+)=\S+$`)

// guideBlocks yields the commands of a section of the manual, once for each machine that their first line names.
// A block that names no machine shows an alternative, and is left out.
func guideBlocks(section string) iter.Seq2[string, string] {
	return func(yield func(machine, block string) bool) {
		for _, block := range fenced(section, "sh") {
			rest, named := strings.CutPrefix(block, "# On ")
			if !named {
				continue
			}
			where, _, _ := strings.Cut(rest, "\n")
			for machine := range strings.SplitSeq(where, " and ") {
				if !yield(machine, block) {
					return
				}
			}
		}
	}
}

// fillGuide gives a block's variables the values of the site and the machine, as its reader would.
func fillGuide(machine, block string, site map[string]string) string {
	values := map[string]string{"NODE": machine, "ZONE": "zone-" + machine}
	maps.Copy(values, site)
	return assignment.ReplaceAllStringFunc(block, func(line string) string {
		name, _, _ := strings.Cut(line, "=")
		if value, set := values[name]; set {
			return fmt.Sprintf("%s='%s'", name, value)
		}
		return line
	})
}

// countCommands counts a pipeline as one command, and an assignment as none.
func countCommands(section string) (n int) {
	for _, block := range guideBlocks(section) {
		for line := range strings.Lines(strings.ReplaceAll(block, "\\\n", "")) {
			if line = strings.TrimSpace(line); line != "" && line[0] != '#' && !assignment.MatchString(line) {
				n++
			}
		}
	}
	return n
}
