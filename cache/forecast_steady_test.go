package cache

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestSteadyWriterIsNotForecastToBlock(t *testing.T) {
	for _, recoveryPoint := range []time.Duration{0, time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld()
			o := w.options(t)
			o.MaxObjectAge = 7 * time.Second
			e, err := Open(t.Context(), o)
			if err != nil {
				t.Fatal(err)
			}
			defer closeEngine(t, e)
			v := create(t, e, withRecoveryPoint(w.config("v", 1), recoveryPoint))
			for i := range int64(150) {
				put(t, v, i%16*4096, 4096, byte(i+1))
				time.Sleep(time.Second)
				if f := v.Status().Forecast; f.FullIn != Unknown {
					t.Fatalf("recovery point %v, after %d s: %+v", recoveryPoint, i+1, f)
				}
			}
		})
	}
}
