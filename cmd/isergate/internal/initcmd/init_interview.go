package initcmd

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/pflag"
	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/doctor"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/internal/sitesetup"
)

var errInputEnded = api.Errorf(api.CodeInvalid, "the input ended: answer every question, or use --bucket or --join")

// interviewer asks questions until the first error.
type interviewer struct {
	*setup
	in    io.Reader
	lines *bufio.Scanner
	// typed means that a person answers. A script's answers keep the order and the defaults of earlier releases.
	typed bool
	err   error
}

// interview asks for the flags that were not given. It repeats a question until the answer is valid.
func (s *setup) interview(ctx context.Context, in io.Reader) error {
	q := &interviewer{setup: s, in: in, lines: bufio.NewScanner(in), typed: terminalOf(in) != nil}
	if s.masterKeys == (config.Encryption{}) {
		q.ask(ctx, `for a further node: a token of "isergate cluster token --keys", or a copy of another node's --dir`, "", q.takeSite)
	}
	further := s.from != "" || s.join != ""
	if !further {
		q.askBucket(ctx)
	}
	if q.typed && !s.flags.Changed("address") {
		s.address = cmp.Or(machineAddress(), s.address)
	}
	for _, name := range []string{"address", "zone", "data-dir", "journal", "journal-dir", "read-cache", "read-cache-dir"} {
		q.askFlag(ctx, name, further && (name == "journal" || name == "read-cache"))
	}
	if q.typed && !further {
		q.askFlag(ctx, "deletion-delay", false)
		q.askEncryption(ctx)
	}
	if !q.typed && !further {
		q.askKeys(ctx)
	}
	if further && !s.flags.Changed("witness") && q.err == nil {
		s.witness = q.confirm(ctx, "is this a witness, which only votes and journals beside two servers")
		if errors.Is(q.err, errInputEnded) && !q.typed {
			return nil
		}
	}
	return q.err
}

// ask passes the answer, or the usual one, to take until that accepts it.
func (q *interviewer) ask(ctx context.Context, question, usual string, take func(string) error) {
	for q.err == nil {
		fmt.Fprintf(q.Stderr, "%s [%s]: ", question, cmp.Or(usual, "none"))
		read := make(chan bool, 1)
		go func() { read <- q.lines.Scan() }()
		select {
		case <-ctx.Done():
			q.err = ctx.Err()
		case ok := <-read:
			if !ok {
				q.err = errInputEnded
			} else if err := take(cmp.Or(cli.CleanToken(q.lines.Bytes()), usual)); err != nil {
				fmt.Fprint(q.Stderr, err)
			} else {
				return
			}
		}
		fmt.Fprintln(q.Stderr)
	}
}

func (q *interviewer) confirm(ctx context.Context, question string) bool {
	return q.choose(ctx, question, "no")
}

// askEncryption leaves the choice of a site that is being rebuilt as it was.
func (q *interviewer) askEncryption(ctx context.Context) {
	if q.flags.Changed("encrypt") || q.assigns("encryption.default") || q.masterKeys != (config.Encryption{}) {
		return
	}
	if q.choose(ctx, "encrypt new volumes by default; their data is lost if master.key is", "yes") {
		_ = q.flags.Set("encrypt", "true")
	}
}

func (q *interviewer) choose(ctx context.Context, question, usual string) (yes bool) {
	q.ask(ctx, question, usual, func(answer string) error {
		answer = strings.ToLower(answer)
		if yes = strings.HasPrefix("yes", answer); !yes && !strings.HasPrefix("no", answer) {
			return errors.New("answer yes or no")
		}
		return nil
	})
	return yes
}

func (q *interviewer) takeSite(answer string) error {
	switch {
	case answer == "":
		return nil
	case strings.HasPrefix(answer, cli.JoinTokenPrefix):
		return q.flags.Set("join", answer)
	case !cli.Exists(filepath.Join(answer, "isergate.yaml")):
		return errors.New("that is neither a token nor a directory with isergate.yaml; for the first node, press Enter")
	}
	return q.flags.Set("from", answer)
}

// askFlag checks the answer together with those before it.
func (q *interviewer) askFlag(ctx context.Context, name string, inherited bool) {
	const sitesValue = "the site's"
	f := q.flags.Lookup(name)
	if f.Changed {
		return
	}
	usual := f.Value.String()
	if inherited {
		usual = sitesValue
	} else if name == "read-cache" && q.typed {
		usual = autoSize
	}
	q.ask(ctx, f.Usage, usual, func(answer string) error {
		if f.Changed = answer != sitesValue; !f.Changed {
			return f.Value.Set(f.DefValue)
		}
		if doubt := units.MonthsWarning(answer); name == "deletion-delay" && doubt != "" {
			return errors.New(doubt)
		}
		_ = f.Value.Set(answer) // a string flag takes any text
		if err := q.checkFlags(); err != nil || q.from != "" || q.join != "" {
			return err
		}
		_, _, err := q.document()
		return err
	})
}

