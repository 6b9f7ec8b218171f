package configcmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/textfile"
	"github.com/isergate/isergate/internal/interrupt"
	"github.com/isergate/isergate/internal/sitesetup"
)

func configReplaceSecretsCommand(c *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "replace-secrets [-]", Short: "Replace this server's API token and certificate authority", Args: cobra.MaximumNArgs(1),
		Long: `Replace api.token and authority.key after a theft, and write ca.pem and this server's certificate anew.

Run it as root. On the first server, it makes new secrets. On the others, "-" reads the first server's two
files from standard input. The secrets take effect at the next reload or start, and all remote clients then
need the new ca.pem. Certificates of your own stay as they are. If the command is interrupted, repeat it.`,
		Example: `  isergate config replace-secrets
  ssh gw1 cat /etc/isergate/api.token /etc/isergate/authority.key | isergate config replace-secrets -`,
	}
	dir := cmd.Flags().String("dir", filepath.Dir(cli.PackagedConfig), "directory with isergate.yaml")
	cmd.RunE = c.Does(func(_ context.Context, args []string) error {
		settings, err := config.Load(filepath.Join(*dir, "isergate.yaml"), config.Flags{})
		if err != nil {
			return err
		}
		var files []replacedFile
		secrets, err := readServerSecrets(args, cmd.InOrStdin())
		if err == nil {
			files, err = secrets.files(&settings)
		}
		if err != nil {
			return api.Errorf(api.CodeInvalid, "nothing was replaced: %w", err)
		}
		var paths []string
		for _, f := range files {
			if old, _ := textfile.Read(f.path); bytes.Equal(old, f.content) { // an unreadable file is replaced
				c.Note("%s has that content already", f.path)
				continue
			}
			if err := sitesetup.ReplaceFile(f.path, f.content, f.mode); err != nil {
				return fmt.Errorf("cannot replace %s: %w: repeat the command as root", f.path, err)
			}
			paths = append(paths, f.path)
		}
		return c.Print(map[string][]string{"replaced": append([]string{}, paths...)}, func(w io.Writer) {
			if len(paths) > 0 {
				fmt.Fprintf(w, "Replaced %s.\n", strings.Join(paths, ", "))
			}
			fmt.Fprintln(w, "A running node accepts the old secrets until you run: systemctl reload isergate")
		})
	})
	return cmd
}

// serverSecrets are the contents of api.token and authority.key.
type serverSecrets struct{ token, authority []byte }

type replacedFile struct {
	path    string
	content []byte
	mode    os.FileMode // if it is new
}

// readServerSecrets makes new secrets unless the argument is "-".
func readServerSecrets(args []string, stdin io.Reader) (s serverSecrets, err error) {
	if len(args) == 0 {
		s.token = cmdshared.NewAPIToken()
		s.authority, err = sitesetup.NewAuthority()
		return s, err
	} else if args[0] != "-" {
		return s, errors.New(`the only valid argument is "-", for standard input`)
	}
	text, err := interrupt.ReadAll(stdin, 1<<20)
	if err != nil {
		return s, err
	}
	if i := bytes.Index(text, []byte("-----BEGIN")); i >= 0 {
		text, s.authority = text[:i], text[i:]
	}
	const minToken = 16 // as the node requires
	words := strings.Fields(string(text))
	if len(words) != 1 || len(words[0]) < minToken {
		return s, errors.New("standard input does not begin with an API token: pass another server's api.token, and then its authority.key")
	}
	s.token = []byte(words[0] + "\n")
	return s, nil
}

// files returns what a node with these secrets has on disk. Its own key is new too, because nodes may
// have shared one.
func (s serverSecrets) files(c *config.Config) ([]replacedFile, error) {
	if c.API.TokenFile == "" {
		return nil, errors.New("this node has no api.token_file: run the command on the servers")
	}
	files := []replacedFile{{c.API.TokenFile, s.token, cmdshared.OwnerOnly}}
	if c.API.AuthorityKey == "" {
		return files, nil
	}
	authority, err := sitesetup.ParseAuthority(s.authority)
	if err != nil {
		return nil, fmt.Errorf("the token is not followed by a valid authority.key: %w", err)
	}
	files = append(files, replacedFile{c.API.AuthorityKey, s.authority, cmdshared.OwnerOnly})
	trusted := filepath.Join(filepath.Dir(c.API.AuthorityKey), sitesetup.TrustedFile)
	if old, err := textfile.Read(trusted); err != nil || authority.Supersedes(old) {
		files = append(files, replacedFile{trusted, authority.Certificate(), 0o644})
	}
	key, err := sitesetup.NewKey()
	if err != nil {
		return nil, err
	}
	for certFile, keyFile := range map[string]string{c.API.TLSCert: c.API.TLSKey, c.Dashboard.TLSCert: c.Dashboard.TLSKey} {
		old, _ := textfile.Read(certFile) // the listener may have none
		if names := sitesetup.IssuedNames(old); names != nil {
			certificate, err := authority.Issue(key, names, time.Now())
			if err != nil {
				return nil, err
			}
			files = append(files, replacedFile{keyFile, key, cmdshared.OwnerOnly}, replacedFile{certFile, certificate, 0o644})
		}
	}
	return files, nil
}
