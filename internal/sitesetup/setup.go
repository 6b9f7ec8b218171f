// Package sitesetup holds what all nodes of a site have in common: settings, keys and a certificate
// authority. A new node gets them from a copied directory, from a running node, or from the bucket.
package sitesetup

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
)

// The names of the shared files in a node's configuration directory.
const (
	MasterKey    = "master.key"
	APIToken     = "api.token"
	AuthorityKey = "authority.key"
	WebhookToken = "webhook.token"
	Credentials  = "credentials"
	Environment  = "environment"
	// SiteSettings has what "isergate config set" had set when the node was set up. Only a node that
	// has not been used yet reads it. It needs format level 7.
	SiteSettings = "site-settings.json"
)

// FileKeys gives the configuration key that names each shared file. The service finds the files
// without a key beside its configuration.
var FileKeys = map[string]string{
	MasterKey: "encryption.key_file", APIToken: "api.token_file", AuthorityKey: "api.authority_key", WebhookToken: "webhook.token_file",
	Credentials: "", Environment: "", SiteSettings: "",
}

// ServerFiles are the shared files that a witness does not get, because it serves no API.
var ServerFiles = []string{APIToken, AuthorityKey}

// TrustedFile has the authority's certificate for clients. It lies beside AuthorityKey, and follows from it.
const TrustedFile = "ca.pem"

// NodeKeys hold a node's name, role, addresses and paths. All other settings are shared, so that a
// new one cannot be forgotten.
var NodeKeys = []string{
	"name", "data_dir", "portals", "demo", "cache.journal_dir", "cache.read_cache_dir", "debug.pprof", "metrics.listen",
	"api.socket", "api.listen", "api.tls_cert", "api.tls_key", "dashboard.listen", "dashboard.loopback", "dashboard.tls_cert", "dashboard.tls_key",
	"cluster.listen", "cluster.advertise", "cluster.zone", "cluster.witness", "cluster.token_file", "ignore_site_settings",
}

// Setup is the shared part of a node's configuration. It is a secret, and a stored format.
type Setup struct {
	Settings string            `json:"settings"` // YAML
	Files    map[string][]byte `json:"files,omitempty"`
	// FromWitness means that the site may have ServerFiles although they are missing here.
	FromWitness bool `json:"-"`
}

// WithServerFiles returns a copy that has taken the ServerFiles that it lacked from another setup.
func (s Setup) WithServerFiles(from Setup) Setup {
	files := map[string][]byte{}
	for _, name := range ServerFiles {
		if text := from.Files[name]; text != nil {
			files[name] = text
		}
	}
	maps.Copy(files, s.Files)
	s.Files = files
	return s
}

// Extract returns the shared part of a configuration, which it changes. read is given the name of
// each shared file, and its configured path if it has one. Only a file without a path may be missing.
// read returns nil to leave a file out.
func Extract(d *Document, read func(name, path string) ([]byte, error)) (Setup, error) {
	s := Setup{Files: map[string][]byte{}, FromWitness: d.IsTrue("cluster.witness")}
	for _, name := range slices.Sorted(maps.Keys(FileKeys)) {
		path := d.Get(FileKeys[name])
		switch text, err := read(name, path); {
		case err == nil && text != nil:
			s.Files[name] = text
		case err != nil && (path != "" || !errors.Is(err, fs.ErrNotExist)):
			return s, err
		}
		d.Delete(FileKeys[name])
	}
	if d.Get("encryption.key_command") != "" {
		delete(s.Files, MasterKey)
	}
	for _, key := range NodeKeys {
		d.Delete(key)
	}
	text, err := d.Text()
	s.Settings = string(text)
	return s, err
}

// Document returns the settings, with the paths that the files will have in dir.
func (s Setup) Document(dir string) (*Document, error) {
	d, err := Parse([]byte(s.Settings))
	if err != nil {
		return nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(s.Files)) {
		if key, known := FileKeys[name]; !known {
			return nil, fmt.Errorf("the site has the unknown file %.40q: install the release that the other nodes run", name)
		} else if key != "" {
			d.Set(key, filepath.Join(dir, name))
		}
	}
	return d, nil
}
