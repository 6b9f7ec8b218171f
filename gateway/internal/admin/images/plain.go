package images

import (
	"cmp"
	"context"
	"errors"
	"io"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/diskimage"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/settings"
	"github.com/isergate/isergate/gateway/internal/volume"
)

// This file resumes and ends the pass of an import without --update.

// tidyWait bounds how long a finished import waits for the deletion of its snapshot and digests.
const tidyWait = 15 * time.Second

// findInterrupted returns the interrupted plain import that has a name, or nil if the name is free.
func (a *Service) findInterrupted(name string) (*catalog.Volume, error) {
	holder := func() *catalog.Volume { return rules.NameHolder(new(a.opt.Catalog.State()), name) }
	if entry := holder(); rules.InPlainImport(entry) && a.opt.Fleet.Online(entry.Importer) {
		a.opt.Volumes.AwaitImportEnd(name)
	}
	if entry := holder(); rules.InPlainImport(entry) && !a.opt.Fleet.Online(entry.Importer) {
		if err := a.opt.Volumes.InterruptImport(entry.ID, entry.Importer); err != nil {
			return nil, err
		}
	}
	entry := new(a.opt.Catalog.State()).Volume(name)
	if entry != nil && !rules.YieldsName(entry) {
		return nil, rules.ErrExists(entry)
	}
	return entry, nil
}

// isIntact is false for a volume of which a pass would skip lost blocks, or that takes no writes.
func (a *Service) isIntact(ctx context.Context, id uuid.UUID) bool {
	v, _ := a.opt.DescribeAtOwner(ctx, id) // the pass reports a failure
	return v.BucketDamage == "" && v.State != string(cache.StateFenced)
}

// canBecome reports whether a volume can become the wanted one. A volume cannot shrink.
func canBecome(has, want *catalog.Volume, sizeKnown bool) bool {
	fits := !sizeKnown || has.SizeBytes <= want.SizeBytes
	return fits && has.BlockSize == want.BlockSize && has.Encrypted == want.Encrypted && has.Bucket == want.Bucket
}

// resume is begin for an interrupted plain import, which gets the settings and size of want.
func (a *Service) resume(ctx context.Context, id uuid.UUID, want *catalog.Volume, r api.BeginImport) (api.ImportPass, func(context.Context), error) {
	takeOver := func(s *catalog.State) error {
		entry := s.VolumeByID(id)
		if entry == nil {
			return rules.Allow(entry, rules.UpdateImport)
		} else if !rules.YieldsName(entry) { // another request was faster
			return rules.ErrExists(entry)
		}
		entry.Policy, entry.Lowered, entry.DirtyBudget = want.Policy, want.Lowered, want.DirtyBudget
		entry.Limits, entry.Compress, entry.Pinned = want.Limits, want.Compress, want.Pinned
		entry.Importer, entry.Import = want.Importer, want.Import
		return tryCompletion(s, id, r.CreateVolume)
	}
	pass, end, err := a.start(ctx, id, r, func() error {
		_, err := a.opt.Volumes.Update(takeOver)
		return err
	})
	if err != nil {
		return pass, nil, err
	}
	grow := diskimage.DeltaRecord{Kind: diskimage.DeltaProgress, Offset: want.SizeBytes}
	if err := a.apply(ctx, id, pass.Pass, grow); err != nil {
		end(ctx)
		return api.ImportPass{}, nil, err
	}
	pass.Resumed = true
	return pass, end, nil
}

