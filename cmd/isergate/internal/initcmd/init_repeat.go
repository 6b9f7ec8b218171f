package initcmd

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/textfile"
	"github.com/isergate/isergate/internal/sitesetup"
	"github.com/isergate/isergate/objectstore"
)

// repeat is "init --if-not-exists" on a configured node. It compares the values that were given with
// the node's files, and writes nothing. A value that the site has set since is accepted too.
func (s *setup) repeat(ctx context.Context, stdin io.Reader, file string) error {
	token, err := s.joinToken(stdin)
	if err != nil {
		return err
	}
	text, err := textfile.Read(file)
	if err != nil {
		return err
	}
	has, err := completeSettings(text)
	if err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}
	if s.flags.Changed("join") {
		if err := gateway.CheckSameCluster(&has, token); err != nil {
			return fmt.Errorf("%s exists: %w", file, err)
		}
	}
	inForce, siteKey, err := loadWithSite(file)
	if err != nil {
		return err
	}
	settings, err := s.differingSettings(text, has, inForce)
	if err != nil {
		return api.Errorf(api.CodeInvalid, "%w", err)
	}
	secrets, err := s.differingSecrets(ctx, &has, siteKey)
	if err != nil {
		return api.Errorf(api.CodeInvalid, "%w", err)
	}
	if all := append(settings, secrets...); len(all) > 0 {
		return api.Errorf(api.CodeConflict, `%s exists with other values, and init overwrites nothing: %s. Correct the command, or use "isergate config set"`,
			file, strings.Join(all, "; ")).Because(api.ReasonAlreadyExists)
	}
	return cmdshared.PrintUnchanged(s.Env, map[string]string{"config": file}, "This node is already configured, in %s.", file)
}

func loadWithSite(file string) (config.Config, *objectstore.Credentials, error) {
	own, err := config.Load(file, config.Flags{})
	if err != nil {
		return own, nil, err
	}
	return gateway.WithSiteSettings(own)
}

// differingSettings compares values rather than their spelling, so 7d equals 1w.
func (s *setup) differingSettings(text []byte, has, inForce config.Config) (found []string, _ error) {
	old, err := sitesetup.Parse(text)
	if err != nil {
		return nil, err
	}
	d, _ := sitesetup.Parse(text)
	s.applyAddresses(d, has.Portals)
	if s.flags.Changed("witness") {
		d.Set("cluster.witness", fmt.Sprint(s.witness))
	}
	if err := s.applyFlags(d, s.flags.Changed); err != nil {
		return nil, err
	}
	if asksForAuto(d) { // any size matches, because the free space has changed since
		d.Set(readCacheKey, old.Get(readCacheKey))
	}
	if text, err = d.Text(); err != nil {
		return nil, err
	}
	want, err := completeSettings(text)
	if err != nil {
		return nil, err
	}
	notInFile := config.Diff(has, want)
	for _, key := range config.Diff(inForce, want) {
		switch {
		case !slices.Contains(notInFile, key):
			if d.Get(key) != "" {
				s.Note("the site overrides %s, which is now: %s", key, gateway.SettingInWords(&inForce, key))
			}
		case old.Get(key) == d.Get(key): // a default that follows another key
		case key == "webhook.url" || key == "encryption.key_command": // they may hold secrets
			found = append(found, key+" differs")
		default:
			found = append(found, fmt.Sprintf("%s is %q, not %q", key, old.Get(key), d.Get(key)))
		}
	}
	return found, nil
}

// applyAddresses lays the given addresses and ports over the listeners that a node has.
func (s *setup) applyAddresses(d *sitesetup.Document, portals []config.Portal) {
	given := func(listener, address string) string {
		host, port, _ := net.SplitHostPort(address)
		if listener == "cluster" && s.clusterAddress != "" {
			host = s.clusterAddress
		} else if s.flags.Changed("address") {
			host = s.address
		}
		if s.flags.Changed(listener + "-port") {
			port = s.value(listener + "-port")
		}
		return net.JoinHostPort(host, port)
	}
	for listener := range s.ports {
		if address := d.Get(listener + ".listen"); address != "" {
			d.Set(listener+".listen", given(listener, address))
		}
	}
	if len(portals) > 0 && !slices.ContainsFunc(portals, func(p config.Portal) bool { return p.Listen == given("portal", p.Listen) }) {
		d.SetList("portals", given("portal", portals[0].Listen))
	}
}

func (s *setup) differingSecrets(ctx context.Context, has *config.Config, siteKey *objectstore.Credentials) (found []string, _ error) {
	if same, err := gateway.HasMasterKeys(ctx, has.Encryption, s.masterKeys); err != nil {
		return nil, err
	} else if !same {
		found = append(found, "the master keys differ")
	}
	var want api.MirrorCredentials
	usesEnvironment := !s.flags.Changed("join") && os.Getenv("AWS_SESSION_TOKEN") == "" // as in credentials
	if s.credentialsFile != "" {
		if _, err := s.credentials(); err != nil {
			return nil, fmt.Errorf("S3 keys: %w", err)
		}
		want = s.keys
	} else if usesEnvironment {
		want.AccessKeyID, want.SecretAccessKey = strings.TrimSpace(os.Getenv("AWS_ACCESS_KEY_ID")), strings.TrimSpace(os.Getenv("AWS_SECRET_ACCESS_KEY"))
	}
	isSiteKey := siteKey != nil && siteKey.AccessKeyID == want.AccessKeyID && siteKey.SecretAccessKey == want.SecretAccessKey
	if want.AccessKeyID == "" || isSiteKey {
		return found, nil
	}
	text, err := textfile.Read(s.path(sitesetup.Credentials))
	if err != nil && cli.Exists(s.path(sitesetup.Credentials)) {
		return nil, err
	}
	if own, _ := cmdshared.ParseCredentials(string(text)); own != want {
		found = append(found, "the S3 key differs from that in "+s.path(sitesetup.Credentials))
	}
	return found, nil
}
