package health

import (
	"slices"

	"github.com/isergate/isergate/gateway/api"
)

// conditionsLost is the type of the fault of a bucket or mirror that has lost its conditional writes.
const conditionsLost = "conditions_lost"

// ConditionsProblem returns the ID of the problem of a bucket or mirror without conditional writes.
func ConditionsProblem(url string) string {
	return string(api.ProblemBucketUnsafe) + ":conditions-" + bucketSubject(url)
}

func (e *evaluation) withoutConditions(x api.Fault) *finding {
	f, created := e.problem(api.ProblemBucketUnsafe, "conditions-"+bucketSubject(x.Bucket))
	if !created {
		return f
	}
	e.unsafe(x, "conditions", "Bucket %s has lost its conditional writes, so uploads to it are stopped.",
		"Undo the change at the store, such as versioning on Ceph, or move to another bucket. "+
			"If no other site can write there, set bucket.single_writer and restart. Keep the data directories.")
	f.Title = "Conditional writes lost"
	if x.Mirror != "" {
		f.Summary = "The bucket of mirror " + x.Mirror + " has lost its conditional writes, so the mirror is not updated."
		f.Next = "Undo the change at the store, such as versioning on Ceph, or replace the mirror."
		f.Command = "isergate mirror list"
	}
	return f
}

// lostConditions returns the problem of a matching bucket or mirror, if a node reports one. Failing
// uploads are then its symptom.
func (e *evaluation) lostConditions(matches func(api.Fault) bool) *finding {
	for _, c := range e.Conditions {
		if c == nil {
			continue
		}
		i := slices.IndexFunc(c.Faults, func(x api.Fault) bool { return x.Type == conditionsLost && matches(x) })
		if i >= 0 {
			return e.withoutConditions(c.Faults[i])
		}
	}
	return nil
}

func ofMirror(name string) func(api.Fault) bool {
	return func(x api.Fault) bool { return x.Mirror == name }
}
