// Package base is what the parts of admin share: it finds a volume, here or at its owner, and
// explains the errors of its engine.
package base

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/gateway/internal/events"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/health"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/timing"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/internal/siteclock"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Node is the components that nearly every verb uses. A part lists the others in its own Options.
type Node struct {
	Config  *config.Config
	Catalog catalog.Store
	Fleet   *fleet.Fleet
	Volumes *volume.Set
	Buckets *buckets.Set
	Events  *events.Log
	Health  *health.Monitor
	Timings *timing.Relay
	Jobs    *jobs.Scheduler
	Logger  *slog.Logger
	Clock   *siteclock.Clock // may be nil
}

// DecideWithin bounds how long a person waits for a majority to decide: a leader may have to be elected first.
const DecideWithin = 15 * time.Second

// NodeName returns the name that messages give a node.
func (a *Node) NodeName(id uuid.UUID) string { return a.Health.Name(id.String()) }

// Lookup returns a volume by name or UUID.
func (a *Node) Lookup(name string) (*volume.Volume, error) {
	state := a.Catalog.State()
	entry, err := rules.Find(&state, name)
	if err != nil {
		return nil, err
	}
	if a.Volumes.Get(entry.ID) == nil {
		a.Volumes.Reconcile() // another node has just listed it
	}
	if v := a.Volumes.Get(entry.ID); v != nil {
		return v, nil
	}
	return nil, rules.Conflict("volume %s is not open yet", entry.Name).Because(api.ReasonInProgress)
}

// VolumeByName is Lookup for verbs that refuse a volume that is being deleted.
func (a *Node) VolumeByName(name string) (*volume.Volume, error) {
	v, err := a.Lookup(name)
	if err != nil {
		return nil, err
	}
	return v, rules.Allow(v.Entry(), rules.Manage)
}

// Describe returns this node's view of a volume.
func (a *Node) Describe(v *volume.Volume) api.Volume {
	state := a.Catalog.State()
	return v.Describe(&state)
}

// DescribeAtOwner returns the owner's view of a volume, or this node's if the owner is unavailable.
func (a *Node) DescribeAtOwner(ctx context.Context, id uuid.UUID) (api.Volume, error) {
	v, err := fleet.Ask(ctx, a.Fleet, id, fleet.Immediate, fleet.Node.Volume)
	if api.CodeOf(err) == api.CodeUnavailable {
		return a.Fleet.Local.Volume(ctx, id.String())
	}
	return a.Complete(v), err
}

// Complete adds to an owner's reply what an owner of an older release leaves out.
func (a *Node) Complete(v api.Volume) api.Volume {
	state := a.Catalog.State()
	if entry, err := rules.Find(&state, v.UUID); err == nil {
		v.NAA, v.Labels, v.Protected = volume.NAA(entry), state.Labels[entry.ID], entry.Protected
	}
	return v
}

// ChangeAtOwner sends a change of settings to a volume's owner.
func (a *Node) ChangeAtOwner(ctx context.Context, id uuid.UUID, r api.ChangeVolume) error {
	_, err := fleet.AskWith(ctx, a.Fleet, id, fleet.Repeatable, fleet.Node.ChangeVolume, r)
	return err
}

// serveTimeout bounds the wait for a new volume to be served with its contract met.
const serveTimeout = 15 * time.Second

// AwaitServed waits until a new volume is served, and describes it. After serveTimeout it describes
// the volume as it is then.
func (a *Node) AwaitServed(ctx context.Context, id uuid.UUID) (api.Volume, error) {
	for deadline := time.Now().Add(serveTimeout); ; {
		changed := a.Volumes.Changed()
		v, err := a.DescribeAtOwner(ctx, id)
		switch state := cache.State(v.State); {
		case state == cache.StateFailed, state == cache.StateLocked, state == cache.StateFenced:
			return v, fmt.Errorf("volume %s is listed but not served: %s", v.Name, v.Reason)
		case state == cache.StateAvailable && v.ContractMet, time.Now().After(deadline), ctx.Err() != nil:
			return v, err
		}
		select {
		case <-ctx.Done():
		case <-changed:
		case <-time.After(time.Second): // a remote owner's progress is not signalled
		}
	}
}