// commitPlain follows a pass that has written a disk of the given size.
func (a *Service) commitPlain(ctx context.Context, v *volume.Volume, r api.ImportImage, diskBytes int64) (none api.Volume, _ error) {
	has, err := fleet.Ask(ctx, a.opt.Fleet, v.ID, fleet.Transfer, fleet.Node.Volume)
	if err != nil {
		return none, err
	}
	want := r.Volume
	want.Name, want.BlockSize, want.SizeBytes = has.Name, has.BlockSize, roundUp(want.SizeBytes, has.BlockSize)
	if want.SizeBytes, err = volumeSizeFor(want, diskBytes); err != nil {
		return none, err
	} else if has.SizeBytes > want.SizeBytes && r.Volume.SizeBytes == 0 {
		return a.shrink(ctx, v, parsePass(r.Pass), want)
	}
	if err := v.CommitImport(parsePass(r.Pass), completion(v.ID, r.Volume)); err != nil {
		return none, err
	}
	tidying, cancel := context.WithTimeout(ctx, tidyWait)
	defer cancel()
	// The owner's housekeeping does the same, and retries.
	_ = a.apply(tidying, v.ID, r.Pass, diskimage.DeltaRecord{Kind: diskimage.DeltaEnd, Offset: diskBytes})
	_, _ = fleet.AskWith(tidying, a.opt.Fleet, v.ID, fleet.Immediate, fleet.Node.WaitVolume, api.WaitVolume{Level: "object"})
	return a.opt.VolumeVerbs.FinishNew(ctx, v.ID, settings.ForCreate(r.Volume))
}

// shrink replaces a volume with a smaller copy. Only the end of a stream shows that an earlier
// attempt has made the volume too large, and the stream cannot be read again.
func (a *Service) shrink(ctx context.Context, v *volume.Volume, pass uuid.UUID, want api.CreateVolume) (api.Volume, error) {
	r := api.BeginImport{CreateVolume: want, Source: v.Entry().Import.Source, SourceBytes: want.SizeBytes}
	discard, err := a.opt.Volumes.SetImportAside(v.ID, pass)
	if err != nil {
		return api.Volume{}, err
	}
	copied, err := a.importInPass(ctx, r, exported{a.opt.Fleet, v.ID, want.SizeBytes}, nil)
	if failed := discard(); failed != nil {
		a.opt.Logger.Warn("cannot discard an import that was copied; delete the volume", "volume", v.Name(), "err", failed)
	}
	return copied, err
}

// resumes reports whether a request with a whole image is to run as a pass.
func (a *Service) resumes(r api.ImportImage) bool {
	state := a.opt.Catalog.State()
	wanted := r.Resumable || rules.InPlainImport(state.Volume(r.Volume.Name))
	return wanted && rules.Require(&state, rules.ResumableImports) == nil
}

// importInPass runs a plain pass over a disk that this node reads. If that comes from a request's
// body, the body must end with it.
func (a *Service) importInPass(ctx context.Context, r api.BeginImport, disk diskimage.Source, body io.Reader) (api.Volume, error) {
	r.Plain = true
	pass, err := a.BeginImport(ctx, r.Name, r)
	if err != nil {
		return api.Volume{}, err
	}
	id := uuid.MustParse(pass.VolumeUUID)
	digests := func(ctx context.Context, offset int64) ([]byte, int64, error) {
		d, err := fleet.Ask(ctx, a.opt.Fleet, id, fleet.Transfer, func(n fleet.Node, ctx context.Context, name string) (api.BlockDigests, error) {
			return n.ImportDigests(ctx, name, pass.Pass, offset)
		})
		return d.Digests, d.End, err
	}
	reading, stopReading := context.WithCancel(ctx)
	defer stopReading()
	delta, w := io.Pipe()
	ended := make(chan error, 1)
	go func() {
		err := diskimage.WriteDelta(reading, w, disk, digests)
		if err == nil && body != nil {
			_, _ = io.CopyN(w, body, 1) // forwardDelta refuses it
		}
		_ = w.Close()
		ended <- err
	}()
	r.Name = pass.VolumeUUID
	v, err := a.receivePass(ctx, api.ImportImage{Volume: r.CreateVolume, Format: diskimage.Delta, Pass: pass.Pass}, delta)
	stopReading()
	_ = delta.Close()
	if cause := <-ended; errors.Is(err, diskimage.ErrInterrupted) {
		err = cmp.Or(cause, err)
	}
	return v, err
}
