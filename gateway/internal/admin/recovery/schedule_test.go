package recovery

import (
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

func TestChecksFallDue(t *testing.T) {
	const day, week = 24 * time.Hour, 7 * 24 * time.Hour
	at := time.Unix(1<<31, 0)
	for last, wait := range map[api.RecoveryCheck]time.Duration{
		{Result: api.RecoveryUnchecked}:                                        day,
		{Result: api.RecoveryEmpty, Checked: at}:                               day,
		{Result: api.RecoveryProved, Checked: at}:                              week,
		{Result: api.RecoveryFailed, Checked: at}:                              time.Hour,
		{Result: api.RecoveryInconclusive, Checked: at}:                        time.Hour,
		{Result: api.RecoveryInconclusive, Checked: at, Requests: maxRequests}: week,
	} {
		if due(last, at, at.Add(wait-time.Second), week) || !due(last, at, at.Add(wait), week) {
			t.Errorf("%+v is not due after exactly %s", last, wait)
		}
		if !due(last, at, at.AddDate(-1, 0, 0), week) {
			t.Errorf("%+v waits for a clock that was a year ahead", last)
		}
	}
}
