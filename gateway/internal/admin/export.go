package admin

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/settings"
	"github.com/isergate/isergate/gateway/internal/standby"
	"github.com/isergate/isergate/gateway/internal/volume"
)

// The export format. Secrets is a random salt, followed by the JSON of a secrets map under
// AES-256-GCM with its nonce in front. The key comes from the passphrase by PBKDF2-HMAC-SHA256.
const (
	exportVersion = 1
	saltBytes     = 16
	kdfIterations = 600_000
	minPassphrase = 12
)

// secrets holds CHAP credentials by secretKey.
type secrets map[string]*catalog.CHAP

func secretKey(target, initiator string) string { return standby.SecretKey(target, initiator) }

var _ api.SiteService = (*Service)(nil)

// ExportConfig implements api.SiteService.
func (a *Service) ExportConfig(_ context.Context, r api.ExportConfig) (out api.Export, err error) {
	if n := len(r.Passphrase); n > 0 && n < minPassphrase {
		return out, invalid("the passphrase must have at least %d bytes", minPassphrase)
	}
	if err := a.opt.Volumes.Refresh(); err != nil { // a node without quorum would export old state
		return out, err
	}
	state := a.opt.Catalog.State()
	out, all := a.export(&state)
	if len(r.Passphrase) > 0 && len(all) > 0 {
		out.Secrets, err = all.seal(r.Passphrase)
	}
	return out, err
}

func (a *Service) export(state *catalog.State) (api.Export, secrets) {
	all := secrets{}
	out := api.Export{Version: exportVersion, Volumes: []api.ExportedVolume{}, Targets: []api.ExportedTarget{}}
	for _, v := range state.Volumes {
		if rules.Allows(&v, rules.Read) {
			x := settings.Export(state, &v)
			x.Trash = volume.APITrash(state, &v)
			out.Volumes = append(out.Volumes, x)
		}
	}
	out.Snapshots = exportSnapshotInfos(state)
	for _, x := range state.Schedules {
		out.Schedules = append(out.Schedules, scheduleSpec(x))
	}
	for _, t := range state.Targets {
		d := a.describeTarget(state, &t, 0)
		out.Targets = append(out.Targets, api.ExportedTarget{Name: d.Name, LUNs: d.LUNs, ACLs: d.ACLs, Host: t.Host, Scope: t.Scope})
		for _, acl := range t.ACLs {
			if acl.CHAP != nil {
				all[secretKey(t.Name, acl.Initiator)] = acl.CHAP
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
		return nil, invalid("cannot decrypt the CHAP secrets: wrong passphrase, or the export is corrupt")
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
