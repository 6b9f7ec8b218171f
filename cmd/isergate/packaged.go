package main

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/demo"
	"github.com/isergate/isergate/cmd/isergate/internal/owner"
	"github.com/isergate/isergate/cmd/isergate/internal/service"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
)

// Paths of the packaged service, as in deploy/systemd/isergate.service.
const (
	packagedConfig      = service.Config
	packagedCredentials = "/etc/isergate/credentials"
	packagedEnvironment = "/etc/isergate/environment"
	packagedHome        = service.Home
)

// inspections are the commands that may go to the service in place of a stopped local gateway.
var inspections = []string{"status", "doctor", "list", "show", "events", "cost", "dashboard", "support-bundle"}

// noteCommand records which command runs, for packaged.
func (c *cli) noteCommand(cmd *cobra.Command, args []string) {
	c.questionInput(cmd, args)
	c.inspects = slices.Contains(inspections, cmd.Name()) && !cmd.Flags().Changed("exercise")
	c.toService = sync.OnceValue(c.chooseService)
}

// packaged reports whether a command addresses the installed service.
func (c *cli) packaged() bool {
	if c.toService == nil { // while the shell completes a word
		return c.chooseService()
	}
	return c.toService()
}

// chooseService decides between the service and a data directory in the working directory. That
// directory wins while its gateway runs. If it has volumes, it also wins for commands that change
// something, so that one meant for a stopped demo does not reach production.
func (c *cli) chooseService() bool {
	const local = "./" + config.DefaultDataDir
	switch {
	case c.apiGiven() || !installed():
		return false
	case !exists(local):
		return true
	case !serviceInUse():
		return false
	case runsIn(local):
		if c.inspects {
			c.note("using the gateway in %s; for the installed service, run the command in another directory", local)
		}
		return false
	case !c.inspects && hasVolumes(local):
		return false
	}
	c.note("using the installed service, because the gateway in %s is not running", local)
	return true
}

// installed reports whether the service has a configuration, which this user may be unable to see.
func installed() bool {
	_, err := os.Stat(packagedConfig)
	return err == nil || errors.Is(err, fs.ErrPermission)
}

// serviceInUse reports whether the service has been set up, or at least started.
func serviceInUse() bool {
	return installed() && (!unusedSample(packagedConfig) || service.Query().Active == "active")
}

// runsIn reports whether a gateway may be running or starting in a data directory of the working
// directory. It does not try the lock, which could make a start fail.
func runsIn(dir string) bool {
	conn, err := net.DialTimeout("unix", filepath.Join(dir, config.SocketName), time.Second)
	if err == nil {
		conn.Close()
	}
	pid, _ := os.ReadFile(filepath.Join(dir, "lock"))
	return !api.Unreachable(err) || len(pid) > 0 && sameFile("/proc/"+strings.TrimSpace(string(pid))+"/cwd", ".")
}

// hasVolumes is also true if it cannot tell.
func hasVolumes(dir string) bool {
	text, err := os.ReadFile(filepath.Join(dir, "catalog"))
	if errors.Is(err, fs.ErrNotExist) {
		return false
	}
	state, err := catalog.Decode(text)
	return err != nil || len(state.Volumes) > 0 || exists(filepath.Join(dir, "cluster"))
}

// address returns the address of the gateway's API.
func (c *cli) address() string {
	if address := c.demoAddress(); address != "" {
		return address
	}
	if !c.packaged() {
		return c.api
	}
	return serviceAddress()
}

func serviceAddress() string {
	text, _ := os.ReadFile(packagedConfig)
	return "unix:" + packagedSocket(text)
}

// newClient returns a client whose errors say how to start the service, if that is what it needs.
func (c *cli) newClient(address string, o api.ClientOptions) (*api.Client, error) {
	node, err := api.NewClient(address, o)
	if err != nil {
		return nil, err
	}
	var mu sync.Mutex
	var asked time.Time
	var advice string
	node.SetAdvice(func(cause error) string {
		if errors.Is(cause, fs.ErrPermission) {
			if installed() && address == serviceAddress() {
				return "run the command with sudo"
			}
			return ""
		}
		mu.Lock()
		defer mu.Unlock()
		if time.Since(asked) > 2*time.Second { // a command that waits tries much more often
			advice, asked = c.startAdvice(address), time.Now()
		}
		return advice
	})
	return node, nil
}

// startAdvice says what to do if nothing listens at an address, or "" if the service plays no part.
func (c *cli) startAdvice(address string) string {
	sudo := ""
	if os.Geteuid() != 0 {
		sudo = "sudo "
	}
	switch implicit := address == defaultAPI && !c.apiGiven(); {
	case installed() && address == serviceAddress():
		return service.Query().Advice(!unusedSample(packagedConfig), sudo)
	case implicit && demo.APIOf(demoDir) != "":
		return "a demo is running here: for that, run: export ISERGATE_API=" + demo.APIOf(demoDir)
	case implicit && serviceInUse():
		return fmt.Sprintf("the gateway in ./%s is stopped, and the command may be meant for its volumes: "+
			"for the installed service, run it in another directory, or add --api %s", config.DefaultDataDir, owner.Quote(serviceAddress()))
	case implicit && !exists(config.DefaultDataDir) && service.ReadUnit() != nil:
		return service.State{}.Advice(false, sudo)
	}
	return ""
}

// warnOfService is for a "serve" that names neither a configuration nor a data directory.
func (c *cli) warnOfService() {
	if serviceInUse() {
		c.warn(`this machine has an installed service, but this command starts a separate gateway in ./%s, without its settings and volumes: `+
			`to start the service, stop this one and run "systemctl start isergate" as root`, config.DefaultDataDir)
	}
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
