package main

import (
	"os"
	"strings"
	"testing"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore/s3test"
)

func TestRunMirror(t *testing.T) {
	testtier.Long.Only(t)
	s3test.New(t, s3test.Versitygw).Stop() // skips or fails the test if there is none
	o := small(t)
	o.Parts.Mirror, o.TierSize, o.TierTime = true, o.Size, o.Time
	t.Setenv("TMPDIR", os.TempDir()) // the run changes it
	r, err := run(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	noneLeft(t, o.Dir)
	complete(t, r, len(mirrorTargets)+1)
	s := r.find(steadyLoad.mirrorID(liveMirror)).Samples[0]
	if written := s.Operations * uint64(steadyLoad.block); s.Mirror.UploadedBytes < min(written, uint64(o.Size))/2 {
		t.Errorf("%d bytes were written, and the mirror got %+v", written, s.Mirror)
	}
	if !strings.Contains(r.markdown(), hungMirror) {
		t.Errorf("the report lacks the hung mirror:\n%s", r.markdown())
	}
}
