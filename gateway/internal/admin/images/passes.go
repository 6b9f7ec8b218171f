package images

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/diskimage"
	"github.com/isergate/isergate/gateway/internal/admin/volumes"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/settings"
)

// maxSourceName bounds the text that a pass stores in the catalogue, in bytes.
const maxSourceName = 1024

// dataWait is how long a pass counts as running before its data begins to arrive.
const dataWait = 5 * time.Second

// BeginImport implements api.ImportPassService.
func (a *Service) BeginImport(ctx context.Context, name string, r api.BeginImport) (api.ImportPass, error) {
	r.Name = name
	pass, end, err := a.begin(ctx, r)
	if err == nil {
		a.awaited.Store(pass.Pass, end)
		time.AfterFunc(dataWait, func() { a.stopAwaiting(pass.Pass) })
	}
	return pass, err
}

func (a *Service) stopAwaiting(pass string) {
	if end, found := a.awaited.LoadAndDelete(pass); found {
		noWait, cancel := context.WithCancel(context.Background())
		cancel()
		end.(func(context.Context))(noWait)
	}
}

// begin starts a pass. end is that of volume.Set.RunImport.
func (a *Service) begin(ctx context.Context, r api.BeginImport) (pass api.ImportPass, end func(context.Context), err error) {
	if r.Source == "" || len(r.Source)+len(r.DiskID) > maxSourceName || r.SourceBytes < 0 {
		return pass, nil, rules.Invalid("the source needs a name of 1 to %d bytes, and a size of 0 or more", maxSourceName)
	}
	if err = a.opt.Volumes.Refresh(); err == nil {
		err = a.opt.Volumes.Require(rules.ImportPasses)
	}
	if err == nil && r.Plain {
		err = a.opt.Volumes.Require(rules.ResumableImports)
	}
	sizeKnown := r.SizeBytes > 0 || r.SourceBytes > 0
	if err == nil {
		r.CreateVolume, err = chooseBlockSize(r.CreateVolume, r.SectorSize)
	}
	if err == nil {
		r.SizeBytes, err = volumeSizeFor(r.CreateVolume, r.SourceBytes)
	}
	if err != nil {
		return pass, nil, err
	}
	state := a.opt.Catalog.State()
	entry, absent := rules.Find(&state, r.Name)
	if absent != nil || rules.InPlainImport(entry) {
		return a.beginFirst(ctx, r, sizeKnown)
	}
	if err = cmp.Or(rules.AllowPass(entry, r.Plain), checkFixedSettings(entry, r.CreateVolume)); err == nil {
		err = tryCompletion(&state, entry.ID, r.CreateVolume)
	}
	if err != nil {
		return pass, nil, err
	}
	return a.start(ctx, entry.ID, r, func() error { return nil })
}

// start runs prepare, which may make this node the volume's Importer, and then starts a pass at the owner.
func (a *Service) start(ctx context.Context, id uuid.UUID, r api.BeginImport, prepare func() error) (pass api.ImportPass, end func(context.Context), err error) {
	end = a.opt.Volumes.RunImport(id)
	if err = prepare(); err == nil {
		pass, err = fleet.AskWith(ctx, a.opt.Fleet, id, fleet.Transfer, fleet.Node.StartPass, r)
	}
	if err != nil {
		end(ctx)
		return api.ImportPass{}, nil, err
	}
	return pass, end, nil
}

