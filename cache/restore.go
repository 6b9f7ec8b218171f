package cache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// RestoreOptions configures Engine.RestoreWith.
type RestoreOptions struct {
	// AllowLoss restores what is readable of a volume with missing or corrupt objects, and sets
	// aside records of the volume that are left in the journal.
	AllowLoss bool
	// Clustered means that the caller hands the volume to Replicate next, so that a stored policy
	// may keep the quorum level.
	Clustered bool
}

// RestoreReport says what a restore brought back.
type RestoreReport struct {
	LSN        LSN       `json:"lsn"`  // of the last write that is there
	Time       time.Time `json:"time"` // when that write was acknowledged or journaled
	Epoch      uint64    `json:"epoch"`
	Generation uint64    `json:"generation"`
	Objects    int       `json:"objects"` // log objects replayed, beyond the checkpoint
	Name       string    `json:"name"`
	SizeBytes  int64     `json:"size_bytes"`
	BlockSize  int32     `json:"block_size"`
	Gap        string    `json:"gap"` // what is or may be missing, in words

	Policy        Policy `json:"policy,omitzero"` // for the caller to keep
	PolicyWarning string `json:"policy_warning"`  // why Policy may differ from the previous one
	BeyondCut     int    `json:"beyond_cut"`      // objects left out because they follow a hole
	Loss          string `json:"loss"`            // what was left out or is unreadable; empty if nothing

	// Compress and Encrypted are for the caller to keep, like Policy.
	Compress  bool `json:"compress,omitempty"`
	Encrypted bool `json:"encrypted,omitempty"`

	// StoredPolicy is the policy in the bucket, if it was read. It may need a cluster.
	StoredPolicy Policy `json:"stored_policy,omitzero"`
}

// Restore takes a volume over from its bucket alone, and serves it: what the bucket holds is a prefix
// of the volume's writes. Whoever owned it before is fenced. Of cfg, name, size, block size and policy may be
// zero; they are then as the bucket says, and the report has them. A Follower's map and cached data are kept.
func (e *Engine) Restore(ctx context.Context, cfg VolumeConfig) (*Volume, RestoreReport, error) {
	return e.RestoreWith(ctx, cfg, RestoreOptions{})
}

