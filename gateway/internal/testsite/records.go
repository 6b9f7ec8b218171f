package testsite

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/isergate/isergate/objectstore"
)

// AsDirectory returns the URL of a directory with the bucket's objects, for commands without a gateway.
func (b *SimBucket) AsDirectory(t *testing.T) string {
	dir, err := objectstore.Open(t.Context(), "file://"+t.TempDir(), objectstore.Options{})
	NoError(t, err)
	defer dir.Close()
	for key, body := range b.Backup() {
		NoError(t, dir.PutIfAbsent(t.Context(), key, body))
	}
	return dir.URL()
}

func (b *SimBucket) SiteRecords() SimBackup {
	all := b.Backup()
	maps.DeleteFunc(all, func(key string, _ []byte) bool { return !strings.HasPrefix(key, "site/record/") })
	return all
}

func (b *SimBucket) SetSiteRecords(t *testing.T, to SimBackup) {
	NoError(t, b.Raw().Delete(t.Context(), slices.Collect(maps.Keys(b.SiteRecords()))...))
	for key, body := range to {
		NoError(t, b.Raw().PutIfAbsent(t.Context(), key, body))
	}
}

func (b *SimBucket) DamageSiteRecords(t *testing.T) {
	all := b.SiteRecords()
	for _, body := range all {
		copy(body[300:], "####")
	}
	b.SetSiteRecords(t, all)
}

// StoredConfigurations returns the site's record, and what it has published for a standby.
func (b *SimBucket) StoredConfigurations() SimBackup {
	all := b.Backup()
	maps.DeleteFunc(all, func(key string, _ []byte) bool { return !strings.HasPrefix(key, "site/config/") })
	maps.Copy(all, b.SiteRecords())
	return all
}
