package doctor

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore"
)

// checkBucket probes the bucket, and returns how far the store's clock is ahead if it could tell.
func checkBucket(ctx context.Context, c store) (f Finding, skew time.Duration) {
	location, _ := objectstore.ParseURL(c.url)
	switch location.Scheme {
	case "mem":
		return Finding{"bucket", Warning, "mem: loses all data when the gateway stops", "set bucket.url to an S3 bucket"}, 0
	case "file":
		// A probe would initialize an empty mount point, or leave files that the gateway cannot use.
		var stat unix.Stat_t
		if entries, err := os.ReadDir(location.Dir); errors.Is(err, fs.ErrNotExist) || err == nil && len(entries) == 0 {
			return Finding{"bucket", Warning, location.Dir + " is missing or empty", "mount its disk, unless the gateway has never run"}, 0
		} else if unix.Stat(location.Dir, &stat) == nil && int(stat.Uid) != os.Geteuid() {
			return Finding{"bucket", Skipped, location.Dir + " belongs to another user", "run as the gateway's user to probe it"}, 0
		}
	}
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	start := time.Now()
	found, err := probe(ctx, c, false)
	single := c.singleWriter && errors.Is(err, objectstore.ErrNoConditionalPut)
	if single {
		found, err = probe(ctx, c, true)
	}
	switch {
	case err != nil:
		detail, remedy := location.Explain(err), strings.Replace(objectstore.Advice(err), "; the gateway keeps trying", "", 1)
		if class := objectstore.Classify(err); class == objectstore.ClassDenied && c.keys != nil {
			remedy += ` Replace the stored keys with "isergate mirror set NAME --credentials-file FILE".`
		} else if class == objectstore.ClassDenied {
			remedy += " This check used the credentials given to this command: make sure that they are the gateway's credentials."
		} else if class != objectstore.ClassTransient && (location.Scheme != "s3" || !errors.Is(err, objectstore.ErrNoBucket)) {
			detail += ": " + err.Error() // it names the step of the probe that the store fails
		}
		return Finding{"bucket", Failed, detail, remedy}, 0
	case single:
		return Finding{"bucket", Warning, api.ReadableURLs(c.url) + " has no conditional writes", "make sure that no other gateway can write to it"}, found.Clock
	}
	return Finding{"bucket", OK, fmt.Sprintf("%s: probe passed in %v", api.ReadableURLs(c.url), time.Since(start).Round(time.Millisecond)), ""}, found.Clock
}

func probe(ctx context.Context, c store, singleWriter bool) (objectstore.Capabilities, error) {
	b, err := objectstore.Open(ctx, c.url, objectstore.Options{SingleWriter: singleWriter, Upload: c.upload, Credentials: c.keys})
	if err != nil {
		return objectstore.Capabilities{}, err
	}
	defer b.Close()
	found, err := objectstore.Probe(ctx, objectstore.WithRetry(b, objectstore.StandardRetries()))
	if err != nil {
		return found, err
	}
	return found, objectstore.ProbeUpload(ctx, b)
}
