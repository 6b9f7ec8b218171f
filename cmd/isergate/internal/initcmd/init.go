// Package initcmd has the command init, which writes a node's configuration.
package initcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/cmd/isergate/internal/service"
	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/doctor"
	"github.com/isergate/isergate/gateway/textfile"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/internal/interrupt"
	"github.com/isergate/isergate/internal/sitesetup"
)

// setup is one run of "isergate init".
type setup struct {
	*cli.Env
	flags *pflag.FlagSet

	dir, address, clusterAddress, credentialsFile string
	from, join, replace, site                     string
	masterKeys                                    config.Encryption
	assignments                                   []string
	ports                                         map[string]*uint16 // by listener
	keys                                          api.MirrorCredentials
	encrypt, existingSite                         bool
	witness, shareBucket                          bool

	shared  gateway.SiteSetup // empty for the first node of a new site
	origin  string            // of shared
	created []string
	machine service.Preparation
	aside   string        // see setAside
	earlier *earlierSetup // nil unless the configuration is renewed
	final   config.Config // with the site's settings
	priced  string        // where the prices come from

	unusedRoom units.Size // on the disk, because the memory limits an automatic read cache
}

// keyFlags are the flags that set one configuration key. A further node has its site's values for defaults.
var keyFlags = []struct{ key, flag, value, usage string }{
	{"name", "name", "", "node name (default: host name)"},
	{"data_dir", "data-dir", cli.PackagedHome, "data directory"},
	{"bucket.url", "bucket", "", "bucket URL"},
	{"bucket.sse", "sse", "", "server-side encryption: AES256 or aws:kms"},
	{"cluster.zone", "zone", "", "failure domain"},
	{"cache.journal", "journal", "4GiB", "journal size"},
	{"cache.journal_dir", "journal-dir", "", "separate journal directory"},
	{"cache.read_cache", "read-cache", "4GiB", "read cache size, or auto to fill its disk"},
	{"cache.read_cache_dir", "read-cache-dir", "", "separate read cache directory"},
	{"deletion_delay", "deletion-delay", "", "how long anything that a token deletes stays recoverable, such as 7d"},
	{"webhook.url", "webhook", "", "URL that receives problems"},
}

func InitCommand(c *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "init", Short: "Check the disks and the bucket, and configure this node", Args: cobra.NoArgs,
		Long: `Check the disks and the bucket, and write this node's configuration, keys and certificates.

With --bucket, it sets up the first node of a site, with a new master key and certificate authority.
With --join, it fetches the settings and keys from a running node, and joins its cluster at the first start.
With --bucket and --key-file, it reads those of a lost site from the bucket, for "isergate recovery rebuild".
Without these flags, it asks. It refuses to set up a new site in the bucket prefix of another.

With --read-cache auto, the read cache gets the free space of its disk, less room for the journal and
the maps. Further nodes then measure their own disks. Unless you set memory, it follows the size of the
read cache, up to half of the machine's.

For the installed service, it creates the directories, gives them to the service's user, and writes a
systemd drop-in for those outside /var/lib/isergate, and for the limits that large sizes need. It also
records their mount points: the node does not start while one is unmounted.

If a check fails, it leaves no files. It overwrites nothing: existing keys are used, and the package's
unused sample is renamed. With --if-not-exists on a configured node, it compares the given values with
the node's files, and fails if one differs.

After a change of the data disk, --replace and --existing-site renew the site's settings and keys on a
configured node. Its paths, addresses and other own settings stay, and the former files are moved to a
subdirectory. The node must be stopped, and its data directory unused.`,
		Example: `  isergate init --address 10.0.0.1 --bucket 's3://my-bucket/site1?region=eu-central-1' --read-cache auto
  ssh gw1 isergate cluster token --keys | isergate init --join - --address 10.0.0.2
  ssh gw1 isergate cluster token --keys | isergate init --join - --address 10.0.0.2 --replace gw2`,
	}
	s := newSetup(c, cmd.Flags())
	cmd.MarkFlagsMutuallyExclusive("join", "from", "key-file", "key-command")
	repeat := cmdshared.AddIfNotExists(cmd, "configuration")
	for _, other := range []string{"from", "replace"} {
		cmd.MarkFlagsMutuallyExclusive(cmdshared.IfNotExists, other)
	}
	cmd.RunE = c.Does(func(ctx context.Context, _ []string) (err error) {
		if s.dir, err = filepath.Abs(s.dir); err != nil {
			return err
		}
		file := s.path("isergate.yaml")
		if configured := cli.Exists(file) && !cli.UnusedSample(file); configured && *repeat {
			return s.repeat(ctx, cmd.InOrStdin(), file)
		} else if configured && !s.correctsProvisional(file) {
			if !s.mayRenew() {
				return s.errConfigured(file)
			} else if err := s.beginRenewal(file); err != nil {
				return err
			}
		}
		asks := s.value("bucket") == "" && s.from == "" && !s.flags.Changed("join") && !s.assigns("bucket.url")
		if asks {
			if err := s.interview(ctx, cmd.InOrStdin()); err != nil {
				return err
			}
		}
		if err := s.configure(ctx, cmd.InOrStdin(), file); err != nil {
			for _, path := range s.created {
				_ = os.Remove(path)
			}
			s.machine.Undo()
			if err := s.restoreAside(); err != nil {
				c.Warn("%v", err)
			}
			if asks {
				c.Note("to retry with the same answers, run: %s", s.commandLine())
			}
			return err
		}
		if s.earlier != nil {
			c.Note("the site's settings and keys were renewed; the former files are in %s", s.aside)
		} else if s.aside != "" {
			c.Note("the earlier configuration was never started, and is now in %s", s.aside)
		}
		result := map[string]string{"config": file, "prices": s.priced, "read_cache": s.final.Cache.ReadCache.String(), "memory": s.final.Memory.String()}
		return c.Print(result, func(w io.Writer) { s.printNextSteps(w, file) })
	})
	return cmd
}

