package simulation

import (
	"bytes"
	"context"
	"fmt"
	"time"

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

// importAfterInterruption begins a plain import that loses its source. It then repeats the import
// with another disk, or creates a volume of that name.
func (t simTurn) importAfterInterruption() {
	r := t.newVolume()
	r.Protected = false
	begin := api.BeginImport{CreateVolume: r, Source: "disk", Plain: true}
	disk := append(StampedBlock(t.serial), make([]byte, r.SizeBytes-ModelBlock)...)
	unknown, content := modelImages{{t.serial}, {}}, modelImages{{t.serial}}
	first, err := t.api.BeginImport(t.ctx, r.Name, begin)
	if err == nil {
		other := bytes.Repeat(disk, 2) // a run of blocks is sent once the next has begun
		other[len(disk)/2] = 1
		_, err = t.api.SendPass(t.ctx, first, r, diskimage.ReadRaw(bytes.NewReader(other), 4*r.SizeBytes), nil)
		if err == nil {
			t.failf("the import of half a disk as %s has succeeded", r.Name)
		}
		t.expectNew(fmt.Sprintf("%s.deleted-%.8s", r.Name, first.VolumeUUID), false, unknown, err) // if it loses its name
		if t.chance(0.3) {
			content, err = modelImages{{}}, ErrorOf(t.api.CreateVolume(t.ctx, r))
		} else {
			err = t.repeatImport(begin, disk)
		}
	}
	t.did(err, r)
	t.expectNew(r.Name, false, Either(err == nil, content, unknown), err)
	t.site.arrivals[len(t.site.arrivals)-1].imported = content
	if err != nil {
		t.purgeFailedImport(r.Name)
	}
}

// repeatImport also compares the part of the volume that the model does not follow.
func (t simTurn) repeatImport(r api.BeginImport, disk []byte) error {
	p, err := t.api.BeginImport(t.ctx, r.Name, r)
	if err == nil {
		_, err = t.api.SendPass(t.ctx, p, r.CreateVolume, diskimage.ReadRaw(bytes.NewReader(disk), r.SizeBytes), nil)
	}
	if err != nil {
		return err
	}
	var got bytes.Buffer
	failed := t.api.ExportImage(t.ctx, p.VolumeUUID, func(s diskimage.Source) error { return diskimage.WriteRaw(t.ctx, &got, s) })
	if failed == nil && !bytes.Equal(got.Bytes(), disk) {
		t.failf("the resumed import %s differs from its source", r.Name)
	}
	t.counts["imports repeated after an interruption"]++
	return nil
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
