package gateway

import (
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/objectstore"
)

var nodeJobCases = jobCases{
	"tombstone-expiry": func(s *jobScene) func() {
		c := s.start(1, func(c *config.Config) { c.GC.KeepTombstones = time.Hour })
		d := worldDisk(s.node, api.CreateVolume{})
		s.upload(d, 'a')
		d.session.close()
		time.Sleep(time.Second)
		noError(s.t, c.DeleteTarget(s.t.Context(), iqn))
		noError(s.t, c.DeleteVolume(s.t.Context(), "v", api.DeleteVolume{Purge: true}))
		time.Sleep(time.Minute)
		return s.link.deny(objectstore.OpDelete, "")
	},
}
