package diskimage

import (
	"context"
	"fmt"
)

// Verification is the result of comparing an image with what its export recorded.
type Verification struct {
	// Export is the volume or snapshot of which the image is an export. It is empty for other images.
	Export string
	// Verified means that the whole disk matches the export's checksum. Release 0.5.0 recorded none.
	Verified bool
	// Warnings describe the modifications that were accepted.
	Warnings []string
}

// Verification is complete once Next has returned the last chunk.
func (f *File) Verification() Verification { return f.verifier.Verification }

// verifier checks an image while it is imported.
type verifier struct {
	Verification
	lenient bool      // a modification is only a warning
	want    *checksum // nil if the image has none
	got     checksum  // of the chunks so far
}

// exportOf describes a layer. The result has no origin unless the layer is an export.
func exportOf(l layer) (e exportInfo, name string) {
	// A file that has lost data fails when that is read.
	switch l := l.(type) {
	case *qcow2:
		e, _ = l.in.inspect(Qcow2)
		name = l.in.name
	case *input:
		e, _ = l.inspect(Raw)
		name = l.name
	}
	return e, name
}

// begin finds the first checksum in a chain, which covers all files below it. Above it, only sizes
// and times can show a modification.
func (v *verifier) begin(ctx context.Context, disk chain) error {
	backsExport := false
	for i, l := range disk {
		e, name := exportOf(l)
		if e.origin == nil {
			continue
		}
		if i == 0 {
			v.Export = e.origin.Name
		}
		if e.checksum != nil {
			// Raw images are exported to be edited, and a file keeps its attribute when it is overwritten.
			edited := e.format == Raw && e.touched && !backsExport
			v.lenient = v.lenient || edited
			if i == 0 {
				v.want = e.checksum
				return nil
			}
			if got, err := checksumOf(ctx, disk[i:], nil); err != nil || got == *e.checksum {
				return err
			}
			return v.reject(fmt.Sprintf("its backing file %q %s", name, mismatch(e.origin.Name)))
		}
		if e.modified {
			text := fmt.Sprintf("%q has been modified since its export", name)
			if !backsExport {
				v.Warnings = append(v.Warnings, text)
			} else if err := v.reject("its backing file " + text); err != nil {
				return err
			}
		}
		backsExport = true
	}
	return nil
}

// add takes the next chunk of a disk, and compares the checksums at the last one.
func (v *verifier) add(c Chunk, size int64) error {
	if v.want == nil {
		return nil
	}
	if v.got.toggle(c); c.End() < size {
		return nil
	}
	v.got.toggleSize(size)
	if v.Verified = v.got == *v.want; v.Verified {
		return nil
	}
	return v.reject("the disk " + mismatch(v.Export))
}

func mismatch(export string) string {
	return fmt.Sprintf("does not match the checksum recorded for %.200q, so the file or one of its backing files has been modified or damaged", export)
}

func (v *verifier) reject(reason string) error {
	if v.lenient {
		v.Warnings = append(v.Warnings, reason)
		return nil
	}
	return invalidf(`%s: use an intact copy, or accept the present content with "isergate volume import --allow-modified"`, reason)
}