func newSetup(c *cli.Env, flags *pflag.FlagSet) *setup {
	s := &setup{Env: c, flags: flags, ports: map[string]*uint16{}, machine: service.Preparation{Note: c.Note, Warn: c.Warn}}
	flags.StringVar(&s.dir, "dir", filepath.Dir(cli.PackagedConfig), "directory to write to")
	flags.StringVar(&s.join, "join", "", "for a further node: a `TOKEN` of \"isergate cluster token --keys\", or - to read it from standard input")
	flags.StringVar(&s.replace, "replace", "", "with --join: take the name, zone and role of this dead `NODE`, and remove it")
	flags.StringVar(&s.from, "from", "", "instead of --join: a copy of another node's --dir; join with \"isergate cluster join\"")
	flags.StringVar(&s.masterKeys.KeyFile, "key-file", "", "use these master keys, and the settings of the site that the bucket holds")
	flags.StringVar(&s.masterKeys.KeyCommand, "key-command", "", "like --key-file, with a shell command that prints the keys")
	flags.StringVar(&s.site, "site", "", "with --key-file: the site's `ID`, if the bucket holds several")
	flags.StringVar(&s.address, "address", "127.0.0.1", "this node's address for hosts and peers")
	flags.StringVar(&s.clusterAddress, "cluster-address", "", "a separate address for replication between the nodes")
	flags.StringVar(&s.credentialsFile, "credentials-file", "", "file with S3 keys (default: AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY)")
	flags.StringArrayVar(&s.assignments, "set", nil, "set any configuration key, as `KEY=VALUE`; may be repeated")
	flags.BoolVar(&s.encrypt, "encrypt", false, "encrypt new volumes by default (encryption.default)")
	flags.BoolVar(&s.existingSite, "existing-site", false, "renew the files of a node with a new data disk; with --key-file, also fail if the bucket holds no site")
	flags.BoolVar(&s.witness, "witness", false, "vote and journal only, beside two servers")
	flags.BoolVar(&s.shareBucket, "share-bucket", false, "set up a new site although another site uses the bucket prefix")
	for _, f := range keyFlags {
		flags.String(f.flag, f.value, f.usage)
	}
	for name, port := range map[string]uint16{"portal": 3260, "cluster": 3262, "api": 8443, "dashboard": 8444, "metrics": 9326} {
		s.ports[name] = flags.Uint16(name+"-port", port, "`PORT` to listen on")
	}
	return s
}

func (s *setup) value(flag string) string { return s.flags.Lookup(flag).Value.String() }

func (s *setup) assigns(key string) bool {
	return slices.ContainsFunc(s.assignments, func(a string) bool { return strings.HasPrefix(a, key+"=") })
}

func (s *setup) errConfigured(file string) error {
	if s.join == "" {
		return fmt.Errorf("%s exists, and init overwrites nothing: edit it, use another --dir, or add --if-not-exists to compare it; "+
			"to rebuild a site on a new data disk, add --existing-site", file)
	}
	return fmt.Errorf("%s exists, and init overwrites nothing. If this node has a new data disk, add --replace NODE, or --existing-site after a rebuild. "+
		"If it is set up and has not joined yet, start it. Otherwise stop it, and move %s aside", file, s.dir)
}

