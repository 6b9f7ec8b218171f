package configcmd

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/textfile"
	"github.com/isergate/isergate/internal/sitesetup"
)

func configBrowserCertificateCommand(c *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "browser-certificate HOST[:PORT]...", Short: "Print a certificate with which a browser trusts only these nodes", Args: cobra.MinimumNArgs(1),
		Long: `Print a certificate authority to import into a browser. Unlike ca.pem, it is valid only for the names
and addresses of the given nodes, so a stolen node cannot impersonate other web sites.

Run it as root on a node. It reads the names from each node's dashboard, by default on port 8444.
When a node has a new name or address, repeat the command and replace the imported certificate.`,
		Example: `  isergate config browser-certificate 10.0.0.1 10.0.0.2 10.0.0.3 >browser.pem`,
	}
	keyFile := cmd.Flags().String("authority-key", filepath.Join(filepath.Dir(cli.PackagedConfig), sitesetup.AuthorityKey), "`FILE` with the site's certificate authority")
	cmd.RunE = c.Does(func(ctx context.Context, addresses []string) error {
		text, err := textfile.Read(*keyFile)
		var authority *sitesetup.Authority
		if err == nil {
			authority, err = sitesetup.ParseAuthority(text)
		}
		if err != nil {
			return api.Errorf(api.CodeInvalid, "cannot read the site's authority: %w: run the command as root on a node, or name the file with --authority-key", err)
		}
		nodes := make([]*x509.Certificate, len(addresses))
		for i, address := range addresses {
			if nodes[i], err = nodeCertificate(ctx, authority, address); err != nil {
				return fmt.Errorf("cannot get the certificate of %q: %w: name the dashboard of a running node of this site", address, err)
			}
		}
		text, names, err := authority.ForBrowser(nodes)
		if err != nil {
			return err
		}
		c.Note("the certificate is valid only for %s", strings.Join(names, ", "))
		return c.Print(browserCertificate{string(text), names}, func(w io.Writer) { fmt.Fprintf(w, "%s", text) })
	})
	return cmd
}

// browserCertificate is the output of "config browser-certificate".
type browserCertificate struct {
	Certificate string   `json:"certificate"`
	Names       []string `json:"names"`
}

// nodeCertificate returns the certificate of a dashboard, which the authority must have signed.
func nodeCertificate(ctx context.Context, authority *sitesetup.Authority, address string) (*x509.Certificate, error) {
	address = strings.TrimSuffix(strings.TrimPrefix(address, "https://"), "/")
	if _, _, err := net.SplitHostPort(address); err != nil {
		address = net.JoinHostPort(strings.Trim(address, "[]"), "8444")
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(authority.Certificate())
	dialer := tls.Dialer{NetDialer: &net.Dialer{Timeout: 30 * time.Second}, Config: &tls.Config{RootCAs: roots}}
	conn, err := dialer.DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return conn.(*tls.Conn).ConnectionState().PeerCertificates[0], nil
}
