package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/diskimage"
	"github.com/isergate/isergate/gateway/internal/importpass"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/internal/fair"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// This file is the owner's part of an import in passes. See "Imports in passes" in gateway/DESIGN.md.

// passes is the owner's state between the steps of a pass.
type passes struct {
	mu     fair.Mutex // held during each step
	writer *importpass.Writer
	term   passTerm // of writer
}

type passTerm struct {
	engine            *cache.Volume
	epoch, generation uint64
}

// passStep runs a step with a context that ties its writes to the present ownership term.
func (v *Volume) passStep(ctx context.Context, step func(context.Context, passTerm) error) error {
	v.passes.mu.Lock()
	defer v.passes.mu.Unlock()
	engine, err := v.Served()
	if err == nil {
		err = engine.Serving()
	}
	if err == nil {
		s := engine.Status()
		if v.set.opt.Ownership.Replicated() {
			ctx = cache.InEpoch(ctx, s.Epoch)
		}
		err = step(ctx, passTerm{engine, s.Epoch, s.Generation})
	}
	if refusal := (*api.Error)(nil); err == nil || errors.As(err, &refusal) {
		return err
	} else if errors.Is(err, volumelog.ErrSnapshotLimit) || errors.Is(err, cache.ErrBucketDamaged) || errors.Is(err, cache.ErrFenced) {
		return rules.Conflict("cannot import into volume %s: %w", v.Name(), err)
	}
	return chunkError(toSCSI(err))
}

// StartPass begins a pass, which replaces any other.
func (v *Volume) StartPass(ctx context.Context, r api.BeginImport) (pass uuid.UUID, _ error) {
	pass = uuid.New()
	return pass, v.passStep(ctx, func(ctx context.Context, term passTerm) error {
		var was catalog.Import
		if _, err := v.set.Update(func(s *catalog.State) (err error) {
			entry := s.VolumeByID(v.ID)
			if err = rules.AllowPass(entry, r.Plain); err == nil {
				err = cmp.Or(checkUnmapped(s, entry), rules.CheckSource(entry, r))
			}
			if err != nil {
				return err
			}
			was = entry.Import
			entry.Import = catalog.Import{
				Updatable: true, Source: r.Source, DiskID: r.DiskID, SourceBytes: r.SourceBytes,
				Pass: pass, Generation: term.generation, SourceInUse: r.SourceInUse, Plain: r.Plain, Interrupted: was.Interrupted,
			}
			if !r.NewSource {
				entry.Import.SourceBytes, entry.Import.DiskID = max(r.SourceBytes, was.SourceBytes), cmp.Or(r.DiskID, was.DiskID)
			}
			return nil
		}); err != nil {
			return err
		}
		reached("import: pass listed")
		if err := v.checkBeforePass(ctx, term.engine, was.Unfinished()); err != nil {
			if !v.Entry().InFirstImport() {
				was.Pass = uuid.Nil                                                        // the content has not changed
				_ = v.editImport(pass, func(entry *catalog.Volume) { entry.Import = was }) // otherwise CancelImport does
			}
			return err
		}
		if !was.Unfinished() || v.passes.writer == nil || v.passes.term != term {
			return v.openWriter(ctx, term)
		}
		return nil
	})
}

// editImport changes the volume's entry, unless another pass has replaced the given one.
func (v *Volume) editImport(pass uuid.UUID, change func(*catalog.Volume)) error {
	_, err := v.set.Update(v.tryEdit(func(entry *catalog.Volume) error {
		err := rules.CheckPass(entry, pass)
		if err == nil {
			change(entry)
		}
		return err
	}))
	return err
}

// passWriter returns the writer for the current pass. A new owner continues the pass, unless
// acknowledged writes were lost.
func (v *Volume) passWriter(ctx context.Context, term passTerm, pass uuid.UUID) (*importpass.Writer, error) {
	entry, p := v.Entry(), &v.passes
	if err := rules.CheckPass(entry, pass); err != nil {
		return nil, err
	} else if entry.Import.Generation != term.generation {
		return nil, rules.Conflict("a crash has lost part of this pass of volume %s: repeat the import", entry.Name)
	} else if p.writer != nil && p.term == term {
		return p.writer, nil
	}
	err := v.checkBeforePass(ctx, term.engine, true)
	if err == nil {
		err = v.openWriter(ctx, term)
	}
	return p.writer, err
}

func (v *Volume) openWriter(ctx context.Context, term passTerm) error {
	v.passes.writer = nil
	w, err := importpass.Open(ctx, term.engine, v.size.Load)
	if err == nil {
		reached("import: pass opened")
		v.passes.writer, v.passes.term = w, term
	}
	return err
}