// WithEngine calls f with the named volume, and then describes it.
func (a *Node) WithEngine(name string, f func(*cache.Volume) error) (api.Volume, error) {
	v, err := a.VolumeByName(name)
	if err != nil {
		return api.Volume{}, err
	}
	engine, err := v.Served()
	if err == nil {
		err = f(engine)
	}
	if err != nil {
		return api.Volume{}, err
	}
	return a.Describe(v), nil
}

// WithVolume runs a snapshot verb on a volume of this node, and explains the engine's errors.
func WithVolume[T any](a *Node, name string, f func(*volume.Volume, *cache.Volume) (T, error)) (T, error) {
	return WithVolumeFor(a, name, rules.Read, f)
}

// WithVolumeFor is WithVolume for another action than rules.Read.
func WithVolumeFor[T any](a *Node, name string, action rules.Action, f func(*volume.Volume, *cache.Volume) (T, error)) (none T, _ error) {
	v, err := a.VolumeByName(name)
	if err != nil {
		return none, err
	}
	engine, err := v.Served()
	if err = cmp.Or(rules.Allow(v.Entry(), action), err); err != nil {
		return none, err
	}
	out, err := f(v, engine)
	if err != nil {
		return none, ExplainSnapshot(v.Name(), ExplainStandby(v, err))
	}
	return out, nil
}

// ExplainStandby replaces cache.ErrStandby with its cause. It returns other errors unchanged.
func ExplainStandby(v *volume.Volume, err error) error {
	switch {
	case !errors.Is(err, cache.ErrStandby):
		return err
	case !v.Copy.Leased():
		return api.Errorf(api.CodeUnavailable, "no quorum: a majority of the nodes must be online; see \"isergate cluster list\"").Because(api.ReasonNoQuorum)
	case v.Copy.Orphaned():
		return api.Errorf(api.CodeUnavailable, "no in-sync replica is online: bring one back").Because(api.ReasonNoReplica)
	}
	return api.Errorf(api.CodeUnavailable, "the volume is changing owner: retry")
}

var snapshotErrors = []struct {
	err    error
	code   api.Code
	reason api.Reason
	advice string
}{
	{volumelog.ErrNoSnapshot, api.CodeNotFound, api.ReasonSnapshotNotFound, `: see "isergate snapshot list"`},
	{volumelog.ErrSnapshotExists, api.CodeConflict, api.ReasonAlreadyExists, ""},
	{volumelog.ErrSnapshotLimit, api.CodeConflict, api.ReasonLimitReached, ""},
	{volumelog.ErrNoHistory, api.CodeConflict, api.ReasonNotInHistory, `: see "isergate volume history"`},
	{cache.ErrKeyMissing, api.CodeConflict, api.ReasonKeyMissing, ""},
	{cache.ErrBucketDamaged, api.CodeConflict, api.ReasonBucketDamaged, `: see "isergate volume verify"`},
	{objectstore.ErrCorrupt, api.CodeConflict, api.ReasonBucketDamaged, `: see "isergate volume verify"`},
	{cache.ErrHoldExpired, api.CodeConflict, api.ReasonInProgress, ": retry"},
	{objectstore.ErrFull, api.CodeUnavailable, api.ReasonBucketFull, ": " + api.FreeSpaceAdvice},
	{homemap.ErrNoSpace, api.CodeUnavailable, api.ReasonNoDiskSpace, ""},
	{cache.ErrFenced, api.CodeUnavailable, "", `: see "isergate volume show"`},
	{volumelog.ErrInvalid, api.CodeInvalid, "", ""},
}

// ExplainSnapshot gives an error of the engine its API code.
func ExplainSnapshot(volume string, err error) error {
	if api.CodeOf(err) != api.CodeInternal {
		return err
	}
	for _, e := range snapshotErrors {
		if errors.Is(err, e.err) {
			return api.Errorf(e.code, "volume %s: %w%s", volume, err, e.advice).Because(e.reason)
		}
	}
	return api.Errorf(api.CodeUnavailable, "volume %s: %w", volume, err)
}
