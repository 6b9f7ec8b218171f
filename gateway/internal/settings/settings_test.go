package settings

import (
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/rules"
)

var (
	single = Site{JournalBytes: 1 << 30, RecoveryPoint: 5 * time.Second}
	both   = catalog.Lowered{Ack: true, Flush: true}
)

func TestInvalidPatchChangesNothing(t *testing.T) {
	was := catalog.Volume{BlockSize: 512, Policy: cache.DefaultPolicy}
	v, p := was, Patch{ChangeVolume: api.ChangeVolume{
		Compress: new(true), Ack: new("quorum"), SizeBytes: new(int64(1)), DirtyBudgetBytes: new(int64(1)),
		MaxIOPS: new(int64(-1)), Cache: new("hot"), HistorySeconds: new(1.0),
	}}
	err := p.Apply(single, &v)
	if api.CodeOf(err) != api.CodeInvalid || v != was {
		t.Fatalf("%+v, %v", v, err)
	}
	for _, fault := range []string{"needs a cluster", "size", "dirty budget", "IOPS", "cache mode", "history"} {
		if !strings.Contains(err.Error(), fault) {
			t.Errorf("%q is missing in: %v", fault, err)
		}
	}
}

func TestFormatLevels(t *testing.T) {
	for r, want := range map[api.CreateVolume]uint8{
		{Ack: "object", Cache: api.CachePinned, Compress: new(false)}: 0,

		{Compress: new(true)}: 3, {Encrypt: true}: 3, {Limits: api.Limits{MaxIOPS: 1}}: 3,
		{Protected: true}: 4, {HistorySeconds: 60}: 4, {RecoveryPointSeconds: 1}: 4,
	} {
		for level := range uint8(6) {
			if err := rules.Require(&catalog.State{Level: level}, ForCreate(r).Features()...); (err == nil) != (level >= want) {
				t.Errorf("%+v at level %d: %v", r, level, err)
			}
		}
	}
}

func TestCloneIsLoweredUnlessALevelIsChosen(t *testing.T) {
	parent := catalog.Volume{Policy: cache.DefaultPolicy, Lowered: both}
	for want, r := range map[catalog.Lowered]api.CloneVolume{both: {}, {Ack: true}: {Flush: "object"}, {}: {Ack: "local", Flush: "local"}} {
		v := catalog.Volume{SizeBytes: 1 << 20, BlockSize: 512}
		if err := ForClone(r).Init(single, new(catalog.State), &v, &parent); err != nil || v.Lowered != want || v.CacheNotice != nil {
			t.Errorf("%+v gives %+v, %v", r, v, err)
		}
	}
}

func TestRestoreMarksLoweredLevelsFromLevel4(t *testing.T) {
	for level, want := range map[uint8]catalog.Lowered{3: {}, 4: both} {
		var v catalog.Volume
		RestorePolicy(&catalog.State{Level: level}, &v, cache.RestoreReport{Policy: cache.DefaultPolicy, StoredPolicy: cache.ClusterPolicy}, false)
		if v.Lowered != want || v.Policy != cache.DefaultPolicy {
			t.Errorf("level %d: %+v", level, v)
		}
	}
}