// checkBeforePass makes sure that the volume holds nothing but what imports have written.
func (v *Volume) checkBeforePass(ctx context.Context, engine *cache.Volume, resumed bool) error {
	found := importpass.SnapshotsOf(engine)
	switch last, finished := found.Last(); {
	case resumed && len(found.Markers) > 0: // this check has preceded the first of them
		return nil
	case finished && !v.Entry().Import.Plain:
		return v.checkUnwritten(ctx, engine, last)
	case v.Entry().InFirstImport():
		return v.set.markIncomplete(ctx, v.ID, true)
	}
	return rules.ErrNotUpdatable(v.Name())
}

// checkUnwritten compares the volume's map with that of the last pass.
func (v *Volume) checkUnwritten(ctx context.Context, engine *cache.Volume, last cache.Snapshot) error {
	resume, err := engine.Retire(ctx) // it also refuses a damaged volume, whose lost blocks a pass would skip
	if err != nil {
		return err
	}
	resume()
	name := "import:" + uuid.NewString()
	return v.withTemporary(name, func() error {
		now, err := engine.CreateSnapshot(ctx, name, cache.SnapshotOptions{Schedule: temporarySchedule})
		if err != nil {
			return err
		}
		if same, err := sameContent(ctx, engine, now, last); same || err != nil {
			return err
		}
		return rules.Conflict(`volume %s has been written since its import: import under another name, or discard those writes with "isergate volume revert %[1]s@%s"`,
			v.Name(), last.Name).Because(api.ReasonVolumeWritten)
	})
}

// ImportDigests is api.ImportPassService.ImportDigests.
func (v *Volume) ImportDigests(ctx context.Context, pass uuid.UUID, offset int64) (out api.BlockDigests, _ error) {
	if offset < 0 || offset > catalog.MaxVolumeBytes || offset%diskimage.DeltaPage != 0 {
		return out, rules.Invalid("invalid offset %d", offset)
	}
	err := v.passStep(ctx, func(ctx context.Context, term passTerm) error {
		w, err := v.passWriter(ctx, term, pass)
		if err == nil {
			out.Digests, out.End, err = w.Digests(ctx, offset)
		}
		return err
	})
	return out, err
}

// ApplyDelta is api.ImportStepService.ApplyDelta.
func (v *Volume) ApplyDelta(ctx context.Context, pass uuid.UUID, records []diskimage.DeltaRecord) error {
	last := records[len(records)-1]
	if last.End() > catalog.MaxVolumeBytes {
		return rules.Invalid("invalid offset %d", last.End())
	}
	return v.passStep(ctx, func(ctx context.Context, term passTerm) error {
		if pass != uuid.Nil && v.Entry().Import.Finished == pass && last.Kind == diskimage.DeltaEnd {
			return v.repeatEnd(ctx, term)
		}
		if err := rules.CheckPass(v.Entry(), pass); err != nil {
			return err
		}
		// An unreachable or full bucket is back-pressure. Each attempt would take a snapshot in vain.
		buckets, url := v.set.opt.Buckets, v.Entry().Bucket
		if since, reason := buckets.Outage(url); since != nil {
			return api.Errorf(api.CodeTimeout, "bucket unreachable: %s", reason)
		} else if buckets.FullSince(url) != nil {
			return api.Errorf(api.CodeTimeout, "the bucket is full")
		}
		err := v.applyDelta(ctx, term, pass, records)
		if errors.Is(err, objectstore.ErrTransient) || errors.Is(err, objectstore.ErrUnknown) || errors.Is(err, objectstore.ErrFull) {
			return api.Errorf(api.CodeTimeout, "cannot write to the bucket: %v", err)
		}
		return err
	})
}

func (v *Volume) applyDelta(ctx context.Context, term passTerm, pass uuid.UUID, records []diskimage.DeltaRecord) error {
	last := records[len(records)-1]
	w, err := v.passWriter(ctx, term, pass)
	if block := int64(v.blockSize); err == nil && last.End() > v.Entry().SizeBytes {
		err = v.extend(ctx, (last.End()+block-1)/block*block)
	}
	if err == nil {
		err = w.Apply(ctx, slices.DeleteFunc(slices.Clone(records), func(r diskimage.DeltaRecord) bool { return r.Length == 0 }))
	}
	if err != nil || last.Kind != diskimage.DeltaEnd {
		return err
	}
	return v.finishPass(ctx, w, pass, last.Offset)
}

// repeatEnd deletes what a plain import has left, once that is listed as complete.
func (v *Volume) repeatEnd(ctx context.Context, term passTerm) error {
	if !v.Entry().Import.Plain {
		return nil
	}
	if err := v.set.Refresh(); err != nil {
		return err
	}
	return v.deleteImportRemains(ctx, term)
}