// beginFirst is begin for a name that is free, or that a plain import has.
func (a *Service) beginFirst(ctx context.Context, r api.BeginImport, sizeKnown bool) (api.ImportPass, func(context.Context), error) {
	entry, err := a.opt.VolumeVerbs.NewEntry(ctx, r.CreateVolume, settings.ForCreate(r.CreateVolume), nil)
	if err != nil {
		return api.ImportPass{}, nil, err
	}
	entry.Importer, entry.Protected = a.opt.Catalog.State().Node, false
	entry.Import = catalog.Import{Updatable: true, Source: r.Source, Pass: uuid.New(), Plain: r.Plain}
	earlier, err := a.findInterrupted(r.Name)
	if err != nil {
		return api.ImportPass{}, nil, err
	} else if earlier != nil && canBecome(earlier, &entry, sizeKnown) && a.isIntact(ctx, earlier.ID) {
		return a.resume(ctx, earlier.ID, &entry, r)
	}
	return a.start(ctx, entry.ID, r, func() error {
		return a.opt.Volumes.Create(entry, func(s *catalog.State) error { return tryCompletion(s, entry.ID, r.CreateVolume) })
	})
}

// checkFixedSettings refuses a request for what only a new volume can get.
func checkFixedSettings(entry *catalog.Volume, r api.CreateVolume) error {
	if r.Encrypt && !entry.Encrypted {
		return rules.Conflict("volume %s already exists, and is not encrypted: choose another name", entry.Name).Because(api.ReasonAlreadyExists)
	} else if r.BlockSize != 0 && r.BlockSize != entry.BlockSize {
		return rules.Conflict("volume %s already exists with a block size of %d, not %d: choose another name", entry.Name, entry.BlockSize, r.BlockSize).Because(api.ReasonAlreadyExists)
	}
	return nil
}

// completion returns the change that follows a pass: the labels, mapping and protection of its request.
func completion(id uuid.UUID, r api.CreateVolume) func(*catalog.State) error {
	return func(s *catalog.State) error {
		entry := s.VolumeByID(id)
		if err := rules.Allow(entry, rules.Read); err != nil {
			return err
		}
		entry.Protected = entry.Protected || r.Protected
		return volumes.LabelAndMap(id, r)(s)
	}
}

// tryCompletion refuses now what would fail at the end of the pass.
func tryCompletion(s *catalog.State, id uuid.UUID, r api.CreateVolume) error {
	draft := s.Clone()
	entry := draft.VolumeByID(id)
	if entry.Importer, entry.Import = uuid.Nil, (catalog.Import{}); len(s.MappedAt(id)) > 0 {
		return nil // the owner refuses that, with better advice
	}
	return completion(id, r)(&draft)
}

// receivePass is ImportImage for a diskimage.Delta.
func (a *Service) receivePass(ctx context.Context, r api.ImportImage, body io.Reader) (none api.Volume, _ error) {
	if r.Format != diskimage.Delta {
		return none, rules.Invalid("a pass needs the format %s", diskimage.Delta)
	}
	if err := a.opt.Volumes.Refresh(); err != nil { // another node may have begun the pass
		return none, err
	}
	v, err := a.opt.VolumeByName(r.Volume.Name)
	if err != nil {
		return none, err
	}
	end := a.opt.Volumes.RunImport(v.ID)
	defer end(ctx)
	a.stopAwaiting(r.Pass)
	entry := v.Entry()
	if err := a.claim(entry, parsePass(r.Pass)); err != nil {
		return none, err
	}
	var size int64
	report, finish := a.opt.Fleet.Operations.StartPhased("import", entry)
	err = a.forwardDelta(ctx, entry, r, body, func(done int64) {
		size = done
		report("", done, max(done, entry.Import.SourceBytes))
	})
	if finish(err); err != nil {
		return none, err
	} else if entry.Import.Plain {
		return a.commitPlain(ctx, v, r, size)
	}
	if err = a.opt.Volumes.Refresh(); err == nil {
		_, err = a.opt.Volumes.Update(completion(v.ID, r.Volume))
	}
	if err != nil {
		return none, fmt.Errorf("volume %s was imported, but not labelled, mapped or protected: %w", entry.Name, err)
	}
	return a.opt.VolumeVerbs.FinishNew(ctx, v.ID, settings.ForCreate(r.Volume))
}

