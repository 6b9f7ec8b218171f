package images

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"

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

// BeginImport implements api.ImportPassService.
func (a *Service) BeginImport(ctx context.Context, name string, r api.BeginImport) (none api.ImportPass, err error) {
	if r.Source == "" || len(r.Source)+len(r.DiskID) > maxSourceName || r.SourceBytes < 0 {
		return none, rules.Invalid("the source needs a name of 1 to %d bytes, and a size of 0 or more", maxSourceName)
	}
	if err = a.opt.Volumes.Refresh(); err == nil {
		err = a.opt.Volumes.Require(rules.ImportPasses)
	}
	if r.Name = name; err == nil {
		r.CreateVolume, err = chooseBlockSize(r.CreateVolume, r.SectorSize)
	}
	if err == nil {
		r.SizeBytes, err = volumeSizeFor(r.CreateVolume, r.SourceBytes)
	}
	if err != nil {
		return none, err
	}
	state := a.opt.Catalog.State()
	entry, absent := rules.Find(&state, name)
	if absent != nil {
		entry, err = a.createForPasses(ctx, r)
	} else if err = cmp.Or(rules.AllowPass(entry), checkFixedSettings(entry, r.CreateVolume)); err == nil {
		err = tryCompletion(&state, entry.ID, r.CreateVolume)
	}
	if err != nil {
		return none, err
	}
	return fleet.AskWith(ctx, a.opt.Fleet, entry.ID, fleet.Transfer, fleet.Node.StartPass, r)
}

func (a *Service) createForPasses(ctx context.Context, r api.BeginImport) (*catalog.Volume, error) {
	entry, err := a.opt.VolumeVerbs.NewEntry(ctx, r.CreateVolume, settings.ForCreate(r.CreateVolume), nil)
	if err != nil {
		return nil, err
	}
	entry.Importer, entry.Protected = a.opt.Catalog.State().Node, false
	entry.Import = catalog.Import{Updatable: true, Source: r.Source, Pass: uuid.New()}
	return &entry, a.opt.Volumes.Create(entry, func(s *catalog.State) error { return tryCompletion(s, entry.ID, r.CreateVolume) })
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
	entry := v.Entry()
	if err := rules.CheckPass(entry, parsePass(r.Pass)); err != nil {
		return none, err
	}
	report, finish := a.opt.Fleet.Operations.StartPhased("import", entry)
	err = a.forwardDelta(ctx, entry, r, body, func(done int64) { report("", done, max(done, entry.Import.SourceBytes)) })
	if finish(err); err != nil {
		return none, err
	}
	if err = a.opt.Volumes.Refresh(); err == nil {
		_, err = a.opt.Volumes.Update(completion(v.ID, r.Volume))
	}
	if err != nil {
		return none, fmt.Errorf("volume %s was imported, but not labelled, mapped or protected: %w", entry.Name, err)
	}
	return a.opt.VolumeVerbs.FinishNew(ctx, v.ID, settings.ForCreate(r.Volume))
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
		if err := a.opt.Fleet.AtOwner(ctx, entry.ID, fleet.Transfer, func(ctx context.Context, n fleet.Node) error {
			return n.ApplyDelta(ctx, entry.ID.String(), r.Pass, batch)
		}); err != nil {
			return err
		}
		batch, bytes = nil, 0
		report(record.End())
	}
	return nil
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
