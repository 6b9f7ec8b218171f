package simulation

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/diskimage"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

// importInPasses creates a volume that importActions can update. One whose pass fails is deleted.
func (t simTurn) importInPasses() {
	r := t.newVolume()
	r.Protected = false
	err := t.sendPass(r.Name, r, t.serial)
	t.did(err, r)
	t.expectNew(r.Name, false, Either(err == nil, modelImages{{t.serial}}, modelImages{{t.serial}, {}}), err)
	t.site.arrivals[len(t.site.arrivals)-1].imported = modelImages{{t.serial}}
	if err != nil {
		t.purgeFailedImport(r.Name)
	}
}

// interruptImport begins a first import that loses its source. Later actions may resume, replace or
// delete it, or meet it as it is.
func (t simTurn) interruptImport() {
	r := t.newVolume()
	r.Protected = false
	begin := api.BeginImport{CreateVolume: r, Source: "disk", Plain: t.site.state.Level >= meta.LevelFormat8 && t.chance(0.8)}
	first, err := t.api.BeginImport(t.ctx, r.Name, begin)
	if err == nil {
		disk := bytes.Repeat(importedDisk(t.serial), 2) // a run of blocks is sent once the next has begun
		disk[len(disk)/4] = 1
		_, err = t.api.SendPass(t.ctx, first, r, diskimage.ReadRaw(bytes.NewReader(disk), 4*r.SizeBytes), nil)
		if err == nil {
			t.failf("the import of half a disk as %s has succeeded", r.Name)
		}
		t.counts["interrupted imports"]++
	}
	t.did(err, begin)
	t.expectImport(r.Name, t.serial, err)
}

// interruptionWeight prefers a site that is likely to switch or hand over, and has no such import yet.
func (t simTurn) interruptionWeight() float64 {
	mayMove := !t.recommended && (t.hasMirror() || t.publishes())
	return t.room()/3 + Either(mayMove && t.hasVolumes() && len(t.firstImports()) == 0, 2.0, 0)
}

func (t simTurn) expectImport(name string, stamp uint32, err error) {
	t.c = nil // it is no parent
	t.forgetArrivals(name)
	t.expectNew(name, false, Either(err == nil, modelImages{{stamp}}, modelImages{{stamp}, {}}), err)
	t.site.arrivals[len(t.site.arrivals)-1].imported = modelImages{{stamp}}
}

// forgetArrivals drops the failed attempts to create a volume of that name.
func (t simTurn) forgetArrivals(name string) {
	t.site.arrivals = Those(t.site.arrivals, func(a *modelArrival) bool { return a.id != "" || a.name != name })
}

func importedDisk(stamp uint32) []byte {
	return append(StampedBlock(stamp), make([]byte, 1<<20-ModelBlock)...)
}

// isResumable reports whether the copy is an interrupted plain import that still has its first name.
func (t simTurn) isResumable() bool {
	v := t.c.listed
	return v.UnfinishedImport != nil && v.Import == nil && v.Name == t.c.name && !t.c.leaving && t.c.imported != nil
}

// giveUpName notes that another volume may take the name of an interrupted import.
func (c *modelCopy) giveUpName() (name string) {
	name, c.name = c.name, fmt.Sprintf("%s.deleted-%.8s", c.name, c.id)
	return name
}

// repeatImport sends another disk, and also compares the part that the model does not follow.
func (t simTurn) repeatImport() {
	c, v := t.c, t.c.listed
	stamp := c.imported[0][0]
	r := api.BeginImport{CreateVolume: api.CreateVolume{SizeBytes: 1 << 20, BlockSize: ModelBlock, Encrypt: v.Encoding.Encrypted}, Source: "disk", Plain: true}
	p, err := t.api.BeginImport(t.ctx, v.Name, r)
	if err == nil {
		_, err = t.api.SendPass(t.ctx, p, r.CreateVolume, diskimage.ReadRaw(bytes.NewReader(importedDisk(stamp)), r.SizeBytes), nil)
	}
	t.did(err, p)
	if p.VolumeUUID == "" && WasRefused(err) {
		return
	} else if p.VolumeUUID != c.id { // it may have started over
		t.expectImport(c.giveUpName(), stamp, err)
	} else if c.change(err == nil, func(modelImage) modelImages { return modelImages{{stamp}} }); err == nil {
		c.purging = false
		t.counts["imports resumed after an interruption"]++
	}
	if err != nil {
		return
	}
	var got bytes.Buffer
	failed := t.api.ExportImage(t.ctx, p.VolumeUUID, func(s diskimage.Source) error { return diskimage.WriteRaw(t.ctx, &got, s) })
	if failed == nil && !bytes.Equal(got.Bytes(), importedDisk(stamp)) {
		t.failf("the repeated import %s differs from its source", v.Name)
	}
}

