package volumes

import (
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

func TestRestoreToAPastTime(t *testing.T) {
	onEachPlatformIfLong(t, func(p *Platform) {
		ctx, again := p.Context(), api.Idempotent(p.Context())
		keep := func(d time.Duration) error {
			return ErrorOf(p.Last.ChangeVolume(ctx, "v", api.ChangeVolume{HistorySeconds: new(d.Seconds())}))
		}
		fill := func(b byte) *time.Time {
			p.Fill("v", b)
			p.Ok(ErrorOf(p.First.WaitVolume(ctx, "v", api.WaitVolume{Level: "object"})))
			return new(time.Now())
		}
		p.Create("v")
		before := fill(1)
		p.Fails(api.ReasonNotInHistory, ErrorOf(p.Last.CloneVolume(ctx, "v", api.CloneVolume{Name: "copy", At: before})))
		for _, d := range []time.Duration{-time.Hour, time.Second, 31 * 24 * time.Hour} {
			WantCode(p.T, keep(d), api.CodeInvalid, "use 1m to 30d")
		}
		p.Ok(keep(time.Hour))
		good := fill(2)
		p.Ok(ErrorOf(p.First.ChangeVolume(ctx, "v", api.ChangeVolume{SizeBytes: new(int64(2 << 20))})))
		bad := fill(3)

		request := api.CloneVolume{Name: "copy", At: good}
		clone, err := p.Last.CloneVolume(again, "v", request)
		if err != nil || !clone.AsOf.After(*before) || clone.AsOf.After(*good) || clone.SizeBytes != 1<<20 || clone.History.Seconds != 0 {
			p.Fatalf("%+v, %v", clone, err)
		}
		p.Holds("copy", 2)
		if same, err := p.First.CloneVolume(again, "v", request); err != nil || same.UUID != clone.UUID || !same.AsOf.Equal(clone.AsOf) {
			p.Errorf("repeated: %+v, %v", same, err)
		}
		p.Fails(api.ReasonAlreadyExists, ErrorOf(p.First.CloneVolume(again, "v", api.CloneVolume{Name: "copy", At: bad})))
		p.Fails(api.ReasonAlreadyExists, ErrorOf(p.First.CloneVolume(again, "v", api.CloneVolume{Name: "copy"})))
		p.Fails(api.ReasonNotInHistory, ErrorOf(p.First.RollbackVolume(ctx, "v", api.RollbackVolume{At: before})))
		p.Fails(api.ReasonNotInHistory, ErrorOf(p.First.RollbackVolume(ctx, "v", api.RollbackVolume{At: new(time.Now().Add(time.Hour))})))
		WantCode(p.T, ErrorOf(p.First.RollbackVolume(ctx, "v", api.RollbackVolume{At: good, Snapshot: "s"})), api.CodeInvalid, "not both")
		p.Attach("v", HostA)
		if _, err := p.Last.RollbackVolume(ctx, "v", api.RollbackVolume{At: good}); api.CodeOf(err) != api.CodeConflict {
			p.Errorf("rollback while attached: %v", err)
		}
		p.Ok(ErrorOf(p.First.DetachVolume(ctx, "v", HostA)))
		p.Holds("v", 3)

		for _, step := range []struct {
			at   *time.Time
			want byte
		}{{&clone.AsOf, 2}, {bad, 3}} { // the second undoes the first
			v, err := p.Last.RollbackVolume(ctx, "v", api.RollbackVolume{At: step.at})
			if err != nil || v.AsOf.IsZero() || v.AsOf.After(*step.at) || v.SizeBytes != 2<<20 {
				p.Fatalf("%+v, %v", v, err)
			}
			p.Holds("v", step.want)
		}
		if all, err := p.Last.Snapshots(ctx, "v"); err != nil || len(all) != 1 || !all[0].Deleted || !strings.HasPrefix(all[0].Name, "at:") {
			p.Errorf("%+v, %v", all, err)
		}
		line, err := p.Last.VolumeTimeline(ctx, "v")
		var written int64
		for _, w := range line.Writes {
			written += w.Bytes
		}
		if err != nil || written != 2*int64(len(Filled(0))) || line.Window.Seconds != 3600 || line.Window.Start.Before(*before) || line.GranularitySeconds == 0 || line.LogBytes == 0 {
			p.Errorf("%d bytes in %+v, %v", written, line, err)
		}

		p.Ok(keep(0))
		p.Fails(api.ReasonNotInHistory, ErrorOf(p.Last.RollbackVolume(ctx, "v", api.RollbackVolume{At: good})))
		p.Holds("copy", 2)
	})
}
