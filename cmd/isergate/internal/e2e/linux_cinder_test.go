package e2e

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/lab"
	"github.com/isergate/isergate/iser/lab/labtest"
)

// cinderConfig has the backend section of docs/hosts/openstack.md. The rest lets Cinder run without a
// message broker, Keystone or Nova.
const cinderConfig = `
[DEFAULT]
enabled_backends = isergate
host = lab
my_ip = 127.0.0.1
transport_url = fake:/
auth_strategy = noauth
osapi_volume_listen = 127.0.0.1
osapi_volume_listen_port = {port}
scheduler_driver_init_wait_time = 1
default_log_levels = cinder=WARNING,eventlet=WARNING,alembic=WARNING
state_path = {dir}
api_paste_config = {dir}/usr/share/cinder-common/api-paste.ini
[database]
connection = sqlite:///{dir}/cinder.sqlite
[oslo_concurrency]
lock_path = {dir}
[isergate]
volume_driver = isergate_cinder.driver.IsergateDriver
isergate_api = {urls}
isergate_token = {token}
isergate_iser_hosts = iser=iWARP,roce=RoCE
driver_ssl_cert_verify = true
driver_ssl_cert_path = {ca}
`

// unpackedPython runs the Python of the packages in dir, with its byte code in a subdirectory.
func unpackedPython(dir, cache string, args ...string) *exec.Cmd {
	libraries := dir + "/usr/lib/x86_64-linux-gnu"
	cmd := exec.Command(libraries+"/ld-linux-x86-64.so.2", append([]string{"--library-path", libraries, dir + "/usr/bin/python3"}, args...)...)
	cmd.Dir = cinderSource
	cmd.Env = []string{"HOME=" + dir, "PYTHONHOME=" + dir + "/usr", "PYTHONPATH=.", "PYTHONPYCACHEPREFIX=" + dir + "/" + cache, "EVENTLET_NO_GREENDNS=yes"}
	return cmd
}

// compileOSBrick gives the guest byte code in /run/pycache. Compiling it there takes half a minute.
func compileOSBrick(t *testing.T, guest *labtest.Guest, dir string) {
	if out, err := unpackedPython(dir, "guest", "-c", "import os_brick.initiator.connectors.iscsi, os_brick.initiator.connector, requests, unittest").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	must(t, "tar", "-cf", dir+"/guest.tar", "-C", dir+"/guest"+dir, "usr")
	guest.Upload(dir+"/guest.tar", "/run/pycache.tar")
	guest.Run("mkdir /run/pycache; busybox tar -xf /run/pycache.tar -C /run/pycache")
}

// startCinder runs Debian's Cinder from unpacked packages, and returns its directory and address.
func startCinder(t *testing.T, site *driverSite, token string) (dir, listen string) {
	image, err := lab.BuildPackages(t.Context(), []string{"python3-cinder", "cinder-common"})
	if err != nil {
		t.Fatal(err)
	}
	dir, listen = t.TempDir(), freeAddress(t)
	must(t, "debugfs", "-R", "rdump / "+dir, image)
	_, port, _ := net.SplitHostPort(listen) // it is valid
	config := strings.NewReplacer("{dir}", dir, "{port}", port, "{urls}", site.urls(), "{token}", token, "{ca}", site.ca()).Replace(cinderConfig)
	if err := os.WriteFile(filepath.Join(dir, "cinder.conf"), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}

	var log strings.Builder
	cmd := unpackedPython(dir, "pycache", "tests/lab/services.py", dir)
	cmd.Stdout, cmd.Stderr = &log, &log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill() // it may have ended
		_ = cmd.Wait()
		if text := log.String(); t.Failed() {
			t.Logf("the end of Cinder's log:\n%s", text[max(0, len(text)-12000):])
		}
	})
	return dir, listen
}

// Cinder's services run the driver against three nodes, and os-brick attaches its connections in a
// guest with multipathd. ISERGATE_CYCLES sets the number of cycles with devices.
func TestLinuxCinder(t *testing.T) {
	testtier.Lab.Only(t)
	t.Parallel()
	testtier.System.Need(t, "debugfs", "/usr/bin/python3", "mypy")
	site := newDriverSite(t)
	token := site.startForGuest().all[0].scopedToken("cinder-", "20GiB")
	dir, listen := startCinder(t, site, token)
	variables := fmt.Sprintf("PYTHONPATH=.:tests/lab CINDER_URL=http://%s GATEWAY_URL=%s GATEWAY_TOKEN=%s", listen, site.urls(), token)

	for _, name := range []string{"volume_types", "retype", "manage", "multiattach", "killed_calls", "cycles"} {
		t.Run(name, func(t *testing.T) {
			t.Log(must(t, "env", slices.Concat([]string{"-C", cinderSource, "GATEWAY_CA=" + site.ca(), "CINDER_STATE=" + dir},
				strings.Fields(variables), []string{"/usr/bin/python3", "-B", "-m", "unittest", "test_services.ServicesTest.test_" + name})...))
		})
	}
	t.Run("driver", func(t *testing.T) {
		if !poll(2*time.Minute, func() bool {
			conn, err := net.Dial("tcp", listen)
			return err == nil && conn.Close() == nil
		}) {
			t.Fatal("Cinder has not started")
		}
		if out, err := unpackedPython(dir, "pycache", "tests/lab/test_driver.py", dir).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	})
	t.Run("host", func(t *testing.T) {
		guest := bootMultipathHost(t, "python3-os-brick", "tzdata")
		site.install(guest, cinderSource)
		compileOSBrick(t, guest, dir)
		guest.Run("rnic\n" + installDeployFile(t, "multipath/openstack.conf", "/etc/multipath/conf.d") + "multipathd reconfigure")
		for _, name := range []string{"data", "fallback", "online_extension", "killed_connections", "device_cycles"} {
			passed := t.Run(name, func(t *testing.T) {
				guest.On(t).Follow(fmt.Sprintf("cd /run/driver; %s PYTHONPYCACHEPREFIX=/run/pycache GATEWAY_CA=/run/ca.pem CYCLES=%d python3 -m unittest test_host.HostTest.test_%s",
					strings.ReplaceAll(variables, "127.0.0.1", lab.Host), driverCycles(20), name))
			})
			if !passed {
				t.FailNow() // the next part needs a host without disks
			}
		}
	})
}