// replaceImport creates a volume with the name of an interrupted import.
func (t simTurn) replaceImport() {
	r := t.newVolume()
	r.Name, r.Protected = t.c.giveUpName(), false
	err := ErrorOf(t.api.CreateVolume(t.ctx, r))
	t.did(err, r)
	t.c = nil // it is no parent
	t.forgetArrivals(r.Name)
	t.expectNew(r.Name, false, modelImages{{}}, err)
}

// firstImports returns the site's unfinished first imports, running or interrupted.
func (t simTurn) firstImports() []*modelCopy {
	return Those(t.site.copies, func(c *modelCopy) bool { return c.listed.UnfinishedImport != nil })
}

// checkLeftOut checks that a command on the whole site has not failed because of an interrupted import,
// and that it has named each one if it has succeeded.
func (t simTurn) checkLeftOut(in *modelBucket, warnings []string, err error) {
	for _, c := range t.firstImports() {
		v := c.listed
		if v.UnfinishedImport.Interrupted.IsZero() || c.leaving || in != nil && c.bucket != in {
			continue
		}
		hasOthers := len(t.copiesIn(c.bucket)) > len(t.firstImports())
		if err != nil && hasOthers && strings.Contains(err.Error(), "volume "+v.Name) {
			t.failf("the interrupted import %s blocks %s: %v", c, t.action, err)
		} else if err == nil && !strings.Contains(strings.Join(warnings, "\n"), "volume "+v.Name) {
			t.failf("%s does not name the interrupted import %s: %q", t.action, c, warnings)
		} else if err == nil {
			t.counts["check: "+t.action+" names an interrupted import"]++
		}
	}
}

func (t simTurn) purgeFailedImport(name string) {
	t.cleanUp(func(ctx context.Context, c *api.Client) error {
		return c.DeleteVolume(api.Idempotent(ctx), name, api.DeleteVolume{Purge: true})
	})
}

func (t simTurn) sendPass(name string, r api.CreateVolume, stamp uint32) error {
	p, err := t.api.BeginImport(t.ctx, name, api.BeginImport{CreateVolume: r, Source: "disk", NewSource: true})
	if err != nil {
		return err
	}
	return ErrorOf(t.api.SendPass(t.ctx, p, r, diskimage.ReadRaw(bytes.NewReader(StampedBlock(stamp)), ModelBlock), nil))
}

// cleanUp runs a request once the site is up again. The outage of a bucket may defeat it.
func (t simTurn) cleanUp(request func(context.Context, *api.Client) error) {
	t.site.afterwards = append(t.site.afterwards, func() {
		if !t.site.down {
			t.as("clean up after an import").did(t.persist(t.site, 5*time.Second, request))
			t.observe(t.site)
		}
	})
}

func importActions() []simAction {
	isUpdatable := func(t simTurn) bool { return t.c.listed.Import != nil }
	return []simAction{
		{"beginImport", themeData, when(isUpdatable, 3, 0.02), simTurn.updateImport},
		{"beginImport", themeData, when(simTurn.isResumable, 0.7, 0), simTurn.repeatImport},
		{"createVolume", themeData, when(simTurn.isResumable, 0.3, 0), simTurn.replaceImport},
		{"beginImport", themeData, when(isUpdatable, 0.5, 0), func(t simTurn) { // it stays unfinished until the next read
			t.did(ErrorOf(t.api.BeginImport(t.ctx, t.c.id, api.BeginImport{Source: "disk", SourceBytes: ModelBlock, NewSource: true})), "without data")
		}},
		{"cancelImport", themeData, when(isUpdatable, 0.5, 0.02), func(t simTurn) {
			_, _ = t.api.BeginImport(t.ctx, t.c.id, api.BeginImport{Source: "disk", SourceBytes: ModelBlock, NewSource: true})
			if !t.did(ErrorOf(t.api.CancelImport(t.ctx, t.c.id))) {
				t.cleanUp(t.cancelImport)
			}
		}},
	}
}

func (t simTurn) cancelImport(ctx context.Context, c *api.Client) error {
	return ErrorOf(c.CancelImport(ctx, t.c.id))
}

// updateImport must be refused unless the volume holds only what an import has written.
func (t simTurn) updateImport() {
	t.serial++
	before, after := t.c.content, modelImage{t.serial}
	err := t.sendPass(t.c.id, api.CreateVolume{}, after[0])
	if t.did(err, after) && len(Those(before, t.c.imported.has)) == 0 {
		t.failf("an import has overwritten %v in %s, which was imported as %v", before, t.c, t.c.imported)
	}
	t.c.change(err == nil, func(modelImage) modelImages { return modelImages{after} })
	t.c.imported = t.c.imported.with(after)
	t.c.next[after] = t.c.next[after].with(before...) // a restore within the pass, which is then cancelled
	if err != nil {
		t.cleanUp(t.cancelImport)
	}
}

// endPass cancels the unfinished pass that has made a read fail, so that the next read succeeds.
func endPass(ctx context.Context, c *api.Client, volume string, failure error) {
	if api.ReasonOf(failure) == api.ReasonImportUnfinished {
		_, _ = c.CancelImport(ctx, volume) // the next read tells
	}
}
