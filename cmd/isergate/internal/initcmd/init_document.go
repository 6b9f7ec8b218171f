package initcmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/internal/sitesetup"
)

const joinFile = "join.token"

func (s *setup) listenAddress(listener string) string {
	host := s.address
	if listener == "cluster" {
		host = cmp.Or(s.clusterAddress, host)
	}
	return net.JoinHostPort(host, fmt.Sprint(*s.ports[listener]))
}

// checkFlags makes the checks that need neither the site nor the bucket.
func (s *setup) checkFlags() error {
	for name, port := range s.ports {
		if *port == 0 {
			return fmt.Errorf("--%s-port: invalid port 0: use 1 to 65535", name)
		}
	}
	if s.replace != "" && !s.flags.Changed("join") {
		return errors.New(`--replace needs --join, with a token of "isergate cluster token --keys"`)
	}
	if s.existingSite && s.masterKeys == (config.Encryption{}) && !s.flags.Changed("join") {
		return errors.New("--existing-site needs --key-file, --key-command or --join")
	}
	if err := checkAddress(s.address); err != nil {
		return fmt.Errorf("--address: %w", err)
	}
	if err := checkAddress(cmp.Or(s.clusterAddress, s.address)); err != nil {
		return fmt.Errorf("--cluster-address: %w", err)
	}
	d := new(sitesetup.Document)
	if err := s.apply(d); err != nil {
		return err
	}
	if asksForAuto(d) {
		d.Delete(readCacheKey)
	}
	text, err := d.Text()
	if _, _, faults := config.Parse(text); len(faults) > 0 {
		return fmt.Errorf("%s: %s", faults[0].Key, faults[0].Text)
	}
	return err
}

func checkAddress(host string) error {
	listener, err := net.Listen("tcp", net.JoinHostPort(host, "0"))
	if err == nil {
		defer listener.Close()
	}
	if err != nil || listener.Addr().(*net.TCPAddr).IP.IsUnspecified() {
		return fmt.Errorf(`cannot listen on %q: give an address that "ip address" shows, without a port`, host)
	}
	return nil
}

// apply lays the flags over the site's settings.
func (s *setup) apply(d *sitesetup.Document) error {
	return s.applyFlags(d, func(flag string) bool { return s.origin == "" || s.flags.Changed(flag) || flag == "data-dir" })
}

// applyFlags applies --encrypt, --set, and those of keyFlags that count.
func (s *setup) applyFlags(d *sitesetup.Document, counts func(flag string) bool) (err error) {
	if s.flags.Changed("encrypt") {
		d.Set("encryption.default", fmt.Sprint(s.encrypt))
	}
	for _, f := range keyFlags {
		value := s.value(f.flag)
		if value == "" || !counts(f.flag) {
			continue
		}
		if strings.HasSuffix(f.key, "_dir") && !strings.HasPrefix(value, "~") {
			if value, err = filepath.Abs(value); err != nil {
				return err
			}
		}
		d.Set(f.key, value)
	}
	for _, text := range s.assignments {
		if err := d.Assign(text); err != nil {
			return fmt.Errorf("--set: %w", err)
		}
	}
	return nil
}

// document returns the configuration as text, and complete.
func (s *setup) document() (text []byte, settings config.Config, _ error) {
	d, err := sitesetup.Setup{Settings: s.shared.Settings, Files: s.shared.Files}.Document(s.dir)
	if err != nil {
		return nil, settings, err
	}
	s.describeNode(d)
	s.keepOwnSettings(d)
	s.nameSecrets(d)
	s.closeWitness(d)
	s.chooseSiteSettings(d)
	if err := s.apply(d); err != nil {
		return nil, settings, err
	}
	if d.Get("encryption.key_command") != "" && d.Get("encryption.key_file") == s.path(sitesetup.MasterKey) {
		d.Delete("encryption.key_file")
	}
	if d.Get("bucket.url") == "" {
		return nil, settings, errors.New("no bucket: give a URL such as s3://my-bucket/site1?region=eu-central-1")
	}
	if err := s.chooseSizes(d); err != nil {
		return nil, settings, err
	}
	if text, err = d.Text(); err != nil {
		return nil, settings, err
	}
	settings, err = completeSettings(text)
	return text, settings, err
}

func completeSettings(text []byte) (config.Config, error) {
	settings, _, faults := config.Parse(text)
	if faults = append(faults, settings.Complete()...); len(faults) > 0 {
		return settings, fmt.Errorf("%s: %s", faults[0].Key, faults[0].Text)
	}
	return settings, nil
}

// printValues repeats the main settings and those of --set in words, so that a misread unit shows.
func (s *setup) printValues(w io.Writer) {
	keys := []string{"cache.journal", "cache.read_cache", "deletion_delay", "encryption.default", "memory"}
	for _, text := range s.assignments {
		key, _, _ := strings.Cut(text, "=")
		if key = strings.TrimSpace(key); !slices.Contains(keys, key) && slices.Contains(config.Keys(), key) {
			keys = append(keys, key)
		}
	}
	fmt.Fprintln(w, "Settings:")
	for _, key := range keys {
		fmt.Fprintf(w, "- %s: %s\n", key, gateway.SettingInWords(&s.final, key))
	}
}

// describeNode adds the settings that differ from node to node.
func (s *setup) describeNode(d *sitesetup.Document) {
	if old := s.shared.Replaced; old != nil {
		d.Set("name", old.Name)
		d.Set("cluster.zone", old.Zone)
	}
	d.SetList("portals", s.listenAddress("portal"))
	for _, listener := range []string{"cluster", "api", "dashboard", "metrics"} {
		d.Set(listener+".listen", s.listenAddress(listener))
	}
	for _, listener := range []string{"api", "dashboard"} {
		d.Set(listener+".tls_cert", s.path("api.crt"))
		d.Set(listener+".tls_key", s.path("api.key"))
	}
	d.Set("dashboard.loopback", "true")
	if s.isWitness() {
		d.Set("cluster.witness", "true")
	}
	if s.shared.JoinToken != "" {
		d.Set("cluster.token_file", s.path(joinFile))
	}
}

// nameSecrets adds the files that the site has not provided. A site without a master key gets none,
// and a certificate of the operator's needs no authority.
func (s *setup) nameSecrets(d *sitesetup.Document) {
	ownCertificate := cli.Exists(s.path("api.crt")) && !cli.Exists(s.path(sitesetup.AuthorityKey)) || s.assigns("api.tls_cert")
	wanted := map[string]bool{sitesetup.APIToken: true, sitesetup.AuthorityKey: !ownCertificate, sitesetup.MasterKey: s.origin == "" || s.masterKeys.KeyFile != ""}
	for _, name := range []string{sitesetup.APIToken, sitesetup.AuthorityKey, sitesetup.MasterKey} {
		if wanted[name] {
			d.Set(sitesetup.FileKeys[name], s.path(name))
		}
	}
	if s.masterKeys != (config.Encryption{}) {
		d.Set("encryption.key_command", s.masterKeys.KeyCommand)
	}
}

// certifiedNames are those by which clients may reach the node.
func (s *setup) certifiedNames(settings *config.Config) []string {
	host, _ := os.Hostname()
	return []string{s.address, settings.NodeName(), host, "localhost", "127.0.0.1"}
}
