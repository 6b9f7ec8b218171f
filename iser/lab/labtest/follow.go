package labtest

import (
	"strings"
	"time"
)

// Follow runs a long script that has to succeed, and logs its lines as they come. Limit applies
// to the time between two lines.
func (g *Guest) Follow(script string) {
	g.t.Helper()
	running := g.Start(script)
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	logged, last := 0, time.Now()
	for done := false; !done; {
		select {
		case <-running.Done():
			done = true
		case <-ticker.C:
		}
		output := running.Output()
		if end := strings.LastIndexByte(output, '\n'); end >= logged {
			g.t.Log(output[logged:end])
			logged, last = end+1, time.Now()
		}
		if time.Since(last) > Limit {
			g.t.Fatalf("no output for %v from the script:\n%s", Limit, script)
		}
	}
	if output, err := running.Command.Wait(g.t.Context()); err != nil {
		g.t.Fatalf("%v\n%s", err, output[logged:])
	}
}
