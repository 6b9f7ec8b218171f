// Package latency sums up how long SCSI commands take. The target fills these values, and the gateway
// adds them up across sessions and nodes. Nothing here allocates, locks or reads a clock.
package latency

import (
	"math/bits"
	"time"
)

// Slow is the time from which a command counts as waiting.
const Slow = time.Second

// Kind is a class of commands that touch a volume's data.
type Kind uint8

// The kinds. Nodes exchange these numbers.
const (
	Read    Kind = 0
	Write   Kind = 1
	Flush   Kind = 2
	Discard Kind = 3
	Kinds        = 4
)

// A histogram has four buckets for each doubling, from 2^firstOctave microseconds to about two minutes.
// The first and the last bucket also take what lies beyond.
const (
	firstOctave = 3
	perOctave   = 4
	buckets     = 24 * perOctave
)

func bucketOf(d time.Duration) int {
	micros := uint64(max(d/time.Microsecond, 1<<firstOctave))
	octave := bits.Len64(micros) - 1
	return min((octave-firstOctave)*perOctave+int(micros>>(octave-2)&3), buckets-1)
}

// lowerBound returns the shortest time of a bucket.
func lowerBound(bucket int) time.Duration {
	return time.Duration(perOctave+bucket%perOctave) << (bucket/perOctave + firstOctave - 2) * time.Microsecond
}

// Sum describes the durations of some commands.
type Sum struct {
	Count   int64           `json:"count"`
	Time    time.Duration   `json:"time_ns"`
	Longest time.Duration   `json:"longest_ns"`
	Buckets [buckets]uint32 `json:"buckets"`
}

// Observe adds one command.
func (s *Sum) Observe(d time.Duration) {
	s.Count++
	s.Time += d
	s.Longest = max(s.Longest, d)
	s.Buckets[bucketOf(d)]++
}

// Add adds the commands of another Sum.
func (s *Sum) Add(other *Sum) {
	if other.Count == 0 {
		return
	}
	s.Count += other.Count
	s.Time += other.Time
	s.Longest = max(s.Longest, other.Longest)
	for i, n := range &other.Buckets {
		s.Buckets[i] += n
	}
}

// P99 returns the time within which 99 % of the commands have ended. It is at most a quarter too high.
func (s *Sum) P99() time.Duration {
	left := s.Count - s.Count/100
	for i, n := range s.Buckets[:buckets-1] {
		left -= int64(n)
		if left <= 0 {
			return min(lowerBound(i+1), s.Longest)
		}
	}
	return s.Longest
}

// Below counts the commands that took less than a bound, which must be a power of two in microseconds.
func (s *Sum) Below(bound time.Duration) (n uint64) {
	for _, count := range s.Buckets[:bucketOf(bound)] {
		n += uint64(count)
	}
	return n
}

// Commands describes the commands of one kind that one session has sent to one LUN, during a period.
type Commands struct {
	// Ended has those that were answered in any way, or aborted.
	Ended Sum `json:"ended,omitzero"`
	// Served counts those with a final answer, ServedSlowly the part of them that was Slow, and Bytes
	// their data.
	Served       int64 `json:"served,omitempty"`
	ServedSlowly int64 `json:"served_slowly,omitempty"`
	Bytes        int64 `json:"bytes,omitempty"`
	// Deferred counts those that the host has to send again, as after BUSY or an abort.
	Deferred        int64         `json:"deferred,omitempty"`
	LongestDeferred time.Duration `json:"longest_deferred_ns,omitempty"`

	// The other fields describe the end of the period. Waiting has the ages of the Slow commands.
	Waiting           Sum   `json:"waiting,omitzero"`
	InFlight          int64 `json:"in_flight,omitempty"`
	InTransfer        int64 `json:"in_transfer,omitempty"` // the host has yet to send or take their data
	WaitingInTransfer int64 `json:"waiting_in_transfer,omitempty"`
}

// Series names the Commands of a session.
type Series struct {
	Initiator, Target string
	Session           uint16 // its TSIH
	LUN               uint64
	Kind              Kind
	Commands
}