// askBucket lets a person correct the URL and the keys until the store's check passes.
func (q *interviewer) askBucket(ctx context.Context) {
	for q.askFlag(ctx, "bucket", false); q.typed && q.err == nil; q.askFlag(ctx, "bucket", false) {
		q.askKeys(ctx)
		f := q.probeBucket(ctx)
		if needsSingleWriter(f) && q.confirm(ctx, "the store has no conditional writes; is this the only site that writes to the prefix") {
			q.assignments = append(q.assignments, "bucket.single_writer=true")
			f = q.probeBucket(ctx)
		}
		if f.Result != doctor.Failed {
			return
		}
		fmt.Fprintln(q.Stderr, errFinding(f))
		q.flags.Lookup("bucket").Changed, q.keys = false, api.MirrorCredentials{}
	}
}

func (q *interviewer) probeBucket(ctx context.Context) doctor.Finding {
	_, settings, err := q.document()
	if err != nil || q.err != nil || q.credentialsFile != "" || cli.Exists(q.path(sitesetup.Credentials)) || cli.Exists(q.path(sitesetup.Environment)) {
		return doctor.Finding{} // the final check uses those files
	}
	if q.keys.AccessKeyID != "" {
		_ = errors.Join(os.Setenv("AWS_ACCESS_KEY_ID", q.keys.AccessKeyID), os.Setenv("AWS_SECRET_ACCESS_KEY", q.keys.SecretAccessKey))
		defer func() { _ = errors.Join(os.Unsetenv("AWS_ACCESS_KEY_ID"), os.Unsetenv("AWS_SECRET_ACCESS_KEY")) }()
	}
	found, _ := doctor.ProbeBucket(ctx, settings.Bucket, nil)
	return found[0]
}

func (q *interviewer) askKeys(ctx context.Context) {
	if !strings.HasPrefix(q.value("bucket"), "s3:") || q.credentialsFile != "" || cli.Exists(q.path(sitesetup.Credentials)) || cli.CredentialsInEnvironment() {
		return
	}
	q.ask(ctx, "S3 access key, unless the machine has a role", "", func(answer string) error { q.keys.AccessKeyID = answer; return nil })
	if q.keys.AccessKeyID == "" {
		return
	}
	defer hideTyping(q.in)()
	q.ask(ctx, "S3 secret key", "", func(answer string) error {
		if q.keys.SecretAccessKey = answer; answer == "" {
			return errors.New("the secret key is empty")
		}
		return nil
	})
}

// machineAddress returns the first IPv4 address that other machines may reach, or "".
func machineAddress() string {
	all, _ := net.InterfaceAddrs()
	for _, a := range all {
		if n, ok := a.(*net.IPNet); ok && n.IP.To4() != nil && n.IP.IsGlobalUnicast() {
			return n.IP.String()
		}
	}
	return ""
}

// commandLine repeats the answers as flags, without the token and the S3 keys.
func (s *setup) commandLine() string {
	line := "isergate init"
	add := func(name, value string) { line += " --" + name + "='" + strings.ReplaceAll(value, "'", `'\''`) + "'" }
	s.flags.VisitAll(func(f *pflag.Flag) {
		if f.Name == "join" && s.join != "" {
			add(f.Name, "-")
		} else if f.Name != "set" && f.Value.String() != f.DefValue {
			add(f.Name, f.Value.String())
		}
	})
	for _, a := range s.assignments {
		add("set", a)
	}
	return line
}

// terminalOf returns the settings of a terminal, or nil for any other input.
func terminalOf(in io.Reader) *unix.Termios {
	if f, ok := in.(*os.File); ok {
		if settings, err := unix.IoctlGetTermios(int(f.Fd()), unix.TCGETS); err == nil {
			return settings
		}
	}
	return nil
}

// hideTyping turns off the echo of a terminal.
func hideTyping(in io.Reader) (restore func()) {
	old := terminalOf(in)
	if old == nil {
		return func() {}
	}
	fd, quiet := int(in.(*os.File).Fd()), *old
	quiet.Lflag = quiet.Lflag&^unix.ECHO | unix.ECHONL
	_ = unix.IoctlSetTermios(fd, unix.TCSETS, &quiet)
	return func() { _ = unix.IoctlSetTermios(fd, unix.TCSETS, old) }
}
