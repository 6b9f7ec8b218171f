package e2e

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/s3test"
)

// The script runs as written, apart from the ports. The test deletes the bucket in place of the AWS CLI.
func TestRecoveryTutorial(t *testing.T) {
	testtier.Long.Only(t)
	t.Parallel()
	testtier.System.Need(t, "bash", "qemu-img", "qemu-io", "qemu-system-x86_64")
	dir, err := os.MkdirTemp("", "recovery-")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	env := []string{"AWS_EC2_METADATA_DISABLED=true"}
	provider := func(kind s3test.Kind, name string) *s3test.Server {
		s := s3test.New(t, kind)
		keys := strings.Join(s.Env()[:2], "\n") + "\n"
		if err := errors.Join(s.CreateBucket(t.Context(), name), os.WriteFile(filepath.Join(dir, name+".env"), []byte(keys), 0o600)); err != nil {
			t.Fatal(err)
		}
		env = append(env, strings.ToUpper(name)+"="+s.URL(name, "tutorial"))
		return s
	}
	first := provider(s3test.Versitygw, "first")
	provider(s3test.Radosgw, "second")

	const aws = "aws() { touch delete; until [ -e deleted ]; do sleep 0.1; done; }\n"
	ctx, cancel := context.WithCancel(t.Context())
	var deleting sync.WaitGroup
	defer deleting.Wait()
	defer cancel()
	deleting.Go(func() {
		for backoff.Sleep(ctx, 100*time.Millisecond) == nil {
			if os.Remove(filepath.Join(dir, "delete")) != nil {
				continue
			}
			if err := errors.Join(first.DeleteBucket(ctx, "first"), os.WriteFile(filepath.Join(dir, "deleted"), nil, 0o600)); err != nil {
				t.Error(err)
			}
		}
	})
	script := fileText(t, "testdata/recovery.sh")
	script = strings.NewReplacer("127.0.0.1:3260", freeAddress(t), "127.0.0.1:3261", freeAddress(t)).Replace(script)
	out := runManual(t, dir, aws+script, env...)
	t.Log(out)
	wantWords(t, out, "Ready to take over 1 volume", "Took over 1 volume and 1 target. Later writes", "so nothing is lost", "cloned from vm as of", "\nThe guest has booted.")
	if n := strings.Count(out, "Images are identical."); n != 4 {
		t.Errorf("%d comparisons succeeded, want 4", n)
	}
}
