package volume

import (
	"slices"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
)

// SetCompression stores and applies whether new objects are compressed.
func (v *Volume) SetCompression(on bool) error {
	_, err := v.set.Update(v.edit(func(entry *catalog.Volume) { entry.Compress = on }))
	return err
}

func (v *Volume) describeEncoding(entry *catalog.Volume) api.VolumeEncoding {
	out := api.VolumeEncoding{Compress: entry.Compress, Encrypted: entry.Encrypted}
	if engine := v.Engine(); engine != nil && entry.Encrypted {
		s := engine.Encoding()
		removed := s.MasterKey != "" && !slices.Contains(v.set.opt.Keys.IDs(), s.MasterKey)
		out.MasterKey, out.KeyMissing = s.MasterKey, s.Locked || removed
	}
	return out
}
