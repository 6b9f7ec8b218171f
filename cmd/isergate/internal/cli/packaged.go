package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"reflect"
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
	"github.com/isergate/isergate/gateway/textfile"
)

// Paths of the packaged service, as in deploy/systemd/isergate.service.
const (
	PackagedConfig      = service.Config
	packagedCredentials = "/etc/isergate/credentials"
	packagedEnvironment = "/etc/isergate/environment"
	PackagedHome        = service.Home
)

// inspections are the commands that may go to the service in place of a stopped local gateway.
var inspections = []string{"status", "doctor", "list", "show", "events", "cost", "dashboard", "support-bundle"}

// NoteCommand records which command runs, for packaged.
func (c *Env) NoteCommand(cmd *cobra.Command, args []string) {
	c.questionInput(cmd, args)
	c.inspects = slices.Contains(inspections, cmd.Name()) && !cmd.Flags().Changed("exercise")
	c.toService = sync.OnceValue(c.chooseService)
}

// Packaged reports whether a command addresses the installed service.
func (c *Env) Packaged() bool {
	if c.toService == nil { // while the shell completes a word
		return c.chooseService()
	}
	return c.toService()
}

// chooseService decides between the service and a data directory in the working directory. That
// directory wins while its gateway runs. If it has volumes, it also wins for commands that change
// something, so that one meant for a stopped demo does not reach production.
func (c *Env) chooseService() bool {
	const local = "./" + config.DefaultDataDir
	switch {
	case c.APIGiven() || !Installed():
		return false
	case !Exists(local):
		return true
	case !serviceInUse():
		return false
	case runsIn(local):
		if c.inspects {
			c.Note("using the gateway in %s; for the installed service, run the command in another directory", local)
		}
		return false
	case !c.inspects && hasVolumes(local):
		return false
	}
	c.Note("using the installed service, because the gateway in %s is not running", local)
	return true
}

// Installed reports whether the service has a configuration, which this user may be unable to see.
func Installed() bool {
	_, err := os.Stat(PackagedConfig)
	return err == nil || errors.Is(err, fs.ErrPermission)
}

// serviceInUse reports whether the service has been set up, or at least started.
func serviceInUse() bool {
	return Installed() && (!UnusedSample(PackagedConfig) || service.Query().Active == "active")
}

// runsIn reports whether a gateway may be running or starting in a data directory of the working
// directory. It does not try the lock, which could make a start fail.
func runsIn(dir string) bool {
	conn, err := net.DialTimeout("unix", filepath.Join(dir, config.SocketName), time.Second)
	if err == nil {
		conn.Close()
	}
	pid, _ := os.ReadFile(filepath.Join(dir, "lock"))
	return !api.Unreachable(err) || len(pid) > 0 && SameFile("/proc/"+strings.TrimSpace(string(pid))+"/cwd", ".")
}

// hasVolumes is also true if it cannot tell.
func hasVolumes(dir string) bool {
	text, err := os.ReadFile(filepath.Join(dir, "catalog"))
	if errors.Is(err, fs.ErrNotExist) {
		return false
	}
	state, err := catalog.Decode(text)
	return err != nil || len(state.Volumes) > 0 || Exists(filepath.Join(dir, "cluster"))
}

// address returns the address of the gateway's API.
func (c *Env) address() string {
	if address := c.demoAddress(); address != "" {
		return address
	}
	if !c.Packaged() {
		return c.API
	}
	return ServiceAddress()
}

func ServiceAddress() string {
	text, _ := os.ReadFile(PackagedConfig)
	return "unix:" + packagedSocket(text)
}

// NewClient returns a client whose errors say how to start the service, if that is what it needs.
func (c *Env) NewClient(address string, o api.ClientOptions) (*api.Client, error) {
	node, err := api.NewClient(address, o)
	if err != nil {
		return nil, err
	}
	var mu sync.Mutex
	var asked time.Time
	var advice string
	node.SetAdvice(func(cause error) string {
		if errors.Is(cause, fs.ErrPermission) {
			if Installed() && address == ServiceAddress() {
				return "run the command with sudo"
			}
			return ""
		}
		mu.Lock()
		defer mu.Unlock()
		if time.Since(asked) > 2*time.Second { // a command that waits tries much more often
			advice, asked = c.StartAdvice(address), time.Now()
		}
		return advice
	})
	return node, nil
}

// StartAdvice says what to do if nothing listens at an address, or "" if the service plays no part.
func (c *Env) StartAdvice(address string) string {
	sudo := ""
	if os.Geteuid() != 0 {
		sudo = "sudo "
	}
	switch implicit := address == DefaultAPI && !c.APIGiven(); {
	case Installed() && address == ServiceAddress():
		return service.Query().Advice(!UnusedSample(PackagedConfig), sudo)
	case implicit && demo.APIOf(DemoDir) != "":
		return "a demo is running here: for that, run: export ISERGATE_API=" + demo.APIOf(DemoDir)
	case implicit && serviceInUse():
		return fmt.Sprintf("the gateway in ./%s is stopped, and the command may be meant for its volumes: "+
			"for the installed service, run it in another directory, or add --api %s", config.DefaultDataDir, owner.Quote(ServiceAddress()))
	case implicit && !Exists(config.DefaultDataDir) && service.ReadUnit() != nil:
		return service.State{}.Advice(false, sudo)
	}
	return ""
}

// WarnOfService is for a "serve" that names neither a configuration nor a data directory.
func (c *Env) WarnOfService() {
	if serviceInUse() {
		c.Warn(`this machine has an installed service, but this command starts a separate gateway in ./%s, without its settings and volumes: `+
			`to start the service, stop this one and run "systemctl start isergate" as root`, config.DefaultDataDir)
	}
}

// packagedSocket returns the API socket of the service. It ignores errors in the configuration,
// because the service keeps running while its file is being edited.
func packagedSocket(text []byte) string {
	settings, _, faults := config.Parse(text)
	dataDir := config.DefaultDataDir
	if text == nil || len(faults) > 0 {
		dataDir = PackagedHome
	}
	socket := cmp.Or(settings.API.Socket, filepath.Join(cmp.Or(settings.DataDir, dataDir), config.SocketName))
	if filepath.IsAbs(socket) {
		return socket
	}
	return filepath.Join(PackagedHome, strings.TrimPrefix(socket, "~/"))
}

func Exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

const DemoDir = "isergate-demo"

// demoAddress returns the API of a demo in the working directory, if no other gateway can be meant.
func (c *Env) demoAddress() string {
	if c.APIGiven() || Exists(config.DefaultDataDir) || !Exists(DemoDir) || serviceInUse() {
		return ""
	}
	return demo.APIOf(DemoDir)
}

func SameFile(a, b string) bool {
	x, errA := os.Stat(a)
	y, errB := os.Stat(b)
	return a == b || errA == nil && errB == nil && os.SameFile(x, y)
}

// UnusedSample reports whether a file has just the package's settings, and the service has no data.
func UnusedSample(file string) bool {
	text, _ := textfile.Read(file)
	got, _, faults := config.Parse(text)
	sample, _, _ := config.Parse([]byte("{data_dir: " + PackagedHome + `, portals: ["127.0.0.1:3260"], metrics: {no_volume_histograms: true}}`))
	data, _ := os.ReadDir(PackagedHome)
	return len(faults) == 0 && len(data) == 0 && reflect.DeepEqual(got, sample)
}

// DefaultAPI is the socket of a gateway that was started without configuration in
// the same directory.
const DefaultAPI = "unix:" + config.DefaultDataDir + "/" + config.SocketName
