package gateway

import (
	"crypto/tls"
	"fmt"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/health"
)

// validities describes the certificates that are in use.
func (t tcpAPI) validities() (all []api.Validity) {
	add := func(key string, c tls.Certificate) {
		if c.Leaf != nil {
			all = append(all, api.Validity{Name: key, From: c.Leaf.NotBefore, Until: c.Leaf.NotAfter})
		}
	}
	add("api.tls_cert", t.cert)
	add("dashboard.tls_cert", t.dashboardCert)
	return all
}

// CertificateWarnings describes the certificates of a complete configuration that are not valid
// now, or expire soon. They do not prevent a start, because the clock may be wrong.
func CertificateWarnings(c config.Config) (warnings []string) {
	secured, _ := readCredentials(&c) // CheckConfig reports unreadable files
	for _, v := range secured.validities() {
		if state := health.Expiry(v, time.Now()); state != "" {
			warnings = append(warnings, fmt.Sprintf("%s: the certificate %s: replace it, or check the clock", v.Name, state))
		}
	}
	return warnings
}