// RestoreWith is Restore with options. A damaged volume is refused, before its owner is fenced,
// with an error that Is objectstore.ErrCorrupt.
func (e *Engine) RestoreWith(ctx context.Context, cfg VolumeConfig, o RestoreOptions) (*Volume, RestoreReport, error) {
	var none RestoreReport
	if err := e.clearOrphan(ctx, cfg.ID, o.AllowLoss); err != nil {
		return nil, none, err
	}
	stored := sync.OnceValues(func() (*volumelog.SettingsRecord, error) { return volumelog.ReadSettings(ctx, cfg.Bucket, cfg.ID) })
	policy, was, warning := cfg.Policy, Policy{}, ""
	if policy == (Policy{}) && cfg.Bucket != nil {
		var err error
		if policy, was, warning, err = e.storedPolicy(stored, o.Clustered); err != nil {
			return nil, none, err
		}
		if cfg.Policy = policy; o.Clustered {
			cfg.Policy = DefaultPolicy // until Replicate; nothing is written meanwhile
		} else if was.Ack == Quorum || was.Flush == Quorum {
			cfg.RecordedPolicy = was
		}
	}
	shell := cfg
	if shell.BlockSize == 0 {
		shell.BlockSize = 4096
	}
	if shell.SizeBytes == 0 {
		shell.SizeBytes = minVolumeBytes
	}
	v, err := e.newVolume(shell)
	if err != nil {
		return nil, none, err
	}
	if err := e.register(v); err != nil {
		return nil, none, err
	}
	ok := false
	defer func() {
		if !ok {
			v.discard()
		}
	}()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(v.ctx, cancel)()
	if err := v.openHome(); err != nil {
		return nil, none, err
	}
	options := volumelog.RestoreOptions{CheckData: true, AllowLoss: o.AllowLoss, Lineage: e.FormatLevel() >= formatLevel6}
	if err := v.resumeFollowed(ctx, &options); err != nil {
		return nil, none, err
	}
	t := v.takeOver()
	w, state, err := volumelog.RestoreWith(ctx, v.home.Bucket, cfg.ID, volumelog.NewIdentity(e.opt.Node), t.replay(), options)
	if err != nil {
		return nil, none, err
	}
	v.integrity.NoteAttach(state, nil)
	t.finish(w, state, state.Objects)
	if err := v.integrity.Inherit(ctx, w, true); err != nil {
		return nil, none, err
	}
	compress := cfg.Compress || v.storedCompression(w, stored)
	v.mu.Lock()
	v.cfg.Compress, v.cfg.Encrypt = compress, v.home.Keys.Encrypted()
	v.generation = state.Generation
	v.cfg.BlockSize = int32(state.Attributes.BlockSize)
	if v.cfg.Name == "" {
		v.cfg.Name = state.Attributes.Name
	}
	v.cfg.SizeBytes = max(cfg.SizeBytes, int64(state.Attributes.SizeBytes))
	v.size.Store(v.cfg.SizeBytes)
	cfg = v.cfg
	v.home.Describe(cfg.Name, cfg.BlockSize)
	v.mu.Unlock()
	v.home.SetSize(int64(state.Attributes.SizeBytes))
	v.home.SetSnapshots(state.Snapshots) // with the pins from a part of the log that was given up
	if err := cfg.Validate(); err != nil {
		return nil, none, fmt.Errorf("volume metadata in the bucket: %w", err)
	}
	if err := v.adopt(&replayed{}); err != nil {
		return nil, none, err
	}
	// The previous owner is already fenced, so go on after a failure where the destage loop can retry.
	err = v.destage.RestoreSettings(ctx, settingsOf(cfg.Name, cfg.recorded(), compress), settingsOf(cfg.Name, cmp.Or(cfg.RecordedPolicy, policy), compress))
	if err != nil && policy != cfg.Policy {
		return nil, none, err
	}
	// The journal may know a higher LSN from before the restore, which the next start would miss.
	if err := e.logForgotten(ctx, v.id); err != nil {
		return nil, none, err
	}
	if err := v.begin(ctx, state.Epoch); err != nil {
		return nil, none, err
	}
	ok = true
	loss := describeLoss(v.id, state)
	// A former owner that is past a cut may still store a checkpoint there, which this one overrides.
	if state.Truncated != nil || state.Cut.Objects > 0 || state.Updating {
		if err := v.home.WriteFirstCheckpoint(ctx); err != nil {
			if loss != "" { // if only the reply was lost, a repeated restore finds no cut
				err = fmt.Errorf("%w; %s", err, loss)
			}
			return nil, none, errors.Join(err, e.Forget(context.WithoutCancel(ctx), v.id, nil, false))
		}
	}
	gap := loss
	if gap == "" {
		gap = fmt.Sprintf("all writes up to LSN %d were restored; writes after this time, if any, are not included", state.LSN)
	}
	return v, RestoreReport{
		LSN: LSN(state.LSN), Time: state.Time, Epoch: state.Epoch, Generation: state.Generation, Objects: state.Objects,
		Name: cfg.Name, SizeBytes: cfg.SizeBytes, BlockSize: cfg.BlockSize, Compress: cfg.Compress, Encrypted: cfg.Encrypt,
		Gap: gap, Policy: policy, StoredPolicy: was, PolicyWarning: warning, BeyondCut: state.Cut.Objects, Loss: loss,
	}, nil
}