// claim checks a pass. It makes this node the Importer of a first pass whose data arrives late, or
// at another node than its beginning did.
func (a *Service) claim(entry *catalog.Volume, pass uuid.UUID) error {
	self := a.opt.Catalog.State().Node
	if err := rules.CheckPass(entry, pass); err != nil || !entry.InFirstImport() {
		return err
	}
	_, err := a.opt.Volumes.Update(func(s *catalog.State) error {
		now := s.VolumeByID(entry.ID)
		if now == nil {
			return rules.Allow(now, rules.UpdateImport)
		} else if err := rules.CheckPass(now, pass); err != nil {
			return err
		}
		now.Importer, now.Import.Interrupted = self, time.Time{}
		return nil
	})
	return err
}

// forwardDelta sends a delta to the owner in batches. An interruption wastes at most one, so those
// of a small volume are small.
func (a *Service) forwardDelta(ctx context.Context, entry *catalog.Volume, r api.ImportImage, body io.Reader, report func(int64)) error {
	buffered := bufio.NewReader(body)
	delta := diskimage.DeltaReader{From: buffered}
	var batch []diskimage.DeltaRecord
	for bytes, ended := int64(0), false; !ended; {
		record, err := delta.Next()
		if err == nil {
			_, err = volumeSizeFor(r.Volume, record.End())
		}
		if ended = record.Kind == diskimage.DeltaEnd; err == nil && ended {
			if _, more := buffered.Peek(1); more == nil { // at its end, ctx begins to notice a lost client
				err = rules.Invalid("the request continues after the end of the image")
			}
		}
		if err != nil {
			return err
		}
		batch, bytes = append(batch, record), bytes+int64(len(record.Data))
		full := len(batch) == api.MaxDeltaRecords || bytes >= min(max(entry.SizeBytes, record.Offset)/64, api.MaxDeltaBytes)
		if !full && record.Length > 0 {
			continue
		}
		if err := a.apply(ctx, entry.ID, r.Pass, batch...); err != nil {
			return err
		}
		batch, bytes = nil, 0
		report(record.End())
	}
	return nil
}

func (a *Service) apply(ctx context.Context, id uuid.UUID, pass string, records ...diskimage.DeltaRecord) error {
	return a.opt.Fleet.AtOwner(ctx, id, fleet.Transfer, func(ctx context.Context, n fleet.Node) error {
		return n.ApplyDelta(ctx, id.String(), pass, records)
	})
}

func parsePass(text string) uuid.UUID {
	pass, err := uuid.Parse(text)
	if err != nil {
		return uuid.Nil // no pass has it
	}
	return pass
}

// StartPass implements api.ImportStepService.
func (a *Service) StartPass(ctx context.Context, name string, r api.BeginImport) (api.ImportPass, error) {
	v, err := a.opt.VolumeByName(name)
	if err != nil {
		return api.ImportPass{}, err
	}
	pass, err := v.StartPass(ctx, r)
	return api.ImportPass{Pass: pass.String(), VolumeUUID: v.ID.String()}, err
}

// ImportDigests implements api.ImportPassService.
func (a *Service) ImportDigests(ctx context.Context, name, pass string, offset int64) (api.BlockDigests, error) {
	v, err := a.opt.VolumeByName(name)
	if err != nil {
		return api.BlockDigests{}, err
	}
	return v.ImportDigests(ctx, parsePass(pass), offset)
}

// ApplyDelta implements api.ImportStepService.
func (a *Service) ApplyDelta(ctx context.Context, name, pass string, records []diskimage.DeltaRecord) error {
	v, err := a.opt.VolumeByName(name)
	if err != nil {
		return err
	}
	return v.ApplyDelta(ctx, parsePass(pass), records)
}

// CancelImport implements api.ImportPassService.
func (a *Service) CancelImport(ctx context.Context, name string) (api.Volume, error) {
	v, err := a.opt.VolumeByName(name)
	if err == nil {
		err = v.CancelImport(ctx)
	}
	if err != nil {
		return api.Volume{}, err
	}
	return a.opt.Describe(v), nil
}
