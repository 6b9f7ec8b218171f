package host

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/isergate/isergate/internal/testtier"
)

func TestConfigureKeepsAnEditedFile(t *testing.T) {
	edited := strings.Replace(earlierConfig, "no_path_retry 30", "no_path_retry queue", 1)
	for _, c := range []struct {
		found, want string
		pending     bool
		reloads     int
	}{
		{"", config, false, 1},
		{earlierConfig, config, false, 1},
		{config[:200], config, true, 1},
		{config, config, true, 1},
		{config, config, false, 0},
		{edited, edited, false, 0},
	} {
		withKernel(t, func(k *kernel) {
			k.put(root+configFile, c.found)
			if c.pending {
				k.put(root+configFile+".pending", "")
			}
			k.connect(k.host(TCP), 0)
			if got := read(root + configFile); got != c.want || k.reloads != c.reloads {
				k.Errorf("%q became %q, with %d reloads", c.found, got, k.reloads)
			}
		})
	}
}

// chosenTimeouts are an administrator's multipath.conf, and whether its timeout applies to our disks.
var chosenTimeouts = map[string]bool{
	"defaults {\n fast_io_fail_tmo 10\n}\n":                                             true,
	"devices {\n device {\n fast_io_fail_tmo 10\n vendor \"ISERGATE\"\n }\n}\n":         true,
	"defaults {\n}\ndevices {\n device {\n vendor OTHER\n fast_io_fail_tmo 10\n }\n}\n": false,
	"defaults {\n # fast_io_fail_tmo 10\n}\n":                                           false,
}

func TestConfigureKeepsAChosenTimeout(t *testing.T) {
	for text, chosen := range chosenTimeouts {
		withKernel(t, func(k *kernel) {
			k.put(root+"/etc/multipath.conf", text)
			k.put(root+configFile, config)
			k.connect(k.host(TCP), 0)
			if got := read(root + configFile); strings.Contains(got, "fast_io_fail_tmo") == chosen {
				k.Errorf("beside %q, the file is %q", text, got)
			}
		})
	}
}

func TestProxmoxPackageKeepsAChosenTimeout(t *testing.T) {
	testtier.Need(t, "sh", "awk")
	script := strings.NewReplacer("/etc/", "etc/", "/run/", "run/").Replace(read("../../../../deploy/package/proxmox-postinstall"))
	for text, chosen := range chosenTimeouts {
		dir := t.TempDir()
		err := errors.Join(
			os.CopyFS(dir+"/etc/multipath/conf.d", fstest.MapFS{"isergate-proxmox.conf": {Data: []byte(config)}}),
			os.WriteFile(dir+"/etc/multipath.conf", []byte(text), 0o600),
		)
		cmd := exec.Command("sh", "-c", script, "postinst", "configure")
		cmd.Dir = dir
		err = errors.Join(err, cmd.Run())
		got := read(dir + "/etc/multipath/conf.d/isergate-timeout.conf")
		if err != nil || strings.Contains(got, "fast_io_fail_tmo 10\n") != chosen || (got != "") != chosen {
			t.Errorf("beside %q, the file is %q: %v", text, got, err)
		}
	}
}

// The other drivers and Talos get the settings from files.
func TestShippedSettingsAgree(t *testing.T) {
	for _, file := range []string{"proxmox/multipath.conf", "multipath/openstack.conf", "kubernetes/talos.yaml"} {
		text, err := os.ReadFile("../../../../deploy/" + file)
		if err != nil {
			t.Fatal(err)
		}
		for _, line := range strings.Split(config, "\n")[1:] {
			if !strings.Contains(string(text), strings.TrimSpace(line)+"\n") {
				t.Errorf("%s lacks %q", file, line)
			}
		}
	}
}

func TestConnectNamesABlacklist(t *testing.T) {
	for _, kind := range []string{"wwid", "devnode"} {
		withKernel(t, func(k *kernel) {
			k.blacklisted = kind
			_, err := k.host(TCP).Connect(k.Context(), k.attach(0))
			k.failsWith("a blacklist in multipath's configuration hides disk", err)
		})
	}
}
