package config

// Dashboard says where the web interface is served.
type Dashboard struct {
	// Listen is a TCP address. Empty turns the dashboard off, except in a demo.
	Listen string `yaml:"listen"`
	// TLSCert and TLSKey are required unless Listen is a loopback address.
	TLSCert string `yaml:"tls_cert"`
	TLSKey  string `yaml:"tls_key"`
	// Loopback also serves a dashboard with TLS at 127.0.0.1, and there without TLS too, for a tunnel.
	Loopback bool `yaml:"loopback"`
}

func (c *Config) completeDashboard(fault faultFunc) {
	d := &c.Dashboard
	if d.Listen == "" && c.Demo {
		d.Listen = "127.0.0.1:0"
	}
	if d.Listen == "" {
		return
	}
	switch _, _, err := splitHostPort(d.Listen); {
	case err != nil:
		fault("dashboard.listen", "%v", err)
	case (d.TLSCert == "") != (d.TLSKey == ""):
		fault("dashboard.listen", "TLS needs both dashboard.tls_cert and dashboard.tls_key")
	case d.TLSCert == "" && !loopback(d.Listen):
		fault("dashboard.listen", "%s is not a loopback address, so it needs TLS: set dashboard.tls_cert and dashboard.tls_key, or use 127.0.0.1:PORT", d.Listen)
	}
}