func (v *Volume) finishPass(ctx context.Context, w *importpass.Writer, pass uuid.UUID, size int64) error {
	entry := v.Entry()
	if err := rules.CheckSourceSize(entry, size); err != nil {
		return err
	}
	v.passes.writer = nil
	whole, err := w.Finish(ctx, size, entry.Import.SourceInUse)
	if err != nil {
		return err
	}
	reached("import: pass uploaded")
	if entry.InFirstImport() {
		if err := v.set.markIncomplete(ctx, v.ID, false); err != nil {
			return err
		}
	}
	if entry.Import.Plain { // CommitImport follows
		return v.editImport(pass, func(entry *catalog.Volume) { entry.Import.Pass, entry.Import.Finished = uuid.Nil, pass })
	}
	if err := v.editImport(pass, func(entry *catalog.Volume) {
		entry.Importer = uuid.Nil
		entry.Import = catalog.Import{Updatable: true, Source: entry.Import.Source, DiskID: entry.Import.DiskID, SourceBytes: size, Finished: pass}
	}); err != nil {
		return err
	}
	reached("import: pass committed")
	v.set.opt.Events.Emit("info", "volume_imported", v.ID, fmt.Sprintf("volume %s was imported, and snapshot %s holds that state", entry.Name, whole.Name))
	for _, s := range importpass.SnapshotsOf(v.passes.term.engine).Whole {
		if s.LSN < whole.LSN && entry.InFirstImport() { // nobody has seen it
			err = errors.Join(err, v.DeleteSnapshot(ctx, s.ID.String()))
		} else if s.LSN < whole.LSN {
			err = errors.Join(err, v.DeleteSnapshotOnRequest(ctx, s.ID.String()))
		}
	}
	if err = errors.Join(err, w.Sweep(ctx, whole)); err != nil {
		v.set.opt.Logger.Warn("cannot remove what an earlier pass of an import has left; the next pass retries", "volume", entry.Name, "err", err)
	}
	return nil
}

// uploadedImport returns the entry of a plain import whose last pass was the given one.
func uploadedImport(s *catalog.State, id, pass uuid.UUID) (*catalog.Volume, error) {
	entry := s.VolumeByID(id)
	if entry == nil || entry.Deleting != nil {
		return nil, errImportCancelled
	} else if !rules.AwaitsCommit(entry) || entry.Import.Finished != pass {
		return nil, rules.ErrPassReplaced(entry.Name)
	}
	return entry, nil
}

// CommitImport makes the volume of a plain pass usable, in one commit with the changes of also.
func (v *Volume) CommitImport(pass uuid.UUID, also func(*catalog.State) error) error {
	_, err := v.set.Update(func(s *catalog.State) error {
		entry, err := uploadedImport(s, v.ID, pass)
		if err != nil {
			return err
		}
		entry.Importer, entry.Import.Interrupted = uuid.Nil, time.Time{}
		return also(s)
	})
	if err == nil {
		v.set.opt.Events.Emit("info", "volume_imported", v.ID, fmt.Sprintf("volume %s was imported", v.Name()))
	}
	return err
}

// CancelImport returns the volume to its last finished pass. It does nothing if no pass is unfinished.
func (v *Volume) CancelImport(ctx context.Context) error {
	return v.passStep(ctx, func(ctx context.Context, term passTerm) error {
		pass, found := v.Entry().Import.Pass, importpass.SnapshotsOf(term.engine)
		last, finished := found.Last()
		if v.Entry().InFirstImport() || !finished && len(found.Markers) > 0 {
			return rules.Conflict(`no pass of volume %s has finished: repeat the import, or run "isergate volume delete %[1]s"`, v.Name()).Because(api.ReasonImportUnfinished)
		} else if pass == uuid.Nil {
			return nil
		}
		v.passes.writer = nil
		undo := uuid.New() // the pass must not continue on top of the rollback
		if err := v.editImport(pass, func(entry *catalog.Volume) { entry.Import.Pass = undo }); err != nil {
			return err
		}
		if err := importpass.Undo(ctx, term.engine, last); err != nil {
			return err
		}
		if len(found.Markers) > 0 {
			v.announceRollback(last, ", because its import was cancelled")
		}
		return v.editImport(undo, func(entry *catalog.Volume) { entry.Import.Pass = uuid.Nil })
	})
}

// hasImportRemains reports whether a finished plain import still has its snapshot or digests.
func hasImportRemains(entry *catalog.Volume) bool { return entry.Import.Plain && !entry.Importing() }

func isBetweenPasses(entry *catalog.Volume) bool { return entry.Import.Updatable && !entry.Importing() }

func (v *Volume) tidyImport(ctx context.Context) error {
	if !isBetweenPasses(v.Entry()) {
		return nil
	}
	return v.passStep(ctx, v.deleteImportRemains)
}