func (s *setup) printNextSteps(w io.Writer, file string) {
	start := "systemctl enable --now isergate"
	if file != cli.PackagedConfig {
		start = "isergate serve --config " + file
		if cli.Exists(s.path(sitesetup.Credentials)) {
			start = "AWS_SHARED_CREDENTIALS_FILE=" + s.path(sitesetup.Credentials) + " " + start
		}
	}
	fmt.Fprintf(w, "Wrote %s. %s\n%s\n", file, s.clientAdvice(), s.priced)
	s.printValues(w)
	s.printSizes(w, file)
	if s.origin == "" {
		fmt.Fprintln(w, "Keep a copy of master.key outside the site: encrypted volumes and a rebuild of the site need it.")
	}
	fmt.Fprintln(w, "Start the node:", start)
	switch {
	case s.shared.Replaced != nil:
		fmt.Fprintf(w, "It then replaces node %s. Start it within a day, and wait for it with: isergate status --wait 1h --ready\n", s.shared.Replaced.Name)
	case s.join != "":
		fmt.Fprintln(w, "It then joins the cluster. Start it within a day.")
	case s.origin != "" && s.from == "":
		fmt.Fprintln(w, "If the site is lost, then run: isergate recovery rebuild")
	}
}

// configure writes the configuration last, once every check has passed. The checks that need nothing
// of the site come first, so that a typing error does not use up the token.
func (s *setup) configure(ctx context.Context, stdin io.Reader, file string) error {
	if err := s.checkFlags(); err != nil {
		return api.Errorf(api.CodeInvalid, "%w", err)
	}
	isNew := !cli.Exists(s.dir)
	if err := os.MkdirAll(s.dir, 0o755); err != nil || unix.Access(s.dir, unix.W_OK) != nil {
		return fmt.Errorf("cannot write to %s: run as root, or use another --dir", s.dir)
	}
	if isNew && file == cli.PackagedConfig {
		_ = os.Chmod(s.dir, 0o755) // against a strict umask; prepareService reports a failure
	}
	if s.correctsProvisional(file) {
		if err := s.setProvisionalAside(); err != nil {
			return err
		}
	}
	if err := s.fetchShared(ctx, stdin); err != nil {
		return err
	}
	if err := s.useBucketAccess(file); err != nil {
		return err
	}
	if err := s.readRecorded(ctx); err != nil {
		return err
	}
	if err := s.renewSiteFiles(); err != nil {
		return err
	}
	text, settings, err := s.document()
	if err != nil {
		return api.Errorf(api.CodeInvalid, "%w", err)
	}
	for _, text := range settings.Warnings() {
		s.Warn("%s", text)
	}
	if text := layoutWarning(settings.Bucket); text != "" && s.origin == "" {
		s.Warn("%s", text)
	}
	if err := s.writeSecrets(&settings); err != nil {
		return err
	}
	if settings, err = s.writeSiteSettings(settings); err != nil {
		return err
	}
	s.final = settings
	if file == cli.PackagedConfig {
		if err := s.machine.CreateDirectories(&settings); err != nil {
			return err
		}
	}
	if err := s.checkMachine(ctx, &settings, file); err != nil {
		return err
	}
	if err := s.admit(ctx, settings.Bucket.URL); err != nil {
		return fmt.Errorf("nothing was configured: %w", err)
	}
	if err := s.ensure("isergate.yaml"+config.MountsSuffix, gateway.MountsFileText(&settings), 0o644); err != nil {
		return err
	}
	if file == cli.PackagedConfig {
		if err := s.prepareService(&settings); err != nil {
			return fmt.Errorf("nothing was configured: %w", err)
		}
	}
	if s.earlier != nil {
		return s.replaceKeepingCopy("isergate.yaml", text)
	}
	if cli.UnusedSample(file) && !cli.Exists(file+".sample") {
		if err := os.Rename(file, file+".sample"); err != nil {
			return err
		}
	}
	if err := s.markProvisional(); err != nil {
		return err
	}
	return s.create("isergate.yaml", text, cmdshared.GroupReadable)
}

// prepareService gives the service its directories, and warns of what it still lacks.
func (s *setup) prepareService(settings *config.Config) error {
	if err := s.machine.Grant(settings, service.LimitsFor(settings, machineMemory())); err != nil {
		return err
	}
	for _, f := range cli.CheckRights(settings, true, false) {
		if f.Result == doctor.Failed || f.Result == doctor.Warning {
			s.Warn("the service cannot start yet: %s: %s", f.Detail, f.Remedy)
		}
	}
	return nil
}

// fetchShared gets the site's settings for --join and --from.
func (s *setup) fetchShared(ctx context.Context, stdin io.Reader) (err error) {
	if s.from != "" {
		s.origin = "the node in " + s.from
		return s.readDirectory()
	} else if !s.flags.Changed("join") {
		return nil
	}
	token, err := s.joinToken(stdin)
	if err != nil {
		return err
	}
	s.origin = "the site"
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	s.shared, err = gateway.FetchSiteSetup(ctx, token, s.applicant())
	return err
}

