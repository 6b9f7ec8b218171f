package cli

import (
	"os"
	"regexp"
	"testing"

	"github.com/isergate/isergate/gateway/config"
)

func TestPackagedSocket(t *testing.T) {
	for text, want := range map[string]string{
		"data_dir: /srv/gw":             "/srv/gw/api.sock",
		"data_dir: /srv/gw\nunknown: 1": "/srv/gw/api.sock",
		"api: {socket: /run/gw.sock}":   "/run/gw.sock",
		"open: true":                    "/var/lib/isergate/isergate-data/api.sock",
		"{":                             "/var/lib/isergate/api.sock",
	} {
		if got := packagedSocket([]byte(text)); got != want {
			t.Errorf("%q: got %s, want %s", text, got, want)
		}
	}
}

func TestPackagedConfigIsValid(t *testing.T) {
	shipped, err := os.ReadFile("../../../../deploy/isergate.yaml")
	if err != nil {
		t.Fatal(err)
	}
	uncommented := regexp.MustCompile(`#(\w|  -)`).ReplaceAll(shipped, []byte("$1"))
	for _, text := range [][]byte{shipped, uncommented} {
		c, _, faults := config.Parse(text)
		if faults = append(faults, c.Complete()...); len(faults) > 0 || c.DataDir != PackagedHome || !c.Metrics.NoVolumeHistograms {
			t.Errorf("%v in\n%s", faults, text)
		}
	}
}
