package host

import (
	"os"
	"strings"
	"testing"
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
