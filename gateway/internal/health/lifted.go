package health

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

const (
	liftedPrefix = "lifted/" // a kind of guard: liftedRecord
	// maxLifts is the number of entries of each kind, so a flood of one kind hides no other.
	maxLifts = 20
	// maxSummarized entries fit into a chat message, and include one of each kind.
	maxSummarized = 8
)

// Lift is a guard that a token has lifted under a deletion delay. It is a stored format.
type Lift struct {
	Kind  string    `json:"-"`
	ID    uuid.UUID `json:"id"`
	Token string    `json:"token"`
	What  string    `json:"what"` // such as "removed mirror m"
	At    time.Time `json:"at"`
	// Deadline is the earliest time at which data is discarded. It is zero if nothing was postponed.
	Deadline time.Time `json:"deadline,omitzero"`
}

func (l Lift) String() string {
	if l.Deadline.IsZero() {
		return fmt.Sprintf("%s %s (in effect since %s)", l.Token, l.What, minuteOf(l.At))
	}
	return fmt.Sprintf("%s %s (deadline %s)", l.Token, l.What, minuteOf(l.Deadline))
}

func minuteOf(t time.Time) string { return t.UTC().Format("2006-01-02 15:04 MST") }

// liftedRecord keeps the oldest entries, because their deadlines come first, and counts the others.
type liftedRecord struct {
	Lifts []Lift   `json:"lifts"`
	More  unlisted `json:"more,omitzero"`
}

type unlisted struct {
	First uuid.UUID `json:"first"` // tells this count from one that was acknowledged
	Count int       `json:"count"`
	Last  time.Time `json:"last"`
}

func editLifted(records map[string]string, key string, change func(*liftedRecord)) {
	r := decode[liftedRecord](records[key])
	if r == nil {
		r = new(liftedRecord)
	}
	if change(r); r.More.Count <= 0 {
		r.More = unlisted{}
	}
	if records[key] = encode(r); len(r.Lifts)+r.More.Count == 0 {
		delete(records, key)
	}
}

// RecordLift durably notes a lift before it happens. withdraw takes it back if it has not happened;
// it is also valid after an error.
func (l *Ledger) RecordLift(ctx context.Context, lift Lift) (withdraw func(context.Context) error, _ error) {
	edit := func(ctx context.Context, change func(*liftedRecord)) error {
		return l.update(ctx, func(records map[string]string) { editLifted(records, liftedPrefix+lift.Kind, change) })
	}
	lift.ID = uuid.New()
	same, countedIn := func(x Lift) bool { return x.ID == lift.ID }, uuid.Nil
	err := edit(ctx, func(r *liftedRecord) {
		switch countedIn = uuid.Nil; {
		case slices.ContainsFunc(r.Lifts, same):
		case len(r.Lifts) < maxLifts:
			r.Lifts = append(r.Lifts, lift)
		default:
			if r.More.Count++; r.More.Count == 1 {
				r.More.First = lift.ID
			}
			r.More.Last, countedIn = lift.At, r.More.First
		}
	})
	return func(ctx context.Context) error {
		return edit(ctx, func(r *liftedRecord) {
			r.Lifts = slices.DeleteFunc(r.Lifts, same)
			if err == nil && countedIn != uuid.Nil && countedIn == r.More.First {
				r.More.Count--
			}
		})
	}, err
}

// AcknowledgeLifts forgets the lifts, except those after before, if that is given.
func (l *Ledger) AcknowledgeLifts(ctx context.Context, before *time.Time) error {
	l.moving.Lock()
	defer l.moving.Unlock()
	seen := func(at time.Time) bool { return before == nil || !at.After(*before) }
	return l.update(ctx, func(records map[string]string) {
		for key := range records {
			if !strings.HasPrefix(key, liftedPrefix) {
				continue
			}
			editLifted(records, key, func(r *liftedRecord) {
				if r.Lifts = slices.DeleteFunc(r.Lifts, func(x Lift) bool { return seen(x.At) }); seen(r.More.Last) {
					r.More.Count = 0
				}
			})
		}
	})
}

// lifted returns the records, sorted by kind.
func (l *Ledger) lifted() (all []liftedRecord) {
	records := l.shared.Records(liftedPrefix)
	for _, key := range slices.Sorted(maps.Keys(records)) {
		if r := decode[liftedRecord](records[key]); r != nil {
			all = append(all, *r)
		}
	}
	return all
}

// RequireSocket refuses a token's attempt to silence or close guard_lifted. That holds without a
// deletion delay too, because one may be set later.
func RequireSocket(ctx context.Context, problem, action string) error {
	if code, _, _ := strings.Cut(problem, ":"); code != string(api.ProblemGuardLifted) || !api.CallerOf(ctx).Token {
		return nil
	}
	return api.Errorf(api.CodeForbidden, "permission denied: a token cannot %s %s, which reports what tokens have done: run the command on a node, through its socket",
		action, api.ProblemGuardLifted).Because(api.ReasonSocketOnly)
}

// liftedGuards opens one problem for all lifts. It takes the newest of each kind in turn.
func (e *evaluation) liftedGuards() {
	if len(e.lifted) == 0 {
		return
	}
	f, _ := e.problem(api.ProblemGuardLifted, "")
	var texts []string
	var deadlines []time.Time
	total, times := 0, []time.Time{}
	for _, r := range e.lifted {
		total, times = total+len(r.Lifts)+r.More.Count, append(times, r.More.Last)
	}
	for age := 1; age <= maxLifts; age++ {
		for _, r := range e.lifted {
			if age > len(r.Lifts) {
				continue
			}
			lift := r.Lifts[len(r.Lifts)-age]
			texts, times = append(texts, lift.String()), append(times, lift.At)
			if f.began(&lift.At); !lift.Deadline.IsZero() {
				deadlines = append(deadlines, lift.Deadline)
			}
		}
	}
	list := func(texts []string) string {
		if len(texts) < total {
			texts = append(slices.Clip(texts), fmt.Sprintf("%d more", total-len(texts)))
		}
		return strings.Join(texts, "; ")
	}
	f.LastLoss = slices.MaxFunc(times, time.Time.Compare)
	f.Summary = fmt.Sprintf("Tokens have made %s: %s.", units.Count(total, "risky change"), list(texts[:min(len(texts), maxSummarized)]))
	if len(texts) > maxSummarized {
		f.Detail = list(texts)
	}
	f.Next, f.Command = "If that was intended, acknowledge it on a node. Otherwise revoke the token, and undo its changes.", "isergate audit"
	if len(deadlines) > 0 {
		f.Next += " Data is discarded from " + minuteOf(slices.MinFunc(deadlines, time.Time.Compare)) + " on."
	}
}
