package volume

import (
	"slices"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
)

func (v *Volume) describeEncoding(entry *catalog.Volume) api.VolumeEncoding {
	out := api.VolumeEncoding{Compress: entry.Compress, Encrypted: entry.Encrypted}
	if engine := v.Engine(); engine != nil && entry.Encrypted {
		s := engine.Encoding()
		removed := s.MasterKey != "" && !slices.Contains(v.set.opt.Keys.IDs(), s.MasterKey)
		out.MasterKey, out.KeyMissing = s.MasterKey, s.Locked || removed
	}
	return out
}
