// Package siteconfig exports and imports a site's configuration.
package siteconfig

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/admin/snapshots"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/settings"
	"github.com/isergate/isergate/gateway/internal/standby"
	"github.com/isergate/isergate/gateway/internal/volume"
)

// Options of a Service.
type Options struct {
	Catalog       catalog.Store
	Fleet         *fleet.Fleet
	Site          settings.Site
	Event         func(severity, kind string, volume uuid.UUID, text string)
	ChangeAtOwner func(context.Context, uuid.UUID, api.ChangeVolume) error
	ResolveLUN    func(ctx context.Context, from, name, snapshot string) (catalog.LUN, error)
	Volumes       interface {
		Refresh() error
		Update(func(*catalog.State) error) (catalog.State, error)
	}
}

// Service holds the verbs.
type Service struct{ opt Options }

// Init must precede all other calls.
func (a *Service) Init(o Options) { a.opt = o }

// The export format. Secrets is a random salt, followed by the JSON of a secrets map under
// AES-256-GCM with its nonce in front. The key comes from the passphrase by PBKDF2-HMAC-SHA256.
const (
	ExportVersion = 1
	saltBytes     = 16
	kdfIterations = 600_000
	minPassphrase = 12
)

// secrets holds CHAP credentials by standby.SecretKey.
type secrets map[string]*catalog.CHAP

// ExportConfig implements api.SiteService.
func (a *Service) ExportConfig(_ context.Context, r api.ExportConfig) (out api.Export, err error) {
	if n := len(r.Passphrase); n > 0 && n < minPassphrase {
		return out, rules.Invalid("the passphrase must have at least %d bytes", minPassphrase)
	}
	if err := a.opt.Volumes.Refresh(); err != nil { // a node without quorum would export old state
		return out, err
	}
	state := a.opt.Catalog.State()
	out, all := Export(&state)
	if len(r.Passphrase) > 0 && len(all) > 0 {
		out.Secrets, err = all.seal(r.Passphrase)
	}
	return out, err
}

// Export returns the configuration of a catalogue, and its CHAP secrets apart.
func Export(state *catalog.State) (api.Export, secrets) {
	all := secrets{}
	out := api.Export{Version: ExportVersion, Volumes: []api.ExportedVolume{}, Targets: []api.ExportedTarget{}}
	for _, v := range state.Volumes {
		if rules.Allows(&v, rules.Manage) && !v.InFirstImport() {
			x := settings.Export(state, &v)
			x.Trash = volume.APITrash(state, &v)
			out.Volumes = append(out.Volumes, x)
		}
	}
	out.Snapshots = exportSnapshotInfos(state)
	for _, x := range state.Schedules {
		out.Schedules = append(out.Schedules, snapshots.ScheduleSpec(x))
	}
	for _, h := range state.Hosts {
		out.Hosts = append(out.Hosts, api.ExportedHost{Name: h.Name, Initiator: h.Initiator, Transport: h.Transport, Kind: h.Kind})
	}
	for _, t := range state.Targets {
		d := rules.DescribeTarget(state, &t, false, 0)
		out.Targets = append(out.Targets, api.ExportedTarget{Name: d.Name, LUNs: d.LUNs, ACLs: d.ACLs, Host: t.Host, Scope: t.Scope, Transport: t.Transport})
		for _, acl := range t.ACLs {
			if acl.CHAP != nil {
				all[standby.SecretKey(t.Name, acl.Initiator)] = acl.CHAP
			}
		}
	}
	return out, all
}

func (s secrets) seal(passphrase []byte) ([]byte, error) {
	plain, err := json.Marshal(s)
	if err != nil {
		return nil, err
	}
	salt := make([]byte, saltBytes)
	rand.Read(salt)
	aead, err := exportCipher(passphrase, salt)
	if err != nil {
		return nil, err
	}
	return aead.Seal(salt, nil, plain, nil), nil
}

// unseal returns no secrets if the export has none or no passphrase is given.
func unseal(sealed, passphrase []byte) (s secrets, err error) {
	if len(sealed) == 0 || len(passphrase) == 0 {
		return nil, nil
	}
	salt := sealed[:min(saltBytes, len(sealed))]
	aead, err := exportCipher(passphrase, salt)
	if err != nil {
		return nil, err
	}
	plain, err := aead.Open(nil, nil, sealed[len(salt):], nil)
	if err != nil || json.Unmarshal(plain, &s) != nil {
		return nil, rules.Invalid("cannot decrypt the CHAP secrets: wrong passphrase, or the export is corrupt")
	}
	return s, nil
}

func exportCipher(passphrase, salt []byte) (cipher.AEAD, error) {
	key, err := pbkdf2.Key(sha256.New, string(passphrase), salt, kdfIterations, 32)
	if err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}

func exportSnapshotInfos(s *catalog.State) (out []api.ExportedSnapshot) {
	for _, info := range s.SnapshotInfos {
		if !info.Marked() {
			continue
		}
		out = append(out, api.ExportedSnapshot{UUID: info.ID.String(), VolumeUUID: info.Volume.String(), Labels: info.Labels, Retain: info.Retain, Guarded: info.Guarded})
	}
	return out
}
