package volumelog

import (
	"bytes"
	"cmp"
	"compress/flate"
	"context"
	"crypto/cipher"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
)

// SitePrefix begins the keys of the records that a site publishes for its standby.
const SitePrefix = "site/"

const (
	magicSite     = "ISERGSIT"
	maxSiteRecord = 32 << 20
	maxSiteText   = 128 << 20 // after decompression
)

// ErrSiteKeyTaken means that the key of a site record holds another record.
var ErrSiteKeyTaken = errors.New("volumelog: another site record has this key")

// SiteKey names one revision of a record that belongs to a site rather than to a volume. The key is
// site/<name>/<term>/<revision>, with numbers as in a log key.
type SiteKey struct {
	Name           string
	Term, Revision uint64
}

func (k SiteKey) String() string {
	return SitePrefix + k.Name + "/" + Position{Epoch: k.Term, Seq: k.Revision}.Path()
}

// ListSite returns the keys of all site records. Those of one name are in ascending order.
func ListSite(ctx context.Context, b objectstore.Bucket) (keys []SiteKey, err error) {
	err = eachPage(ctx, b, SitePrefix, "", func(page []objectstore.Info) error {
		for _, o := range page {
			key := strings.TrimPrefix(o.Key, SitePrefix)
			if end := len(key) - len(Position{}.Path()) - 1; end > 0 && key[end] == '/' {
				if p, ok := parsePosition(key[end+1:]); ok {
					keys = append(keys, SiteKey{key[:end], p.Epoch, p.Seq})
				}
			}
		}
		return nil
	})
	return keys, err
}

// siteRecord holds compressed JSON. With a master key that is sealed like a keyRecord, and bound to
// its key in the bucket.
type siteRecord struct {
	MasterKey string `json:"master_key,omitempty"`
	Salt      []byte `json:"salt,omitempty"`
	Data      []byte `json:"data"`
}

func (r *siteRecord) cipher(master MasterKey, k SiteKey) cipher.AEAD {
	return format.NewGCM(format.Derive(master[:], r.Salt, "site record "+k.String()))
}

// Put stores v as JSON, encrypted if the ring has a master key.
func (k SiteKey) Put(ctx context.Context, b objectstore.Bucket, v any, ring *KeyRing) error {
	body, err := k.encode(v, ring)
	if err != nil {
		return err
	}
	if err := putOnce(ctx, b, k.String(), body); errors.Is(err, errTaken) {
		return fmt.Errorf("%w: %s", ErrSiteKeyTaken, k)
	} else if err != nil {
		return about("put", k.String(), err)
	}
	return nil
}

// siteCompressors saves an allocation of about 1 MiB for each record.
var siteCompressors = sync.Pool{New: func() any { return format.Infallible(flate.NewWriter(nil, flate.BestSpeed)) }}

func (k SiteKey) encode(v any, ring *KeyRing) ([]byte, error) {
	var packed bytes.Buffer
	w := siteCompressors.Get().(*flate.Writer)
	defer siteCompressors.Put(w)
	w.Reset(&packed)
	if err := cmp.Or(json.NewEncoder(w).Encode(v), w.Close()); err != nil {
		return nil, err
	}
	r := siteRecord{Data: packed.Bytes()}
	if masters := ring.all(); len(masters) > 0 {
		r.MasterKey, r.Salt = masters[0].ID(), make([]byte, format.SaltBytes)
		rand.Read(r.Salt)
		r.Data = r.cipher(masters[0], k).Seal(nil, format.FrameNonce(0), r.Data, nil)
	}
	return encodeRecord(magicSite, r)
}

// Read decodes the record into v. The error Is ErrKeyMissing if the ring lacks its master key, or
// has keys although the record is not encrypted.
func (k SiteKey) Read(ctx context.Context, b objectstore.Bucket, v any, ring *KeyRing) error {
	var r siteRecord
	if err := readRecord(ctx, b, k.String(), magicSite, &r); err != nil {
		return err
	}
	return r.open(k, v, ring)
}

func (r *siteRecord) open(k SiteKey, v any, ring *KeyRing) (err error) {
	data := r.Data
	if r.MasterKey == "" && ring.Current() != "" {
		return fmt.Errorf("%w: %s is not encrypted, so anyone with access to the bucket could have written it; give both sites the same master key", ErrKeyMissing, k)
	}
	if r.MasterKey != "" {
		master, ok := ring.find(r.MasterKey)
		if !ok {
			return fmt.Errorf("%w: %s needs master key %q (configured: %s); add that key to the configuration",
				ErrKeyMissing, k, r.MasterKey, cmp.Or(strings.Join(ring.IDs(), ", "), "none"))
		}
		if data, err = r.cipher(master, k).Open(nil, format.FrameNonce(0), data, nil); err != nil {
			return corruptf("%s fails authentication", k)
		}
	}
	if err := json.NewDecoder(io.LimitReader(flate.NewReader(bytes.NewReader(data)), maxSiteText)).Decode(v); err != nil {
		return corruptf("%s: %v", k, err)
	}
	return nil
}
