package config

import (
	"fmt"
	"regexp"
	"strconv"
	"testing"

	"github.com/isergate/isergate/gateway/units"
)

func TestAdvisedMemoryIsTheLeastThatIsAccepted(t *testing.T) {
	for _, sizes := range []Cache{{ReadCacheMemory: 300 * units.MiB}, {ReadCacheMemory: 2 * units.GiB}, {Arena: units.GiB + 1, MapMemory: 16 * units.MiB}} {
		faultsWith := func(memory units.Size) []Fault {
			c := Config{DataDir: t.TempDir(), Memory: memory, Cache: sizes}
			return c.Complete()
		}
		refusal := fmt.Sprint(faultsWith(units.GiB))
		advice := regexp.MustCompile(`set at least (\d+)MiB,`).FindStringSubmatch(refusal)
		if advice == nil {
			t.Fatalf("no advice in %s", refusal)
		}
		mib, _ := strconv.Atoi(advice[1]) // it has only digits
		if advised := units.Size(mib) * units.MiB; faultsWith(advised) != nil || faultsWith(advised-units.MiB) == nil {
			t.Errorf("%s: then %v, and with 1 MiB less %v", refusal, faultsWith(advised), faultsWith(advised-units.MiB))
		}
	}
}
