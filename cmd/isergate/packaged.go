package main

import (
	"cmp"
	"os"
	"path/filepath"
	"strings"

	"github.com/isergate/isergate/gateway/config"
)

// Paths of the packaged service, as in deploy/systemd/isergate.service.
const (
	packagedConfig      = "/etc/isergate/isergate.yaml"
	packagedCredentials = "/etc/isergate/credentials"
	packagedEnvironment = "/etc/isergate/environment"
	packagedHome        = "/var/lib/isergate"
)

// packaged reports whether a command addresses the installed service. A data directory in the
// working directory wins even while its gateway is stopped, so that a command meant for a demo
// does not reach production.
func (c *cli) packaged() bool {
	return !c.apiGiven() && !exists(config.DefaultDataDir) && exists(packagedConfig)
}

// address returns the address of the gateway's API.
func (c *cli) address() string {
	if !c.packaged() {
		return c.api
	}
	text, _ := os.ReadFile(packagedConfig)
	return "unix:" + packagedSocket(text)
}

// packagedSocket returns the API socket of the service. It ignores errors in the configuration,
// because the service keeps running while its file is being edited.
func packagedSocket(text []byte) string {
	settings, _, faults := config.Parse(text)
	dataDir := config.DefaultDataDir
	if text == nil || len(faults) > 0 {
		dataDir = packagedHome
	}
	socket := cmp.Or(settings.API.Socket, filepath.Join(cmp.Or(settings.DataDir, dataDir), config.SocketName))
	if filepath.IsAbs(socket) {
		return socket
	}
	return filepath.Join(packagedHome, strings.TrimPrefix(socket, "~/"))
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