func (s *setup) joinToken(stdin io.Reader) (string, error) {
	if s.join != "-" {
		return cli.CleanToken([]byte(s.join)), nil
	}
	text, err := interrupt.ReadAll(stdin, 1<<20)
	return cli.CleanToken(text), err
}

func (s *setup) readDirectory() error {
	text, err := textfile.Read(filepath.Join(s.from, "isergate.yaml"))
	var d *sitesetup.Document
	if err == nil {
		d, err = sitesetup.Parse(text)
	}
	if err != nil {
		return api.Errorf(api.CodeInvalid, "--from: %w", err)
	} else if d.Get("cluster.listen") == s.listenAddress("cluster") {
		return api.Errorf(api.CodeInvalid, "--address: the node in %s has %s too: give this node's own address, or other ports", s.from, s.address)
	}
	if !cli.Exists(filepath.Join(s.from, sitesetup.AuthorityKey)) { // writeSecrets warns
		d.Delete(sitesetup.FileKeys[sitesetup.AuthorityKey])
	}
	shared, err := sitesetup.Extract(d, func(name, path string) ([]byte, error) {
		if configured := filepath.Join(s.from, filepath.Base(path)); path != "" && cli.Exists(configured) {
			return textfile.Read(configured)
		}
		return textfile.Read(filepath.Join(s.from, name))
	})
	if err != nil {
		return api.Errorf(api.CodeInvalid, "--from: %w: copy the first node's whole directory", err)
	}
	s.shared = gateway.SiteSetup{Settings: shared.Settings, Files: shared.Files, FromWitness: shared.FromWitness}
	return nil
}

// readRecorded gets the settings of the site in the bucket for --key-file.
func (s *setup) readRecorded(ctx context.Context) error {
	if s.origin != "" || s.masterKeys == (config.Encryption{}) {
		return nil
	}
	_, own, err := s.document()
	if err != nil {
		return api.Errorf(api.CodeInvalid, "%w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, 4*doctor.Timeout)
	defer cancel()
	recorded, err := gateway.ReadSiteSetup(ctx, own.Bucket.URL, s.masterKeys, s.site)
	if required := s.existingSite || s.site != "" || s.aside != ""; api.CodeOf(err) == api.CodeNotFound && !required {
		s.Warn("the bucket holds no site record, so this node gets the default settings. " +
			"If you are rebuilding a site, do not start the node: correct the URL and its prefix, and repeat this command")
		return nil
	}
	s.shared, s.origin = recorded, "the site in the bucket"
	return err
}

// admit refuses a new site in another's bucket. It follows checkMachine, which explains an unusable bucket.
func (s *setup) admit(ctx context.Context, url string) error {
	isNew := s.origin == "" && s.masterKeys == (config.Encryption{})
	if !isNew || s.shareBucket {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, 4*doctor.Timeout)
	defer cancel()
	return gateway.AdmitNewSite(ctx, url)
}

// checkMachine runs the checks of "isergate doctor".
func (s *setup) checkMachine(ctx context.Context, settings *config.Config, file string) error {
	for _, name := range slices.Sorted(maps.Keys(s.ports)) {
		if l, err := net.Listen("tcp", s.listenAddress(name)); err == nil {
			l.Close()
		} else if errors.Is(err, unix.EADDRINUSE) { // perhaps by a target that this node will replace
			s.Warn("--%s-port: %s is in use: free it before you start the node, or change the port in %s", name, s.listenAddress(name), file)
		}
	}
	if err := gateway.CheckConfig(*settings); err != nil {
		return err
	}
	if s.join != "" && s.earlier == nil && cli.Exists(filepath.Join(settings.DataDir, "catalog")) {
		s.Warn(`%s has been used before. The node joins only if it has no volumes and was never a member; otherwise give it an empty directory`, settings.DataDir)
	}
	var err error
	for _, f := range doctor.Run(ctx, settings) {
		switch f.Result {
		case doctor.Failed:
			err = errors.Join(err, errFinding(f))
		case doctor.Warning:
			s.Warn("%s: %s; %s", f.Check, f.Detail, f.Remedy)
		}
	}
	if err = cmp.Or(ctx.Err(), err); err != nil {
		return fmt.Errorf("nothing was configured: %w", err)
	}
	return nil
}

// needsSingleWriter reports whether a store has failed only for its lack of conditional writes.
func needsSingleWriter(f doctor.Finding) bool {
	return f.Check == "bucket" && f.Result == doctor.Failed && strings.Contains(f.Remedy, "single-writer")
}

func errFinding(f doctor.Finding) error {
	if needsSingleWriter(f) {
		f.Remedy = "if no other site writes to this prefix, add --set bucket.single_writer=true"
	}
	return fmt.Errorf("%s: %s; %s", f.Check, f.Detail, f.Remedy)
}
