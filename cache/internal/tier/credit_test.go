package tier

import (
	"testing"
	"time"

	"github.com/isergate/isergate/cache/readcache"
)

func TestDebtLapsesHoweverOftenAVolumeMisses(t *testing.T) {
	full := readcache.DiskUsage{Capacity: 2 << 40, Used: 2 << 40}
	for _, every := range []time.Duration{100 * time.Millisecond, 90 * time.Second, lapseTime / 2} {
		var c credit
		now := time.Unix(1e9, 0)
		c.setTerms(now, full, false)
		c.spent = maxCredit
		for _, want := range []int64{maxCredit / 2, 0, 0} {
			for range lapseTime / 2 / every {
				now = now.Add(every)
				c.setTerms(now, full, false)
			}
			if c.spent < want || c.spent > want+lineBytes {
				t.Errorf("with a miss every %s, the debt is %d, want %d", every, c.spent, want)
			}
		}
	}
}