// deleteImportRemains deletes the snapshots of a plain import, and a marker that reached the journal
// only after its pass was cancelled. It deletes the digests once no snapshot of a pass is left.
func (v *Volume) deleteImportRemains(ctx context.Context, term passTerm) error {
	was, found := v.Entry(), importpass.SnapshotsOf(term.engine)
	if !isBetweenPasses(was) {
		return nil
	}
	unwanted := found.Markers
	if was.Import.Plain {
		unwanted = slices.Concat(found.Markers, found.Whole)
	}
	for _, s := range unwanted {
		if err := v.DeleteSnapshot(ctx, s.ID.String()); err != nil {
			return err
		}
	}
	if importpass.SnapshotsOf(term.engine).Exist() {
		return nil
	}
	err := cache.ImportDigests(term.engine).DeleteExcept(ctx, nil)
	if err == nil {
		_, err = v.set.Update(v.edit(func(entry *catalog.Volume) {
			if entry.Import == was.Import {
				entry.Import = catalog.Import{}
			}
		}))
	}
	return err
}

// refuseIfMixed deletes a snapshot that was requested just before a pass began, and taken during it.
func (v *Volume) refuseIfMixed(ctx context.Context, engine *cache.Volume, s cache.Snapshot) error {
	if !v.Entry().Import.Unfinished() {
		return nil
	}
	return errors.Join(rules.Allow(v.Entry(), rules.Read), engine.DeleteSnapshot(ctx, s.ID.String()))
}

// admitStoredImport returns the refusal of inheritImport before a restore has fenced anything. The
// restore reports an unreadable log.
func admitStoredImport(ctx context.Context, s *catalog.State, b objectstore.Bucket, id uuid.UUID) error {
	unsupported := rules.Require(s, rules.ImportPasses)
	if unsupported == nil {
		return nil
	}
	if t, _ := volumelog.ReadSnapshotTable(ctx, b, id, nil); slices.ContainsFunc(t.All(), volumelog.MarksUnfinishedImport) {
		return unsupported
	}
	return nil
}

// inheritImport keeps a volume unusable if its log ends within a pass.
func inheritImport(s *catalog.State, entry *catalog.Volume, restored *cache.Volume) error {
	found := importpass.SnapshotsOf(restored)
	if len(found.Markers) > 0 {
		entry.Import = catalog.Import{Updatable: true, Pass: uuid.New()}
		return rules.Require(s, rules.ImportPasses)
	}
	entry.Import = catalog.Import{Updatable: found.Exist() && rules.Require(s, rules.ImportPasses) == nil}
	return nil
}

// adoptImport makes a restored volume this node's interrupted import, unless a pass had finished
// before the former owner was fenced. It follows inheritImport.
func adoptImport(s *catalog.State, entry *catalog.Volume, restored *cache.Volume) {
	if found := importpass.SnapshotsOf(restored); len(found.Markers) == 0 || len(found.Whole) > 0 {
		return
	}
	entry.Importer = s.Node
	if rules.Require(s, rules.ResumableImports) == nil {
		entry.Import.Plain, entry.Import.Interrupted = true, time.Now().UTC()
	}
}

func (v *Volume) describeImport(entry *catalog.Volume, out *api.Volume) {
	if entry.InFirstImport() && entry.Deleting == nil {
		out.UnfinishedImport = &api.UnfinishedImport{Source: entry.Import.Source, Node: entry.Importer.String(), Interrupted: entry.Import.Interrupted}
	}
	if !entry.Import.Updatable || entry.Import.Plain { // older clients refuse a plain import over a volume with Import
		return
	}
	out.Import = &api.VolumeImport{Source: entry.Import.Source, Unfinished: entry.Import.Unfinished()}
	if engine := v.Engine(); engine != nil {
		if last, found := importpass.SnapshotsOf(engine).Last(); found {
			out.Import.Snapshot, out.Import.Finished, out.Import.SourceInUse = last.Name, last.Time.UTC(), importpass.SourceWasInUse(last)
		}
	}
}

// importReason is the reason of the state StateImporting.
func importReason(entry *catalog.Volume, uploaded int64) string {
	if !entry.InFirstImport() {
		return "a pass of its import is unfinished: " + rules.PassAdvice(entry)
	}
	command, done := "isergate volume import", units.Size(uploaded).Human()
	if !entry.Import.Plain {
		command += " --update"
	}
	switch {
	case !entry.Import.Updatable:
		return fmt.Sprintf(`node %.8s is receiving the image, and has uploaded %s; if that node is down, use "volume delete" and import again`, entry.Importer, done)
	case entry.Import.Interrupted.IsZero():
		return fmt.Sprintf("its import has uploaded %s: %s", done, rules.PassAdvice(entry))
	}
	return fmt.Sprintf(`the import stopped after uploading %s: repeat %q to resume, or discard it with "isergate volume delete %s"`, done, command, entry.Name)
}
