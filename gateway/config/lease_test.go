package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestLeaseBounds(t *testing.T) {
	for lease, valid := range map[string]bool{"1s": true, "1.5s": true, "15s": true, "999ms": false, "16s": false, "-4s": false, "4": false} {
		c, _, faults := Parse([]byte("cluster: {lease: " + lease + "}"))
		if faults = append(faults, c.Complete()...); valid != (faults == nil) || !valid && !strings.Contains(fmt.Sprint(faults), "cluster.lease") {
			t.Errorf("%s: %v", lease, faults)
		}
	}
}
