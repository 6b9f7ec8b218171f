package simulation

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

// A burst is incompressible data beyond the blocks of the model and of the load's paths. The link's
// rate follows the bursts' size, so that little data outlasts the product's deadlines.
const (
	burstOffset   = 256 << 10
	burstCommands = 6
	commandBytes  = 128 << 10

	// usefulShare is the least share of a thin link's time, and of its bytes, that must reach its purpose.
	usefulShare = 0.8
	// linkSlack allows for the age of an object before its upload, and for a host's retries.
	linkSlack = 20 * time.Second
)

// thinLink slows a site's link to the buckets until the faults end. It excuses nothing.
func (t simTurn) thinLink() {
	rate := oneOf[int64](t.simulation, 64<<10, 256<<10)
	t.did(nil, rate, "bytes a second")
	t.site.Internet.Limit(rate)
	t.counts["thin links"]++
}

// burst is what a host copies to one volume, and later backs up.
type burst struct {
	*loadedVolume
	data []byte
}

// copyOverThinLink copies data into the loaded volumes, and reads it back through empty caches.
func (l *hostLoad) copyOverThinLink() {
	var bursts []burst
	for _, v := range l.volumes {
		b := burst{v, make([]byte, burstCommands*commandBytes)}
		_, _ = rand.NewChaCha8([32]byte{byte(l.rng.Uint32()), byte(l.rng.Uint32())}).Read(b.data) // it never fails
		bursts = append(bursts, b)
	}
	crossing := oneOf(l.simulation, 30*time.Second, 60*time.Second)
	rate := int64(len(bursts)*burstCommands*commandBytes) / int64(crossing.Seconds())
	l.did(nil, rate, "bytes a second")
	defer l.site.Internet.Limit(0)
	defer l.releaseOwners()

	l.pinOwners()
	l.site.Internet.Limit(rate)
	l.transfer("uploads", l.site.Internet.Up, 2*crossing, func() { // to the bucket and to the mirror
		l.eachCommand(bursts, func(d *SimDisk, offset int64, data []byte) error { return d.Write(offset, data, false) })
		l.awaitUploads(func(c *modelCopy) {
			if len(Those(c.listed.Replicas, func(r api.Replica) bool { return r.InSync })) < len(l.site.Nodes) {
				l.failf("a thin link has cost %s a copy: %s", c, Briefly(c.listed.Replicas))
			}
			if c.listed.Policy.Flush == "object" { // its flushes wait for the link, and a problem says so
				l.site.noteBucketFault()
			}
		})
	})

	l.site.Internet.Limit(0)
	l.emptyReadCaches()
	l.pinOwners()
	l.mustSucceed("the mirror catches up, so that it needs no share of the link", func() error {
		return ErrorOf(l.client(l.site).WaitMirror(l.t.Context(), l.mirror().Name, api.WaitMirror{TimeoutSeconds: 30}))
	})
	l.site.Internet.Limit(rate)
	l.transfer("downloads", l.site.Internet.Down, crossing, func() {
		l.eachCommand(bursts, func(d *SimDisk, offset int64, want []byte) error {
			got, err := d.Read(offset, len(want))
			if err == nil && !bytes.Equal(got, want) {
				l.locked(func() { l.wrong = fmt.Sprintf("a backup reads wrong data at offset %d", offset) })
			}
			return err
		})
	})
}

// pinOwners keeps the cluster from balancing the loaded volumes, because a handover ends their transfers.
func (l *hostLoad) pinOwners() {
	for _, v := range l.volumes {
		l.mustSucceed("moveVolume", func() error {
			return l.client(l.site).MoveVolume(l.t.Context(), v.id, api.MoveVolume{Node: v.listed.Owner, TimeoutSeconds: 10})
		})
	}
}

func (l *hostLoad) releaseOwners() {
	for _, v := range l.volumes {
		l.perform("releaseVolume", func(t simTurn) { t.did(t.api.ReleaseVolume(t.ctx, v.id), v.name) })
	}
}

// transfer fails if run takes much longer than the link needs, or if much of what it carried was discarded.
func (l *hostLoad) transfer(what string, lane *Lane, needed time.Duration, run func()) {
	began := time.Now()
	run()
	took, bound := time.Since(began), time.Duration(float64(needed)/usefulShare)+linkSlack
	carried, abandoned := lane.Carried.Load(), lane.Abandoned.Load()
	l.tracef("%s: %s took %v, and abandoned %d of %d bytes", l.site.Name, what, took, abandoned, carried)
	if took > bound || float64(carried-abandoned) < usefulShare*float64(carried) {
		l.failf("%s over a thin link took %v, and abandoned %d of %d bytes; want at most %v and a fifth", what, took, abandoned, carried, bound)
	}
	l.counts["check: "+what+" over a thin link"]++
}

// eachCommand sends all commands of the bursts at once. Like a kernel, it repeats one that times out.
func (l *hostLoad) eachCommand(bursts []burst, send func(d *SimDisk, offset int64, data []byte) error) {
	var commands sync.WaitGroup
	errs := make([]error, len(bursts)*burstCommands)
	for i, b := range bursts {
		x := l.loginForBurst(b)
		defer x.session.Close()
		for j := range burstCommands {
			commands.Go(func() {
				err := &errs[i*burstCommands+j]
				for range progressLimit / (30 * time.Second) {
					if *err = send(x.disk, int64(burstOffset+j*commandBytes), b.data[j*commandBytes:][:commandBytes]); *err == nil {
						return
					}
				}
			})
		}
	}
	commands.Wait()
	if err := errors.Join(errs...); err != nil {
		l.failf("a host's commands fail over a thin link: %v", err)
	}
}

func (l *hostLoad) loginForBurst(b burst) (x *modelSession) {
	l.mustSucceed("a login", func() (err error) {
		if x, err = l.login(api.Mapping{Target: l.target, LUN: b.lun}, b.modelVolume); err != nil {
			return err
		}
		// Like a kernel, the host reads the caching page. Otherwise each write would wait for the flush level.
		return x.disk.Command([]byte{0x1a, 0, 0x08, 0, 255, 0}, nil, make([]byte, 255))
	})
	return x
}

// emptyReadCaches restarts the site without its read caches.
func (l *hostLoad) emptyReadCaches() {
	l.site.StopAndEmptyReadCaches()
	l.start(l.site)
}
