package objectstore

import (
	"errors"
	"os/exec"
	"testing"
)

func TestDirAfterCopy(t *testing.T) {
	for name, c := range map[string]struct {
		script  string
		objects int
	}{
		"empty directories dropped": {`find . -type d -empty -delete`, 1},
		"empty bucket":              {`rm objects/d/k= && find . -type d -empty -delete`, 0},
		"line endings converted":    {`sed -i 's/$/\r/' FORMAT`, 1},
		"file linked":               {`mv objects/d/k= annex && ln -s ../../annex objects/d/k=`, 1},
		"directory linked":          {`mv objects/d moved && ln -s ../moved objects/d`, 1},
		"metadata added":            {`touch .DS_Store objects/d/._k= objects/d/Thumbs.db && mkdir tmp/@eaDir objects/@eaDir`, 1},
	} {
		t.Run(name, func(t *testing.T) {
			root, ctx := t.TempDir(), t.Context()
			b, err := OpenDir(root)
			if err != nil {
				t.Fatal(err)
			}
			tool := exec.Command("sh", "-c", c.script)
			tool.Dir = root
			if err := errors.Join(b.PutIfAbsent(ctx, "d/k", []byte("data")), b.Close(), tool.Run()); err != nil {
				t.Fatal(err)
			}
			if b, err = OpenDir(root); err != nil {
				t.Fatal(err)
			}
			list, err := b.List(ctx, "", "", 10)
			if err != nil || len(list) != c.objects {
				t.Fatalf("listed %v, %v", list, err)
			}
			for _, o := range list {
				info, headErr := b.Head(ctx, o.Key)
				if got, err := b.Get(ctx, o.Key, info.Size); headErr != nil || err != nil || string(got) != "data" {
					t.Errorf("read %q: %v, %v", got, headErr, err)
				}
			}
			if _, err := Probe(ctx, b); err != nil {
				t.Error(err)
			}
		})
	}
}