// clearOrphan makes way for the restore of a volume whose records are in the journal although it
// is not open, as after a lost catalogue or a swapped disk. They may be newer than the bucket.
func (e *Engine) clearOrphan(ctx context.Context, id uuid.UUID, allowLoss bool) error {
	r := e.found(id)
	if !r.needed() {
		return nil
	}
	if !allowLoss {
		return fmt.Errorf("volume %s is in this node's journal, with writes that the bucket may lack: "+
			"put back the catalogue that belongs to this journal, or restore with --allow-loss to set them aside", id)
	}
	dir := e.asideDir(id, r)
	if err := e.exportRecords(ctx, dir, r.recs.Copy()); err != nil {
		return fmt.Errorf("cannot save the journal's writes in %s: %w", dir, err)
	}
	e.opt.Events(Event{
		Time: time.Now(), Severity: "error", Type: "journal_superseded", Volume: id,
		Text: fmt.Sprintf("a restore replaces the journal's writes up to LSN %d; they are saved in %s", r.last, dir),
	})
	return e.Forget(ctx, id, nil, false)
}

// describeLoss says what a restore left out; it is empty if the whole log was used.
func describeLoss(id uuid.UUID, s volumelog.State) string {
	var parts []string
	switch {
	case s.Truncated != nil:
		parts = append(parts, fmt.Sprintf("writes after LSN %d were discarded (objects beyond the cut: %d): %v", s.LSN, s.Cut.Objects, s.Truncated))
	case s.Cut.Objects > 0:
		parts = append(parts, fmt.Sprintf("the log ends at missing object %s (objects beyond the cut: %d); this is normal after a crash during uploads, but means lost writes if the bucket is an incomplete copy",
			volumelog.LogKey(id, s.Cut.At), s.Cut.Objects))
	}
	if len(s.Missing) > 0 {
		parts = append(parts, fmt.Sprintf("blocks in missing objects are unreadable until overwritten (%d missing, first %s)", len(s.Missing), s.Missing[0].Key))
	}
	return strings.Join(parts, "; ")
}

// storedSettings reads the settings of a volume that is being restored, once.
type storedSettings func() (*volumelog.SettingsRecord, error)

// storedPolicy returns the policy for a volume that is being restored, the one that it had, and a
// warning if the two may differ.
func (e *Engine) storedPolicy(stored storedSettings, clustered bool) (p, was Policy, warning string, err error) {
	fallback := DefaultPolicy
	if clustered {
		fallback = ClusterPolicy
	}
	levels := func(p Policy) string { return fmt.Sprintf("ack=%s flush=%s", p.Ack, p.Flush) }
	unknown := func(why any) (Policy, Policy, string, error) {
		return fallback, Policy{}, fmt.Sprintf("the previous policy is unknown (%v); using the default, %s", why, levels(fallback)), nil
	}
	r, err := stored()
	switch {
	case errors.Is(err, objectstore.ErrCorrupt), errors.Is(err, volumelog.ErrVersion):
		return unknown(err)
	case err != nil:
		return p, was, "", err
	case r == nil:
		return unknown("the bucket has no record of it")
	}
	err = errors.Join(p.Ack.UnmarshalText([]byte(r.Ack)), p.Flush.UnmarshalText([]byte(r.Flush)), p.OnUnmet.UnmarshalText([]byte(r.OnUnmet)))
	if p.RecoveryPoint = r.RecoveryPoint; err == nil {
		err = p.Validate(true)
	}
	if err != nil {
		return unknown(err)
	}
	was = p
	for _, level := range []*Level{&p.Ack, &p.Flush} {
		if *level == Quorum && !clustered {
			*level = Local
		}
	}
	switch {
	case p != was:
		warning = fmt.Sprintf("the previous policy, %s, needs a cluster; using the weaker %s", levels(was), levels(p))
	case r.Outdated:
		warning = fmt.Sprintf("the last owner did not record its policy; using %s, recorded at %s", levels(p), r.Time.Format(time.RFC3339))
	}
	if p.RecoveryPoint != 0 && e.FormatLevel() < formatLevel4 {
		warning = strings.TrimPrefix(fmt.Sprintf("%s; the recovery point of %s needs a finalized upgrade; using the default", warning, p.RecoveryPoint), "; ")
		p.RecoveryPoint = 0
	}
	return p, was, warning, nil
}
